"""The connections of a prepared server, with a stand-in for systemd; see test_real_servers.py."""

import re
import shlex
import ssl
import subprocess
import sys
import urllib.error
import urllib.request

import psutil
import pytest

import coord
from coord.certificates.certificate import read_certificate
from coord.server_setup.layout import Machine
from coord.testing.local_cluster import free_base_port
from tests.integration.machines import ONLY_MEMBERS
from tests.integration.servers import Host

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(900),
    pytest.mark.skipif(sys.platform != "linux", reason="this machine has one loopback address"),
]
WAIT = "import shop, sys; print(shop.app.handle({!r}).result(timeout=120))"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """One prepared server, for tests that leave it as it was."""
    host, port = Host(tmp_path_factory.mktemp("server")), free_base_port(1) + 11
    try:
        host.run(f"coord server set-up --host 127.0.0.1 --port {port} -A shop")
        host.variables["COORD_ENDPOINTS"] = host.run("coord server connection app")
        yield host
    finally:
        host.lose_power()


def secrets_in(server, text):
    return [user for user, each in Machine(server.root).passwords().items() if each in text]


def test_the_console_has_tls_and_needs_a_log_in(server):
    pytest.importorskip("starlette")
    server.wait_for_log("coord-console", "console at https://")
    (page,) = re.findall(r"https://[\d.:]+", (server.root / "coord-console.log").read_text())
    trust = ssl.create_default_context(cafile=Machine(server.root).tls / "ca.crt")
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trust)
    )
    with pytest.raises(urllib.error.HTTPError, match="401") as refused:
        opener.open(f"{page}/api/v1/jobs", timeout=60)
    refused.value.close()
    with coord.connect(str(Machine(server.root).connection("console")), timeout=60) as client:
        token = client.token(ttl=60)
    request = urllib.request.Request(
        f"{page}/api/v1/jobs", None, {"Authorization": f"Bearer {token}"}
    )
    with opener.open(request, timeout=60) as answer:
        assert answer.status == 200


@pytest.mark.real_start  # a fork hides its command line
def test_no_log_report_or_command_line_has_a_password(server, tmp_path):
    url = server.run("coord server connection worker")
    (tmp_path / "private.py").write_text(
        f"from coord.workers import App\napp = App({url!r})\n"
        "@app.job(queue='own')\ndef first(): return second.enqueue().id\n"
        "@app.job(queue='own')\ndef second(): return 'done'\n"
    )
    bare = {"COORD_ENDPOINTS": "", "PYTHONPATH": str(tmp_path)}
    start = server.command("coord worker start -A private -Q own -c 1 --no-apply --log-level debug")
    program = "import private; id = private.first.enqueue().result(timeout=120)\n"
    program += "print(private.app.handle(id).result(timeout=120))"
    with subprocess.Popen(
        start, env=server.environment | bare, stderr=subprocess.PIPE, text=True
    ) as worker:
        try:
            assert server.python(program, **bare) == "done"
            own = psutil.Process(worker.pid)
            running = [own, *own.children(recursive=True), *server.processes()]
            shown = [shlex.join(each.cmdline()) for each in running]
        finally:
            worker.terminate()
            log = worker.communicate()[1]
    doctor = server.command("coord doctor -w json")
    report = subprocess.run(doctor, env=server.environment, capture_output=True, text=True)
    assert "tls://127.0.0.1" in log
    assert "tls://127.0.0.1" in report.stdout
    refusal = server.run("coord dev -A shop", fails=True)
    everything = "".join([log, server.logs(), *shown, report.stdout, report.stderr, refusal])
    assert secrets_in(server, everything) == []


def test_programs_list_their_builds_for_the_doctor(server):
    program = """if True:
        import coord
        from coord.recipes import blocking
        with coord.connect() as client:
            blocking.Build(client, "celery/index/").rebuild()
            print(client.get("coord.builds/", prefix=True).count)
            client.delete("celery/index/", prefix=True)
    """
    assert server.python(program) == "1"


def test_jobs_enqueue_with_the_connection_of_their_worker(server):
    job = server.python("import shop; print(shop.chain.enqueue().result(timeout=120))")
    assert server.python(WAIT.format(job)) == "42"


@pytest.mark.parametrize("broker", ["'coord://'", "os.environ.pop('COORD_ENDPOINTS')"])
def test_connection_url_works_for_celery(server, broker):
    pytest.importorskip("celery")
    shown = server.python(
        f"import celery, os; app = celery.Celery(broker={broker})\n"
        "with app.connection_for_write() as connection, connection.SimpleQueue('q') as queue:\n"
        "    queue.put('sent'); got = queue.get(timeout=60); got.ack()\n"
        "    print(got.payload, connection, app.bugreport())"
    )
    assert shown.startswith("sent ")
    assert secrets_in(server, shown) == []


def test_connection_url_works_for_django_and_its_worker(server, tmp_path):
    pytest.importorskip("django")
    options = {"endpoints": server.variables["COORD_ENDPOINTS"], "enqueue": "immediate"}
    backend = {"BACKEND": "coord.django.Backend", "QUEUES": ["web"], "OPTIONS": options}
    (tmp_path / "settings.py").write_text(
        "SECRET_KEY = 'x'; USE_TZ = True\n"
        "INSTALLED_APPS = ['coord.django', 'chores']\n"
        f"TASKS = {{'default': {backend!r}}}\n"
    )
    (tmp_path / "chores").mkdir()
    (tmp_path / "chores/__init__.py").touch()
    (tmp_path / "chores/tasks.py").write_text(
        "from django.tasks import task\n@task(queue_name='web')\ndef sweep(): return 'swept'\n"
    )
    site = {
        "COORD_ENDPOINTS": "",
        "PYTHONPATH": str(tmp_path),
        "DJANGO_SETTINGS_MODULE": "settings",
    }
    begin = "import django; django.setup(); from chores.tasks import sweep\n"
    sent = server.python(f"{begin}print(sweep.enqueue().id)", **site)
    server.run(f"{sys.executable} -m django coord_worker --until-empty --no-schedules", **site)
    assert (
        server.python(f"{begin}print(sweep.get_result({sent!r}).return_value)", **site) == "swept"
    )


def test_a_restore_at_another_address_brings_certificates_and_connections_along(tmp_path):
    host, port = Host(tmp_path), free_base_port(1) + 11
    script = (systemctl := tmp_path / "bin/systemctl").read_text()
    systemctl.write_text(script.replace("\n", f"\n{ONLY_MEMBERS}\n", 1))
    root = f"--timeout 120 --endpoints {Machine(tmp_path).connection('root')}"
    try:
        host.run(f"coord server set-up --host 127.0.0.1 --port {port}")
        host.run(f"coord put order kept {root}")
        host.run(f"coord snapshot save all.snap {root}")
        moved = f"--peer tls://127.0.0.2:{port} --client tls://127.0.0.1:{port + 2}"
        host.run(f"coord member restore all.snap {moved} {root}")
        assert host.run(f"coord get order --print-value-only {root}") == "kept"
        assert f":{port + 2}" in Machine(tmp_path).connection("page").read_text()
        certificate = read_certificate((Machine(tmp_path).tls / "member.crt").read_bytes())
        assert "127.0.0.2" in certificate.hosts
    finally:
        host.lose_power()
