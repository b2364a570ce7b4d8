"""The page "Your first server" line by line, and the services and connections of a server."""

import json
import re
import shlex
import shutil
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from datetime import UTC, datetime
from pathlib import Path

import psutil
import pytest

import coord
from coord.cli.backups.backup_source import open_archive
from coord.machine.layout import Machine
from coord.testing.local_cluster import free_base_port, wait_for
from tests.integration.servers import Host

pytestmark = [
    pytest.mark.integration,
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(sys.platform != "linux", reason="this machine has one loopback address"),
]
PAGE = (Path(__file__).resolve().parents[3] / "docs/guide/first-server.md").read_text()
WAIT = "import shop, sys; print(shop.app.handle({!r}).result(timeout=120))"


class Reader:
    """Types the lines of the page, with the addresses and folders of the test."""

    network = "127.0.0."

    def __init__(self, folder: Path) -> None:
        self.folder, self.port = folder, free_base_port(1) + 11
        self.hosts: list[Host] = []
        self.untyped = set(re.findall(r"(?m)^    ((?:coord|systemctl|export) .*)$", PAGE))

    def host(self, number: int) -> Host:
        self.hosts.append(Host(self.folder / f"host{len(self.hosts)}-at-{number}"))
        return self.hosts[-1]

    def types(self, host: Host, line: str, *changes: tuple[str, str]) -> str:
        assert f"\n    {line}\n" in PAGE
        self.untyped.discard(line)
        for old, new in (*changes, ("10.0.0.", self.network), (":7412", f":{self.port + 1}")):
            line = line.replace(old, new)
        line = re.sub(r"(?<=[ =])/(?=etc/|var/|mnt/)", f"{host.root}/", line)
        if line.startswith("export "):
            name, _, value = line.removeprefix("export ").partition("=")
            host.variables[name] = value
            return ""
        return host.run(f"{line} --port {self.port}" if "set-up" in line else line)

    def joins(self, host: Host, printed: str) -> None:
        invitation = ("INVITATION", printed.split()[-1])
        self.types(host, "coord member join INVITATION -A shop", invitation)
        self.types(host, "export COORD_ENDPOINTS=/etc/coord/root.conn")

    def connects(self, program: Host, server: Host) -> None:
        self.types(server, "coord server connection app --out app.conn")
        shutil.copy(server.root / "app.conn", program.root)
        self.types(program, "export COORD_ENDPOINTS=app.conn")

    def is_refused(self, stranger: Host, number: int) -> None:
        """Neither without TLS nor without a log-in does a member answer."""
        at = f"{self.network}{number}:{self.port + 1}"
        unchecked = f"coord get a --insecure-skip-tls-verify --endpoints tls://{at}"
        assert "give a user" in stranger.run(unchecked, fails=True)
        plain = f"coord get a --timeout 3 --endpoints tcp://{at}"
        assert "speaks TLS" in stranger.run(plain, fails=True)


@pytest.fixture
def reader(tmp_path):
    made = Reader(tmp_path)
    yield made
    for host in made.hosts:
        host.lose_power()
    made.hosts[0].run("coord embedded stop")


def voters(reader, server):
    reader.types(server, "coord member list")
    with_roles = json.loads(server.run("coord member list -w json"))["members"]
    return sorted(each["name"] for each in with_roles if each["role"] in ("leader", "voter"))


def test_the_page_is_short():
    assert len(PAGE.split()) <= 1200


def test_from_a_laptop_to_three_servers_through_a_loss_and_a_restore(reader):
    types, (laptop, one, two, three) = reader.types, map(reader.host, (100, 1, 2, 3))
    waiting = laptop.python(
        "import shop; shop.app.schedule('yearly', '0 0 29 2 *', shop.add.call(1, 1))\n"
        "print(shop.add.enqueue(1, 2).id)"
    )
    types(laptop, "coord snapshot save laptop.snap")
    shutil.copy(laptop.root / "laptop.snap", one.root)
    types(one, "coord server set-up --host 10.0.0.1 -A shop --from laptop.snap")
    types(one, "export COORD_ENDPOINTS=/etc/coord/root.conn")
    reader.connects(laptop, one)
    assert laptop.python(WAIT.format(waiting)) == "3"
    assert {"yearly", "leap"} <= set(types(one, "coord schedule list").split())
    reader.untyped.remove("coord doctor")  # a busy host lets it fail
    assert types(one, "coord server connection console --only-password")
    types(one, "coord role grant programs readwrite --prefix inventory/")
    laptop.run("coord put inventory/tea 1")
    types(one, "systemctl restart coord-worker@app")
    reader.is_refused(laptop, 1)

    invite = "coord member invite n2 10.0.0.2"
    reader.joins(two, types(one, invite))
    reader.joins(three, types(one, invite, ("n2 10.0.0.2", "n3 10.0.0.3")))
    assert voters(reader, one) == ["n1", "n2", "n3"]
    reader.connects(laptop, one)

    assert "whoever reaches" not in two.logs()  # no moment with the data but without log-ins

    one.lose_power()
    assert laptop.python("import shop; print(shop.add.enqueue(2, 3).result(timeout=120))") == "5"
    nine = reader.host(9)
    reader.joins(nine, types(two, "coord member invite n1 10.0.0.9 --replace"))
    assert voters(reader, two) == ["n1", "n2", "n3"]
    reader.connects(laptop, two)

    laptop.run("coord put inventory/tea 2")
    before = datetime.now(UTC).isoformat()
    laptop.run("coord put inventory/tea mistake")
    wait_until_saved(laptop, two)
    types(two, "coord backup status /var/backups/coord-continuous")
    types(three, "systemctl stop coord@n3")
    types(nine, "systemctl stop coord@n3", ("n3", "n1"))
    restore = "coord member restore /var/backups/coord-continuous --until 2030-05-01T09:30:00Z"
    types(two, restore, ("2030-05-01T09:30:00Z", before))
    for host in (three, nine):
        types(host, "coord member rejoin --via 10.0.0.2:7412")
    assert voters(reader, three) == ["n1", "n2", "n3"]
    assert laptop.run("coord get inventory/tea --print-value-only") == "2"
    assert laptop.python("import shop; print(shop.add.enqueue(3, 4).result(timeout=120))") == "7"
    for number in (2, 3, 9):
        reader.is_refused(laptop, number)

    laptop.run("coord put inventory/tea 3")
    wait_until_saved(laptop, two, three, nine)  # every backup goes on by itself
    three.run("systemctl start coord-backup-verify")
    for host in (two, three, nine):
        host.lose_power()
    new = reader.host(1)
    shutil.copytree(three.root / "var/backups", new.root / "mnt")
    types(new, "coord server set-up --host 10.0.0.1 -A shop --from /mnt/coord-continuous")
    reader.connects(laptop, new)
    assert laptop.run("coord get inventory/tea --print-value-only") == "3"
    assert "yearly" in laptop.run("coord schedule list")
    reader.is_refused(laptop, 1)
    assert reader.untyped == set()


def wait_until_saved(program, *servers):
    newest = json.loads(program.run("coord get inventory/tea -w json"))["header"]["revision"]
    archives = [open_archive(str(Machine(each.root).backups), None) for each in servers]

    def are_saved():
        spans = (each.listing().spans for each in archives)
        return all(any(span.last_revision >= newest for span in found) for found in spans)

    wait_for(are_saved, 90, lambda: "".join(each.logs() for each in servers))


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


def test_a_stopping_worker_lets_the_program_of_a_job_finish(server, tmp_path):
    job = server.python(f"import shop; print(shop.convert.enqueue({str(tmp_path)!r}).id)")
    wait_for((tmp_path / "begun").exists, 90, server.logs)
    stop = server.command("systemctl restart coord-worker@app")
    with subprocess.Popen(stop, env=server.environment) as restarting:
        with pytest.raises(subprocess.TimeoutExpired):  # longer than the default grace period
            restarting.wait(7)
        (tmp_path / "finish").touch()
    assert restarting.returncode == 0
    assert server.python(WAIT.format(job)) == "converted"


@pytest.mark.parametrize("unit", ["coord-backup-verify", "coord-cert-renew"])
def test_what_the_timers_start_succeeds(server, unit):
    server.wait_for_log("coord-backup-follow", "snapshot")
    server.run(f"systemctl start {unit}")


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
        token = client.token(60_000)
    request = urllib.request.Request(
        f"{page}/api/v1/jobs", None, {"Authorization": f"Bearer {token}"}
    )
    with opener.open(request, timeout=60) as answer:
        assert answer.status == 200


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


def test_a_repetition_changes_nothing_and_finds_the_worker(server):
    again = server.command("coord server set-up -A shop")
    done = subprocess.run(again, env=server.environment, capture_output=True, text=True)
    assert done.returncode == 0
    assert ("write " in done.stdout, "no worker" in done.stderr) == (False, False)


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
def test_the_value_connects_celery(server, broker):
    pytest.importorskip("celery")
    shown = server.python(
        f"import celery, os; app = celery.Celery(broker={broker})\n"
        "with app.connection_for_write() as connection, connection.SimpleQueue('q') as queue:\n"
        "    queue.put('sent'); got = queue.get(timeout=60); got.ack()\n"
        "    print(got.payload, connection, app.bugreport())"
    )
    assert shown.startswith("sent ")
    assert secrets_in(server, shown) == []


def test_the_value_connects_django_and_its_worker(server, tmp_path):
    pytest.importorskip("django_tasks")
    options = {"endpoints": server.variables["COORD_ENDPOINTS"], "enqueue": "immediate"}
    backend = {"BACKEND": "coord.django.Backend", "QUEUES": ["web"], "OPTIONS": options}
    (tmp_path / "settings.py").write_text(
        "SECRET_KEY = 'x'; USE_TZ = True\n"
        "INSTALLED_APPS = ['django_tasks', 'coord.django', 'chores']\n"
        f"TASKS = {{'default': {backend!r}}}\n"
    )
    (tmp_path / "chores").mkdir()
    (tmp_path / "chores/__init__.py").touch()
    (tmp_path / "chores/tasks.py").write_text(
        "from django_tasks import task\n@task(queue_name='web')\ndef sweep(): return 'swept'\n"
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
