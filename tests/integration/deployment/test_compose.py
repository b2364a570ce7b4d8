"""Docker Compose accepts deploy/compose.yaml, and its command lines make a secure server.

No container runs: each volume is a folder, and the member's name is the loopback address.
"""

import json
import os
import re
import shutil
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

import coord
from coord.backup.archive import Archive
from coord.certificates.folder import AUTHORITY, CertificateFolder
from coord.certificates.issuer import renew
from coord.testing.local_cluster import free_base_port
from coord.version import VERSION
from tests.integration.servers import SHOP, Host
from tests.releases.shop_site import PREVIOUS_COMMIT, extract_previous
from tests.violations import guaranteed
from tests.waiting import until
from tests.workers.alerts.inboxes import http_inbox

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(600),
    pytest.mark.skipif(shutil.which("docker-compose") is None, reason="needs docker-compose"),
]
DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
IMAGE = (DEPLOY / "Containerfile").read_text()


def read_services(file):
    done = subprocess.run(
        ["docker-compose", "-f", file, "config", "--format", "json"],
        env=os.environ | {"APP": "shop", "APP_DIR": "/srv/app"},
        capture_output=True,
        text=True,
    )
    assert (done.returncode, done.stderr) == (0, "")
    return json.loads(done.stdout)["services"]


@pytest.fixture
def services():
    return read_services(DEPLOY / "compose.yaml")


class Containers:
    """Starts services as processes, with the variables and the entry point of the image."""

    def __init__(self, host, services):
        self.host, self.services, self.started = host, services, []
        self.port = free_base_port(1) + 11

    def placed(self, name, text):
        """Return a text of a service with the folders of its volumes, and the ports of the test."""
        folders = {each["target"]: each["source"] for each in self.services[name]["volumes"]}
        changes = {at: str(self.host.root / to.lstrip("/")) for at, to in folders.items()}
        for folder in changes.values():
            Path(folder).mkdir(exist_ok=True)
        changes |= {
            "--host member": f"--host 127.0.0.1 --port {self.port}",
            "chown -R 999:999": "ls",  # it only needs to find them
            "sleep 600": "true",
            "sleep 85800": "exit",
            **{f"//*:{7411 + n}": f"//127.0.0.1:{self.port + n}" for n in (0, 1, 3)},
            "0.0.0.0:7480": f"127.0.0.1:{self.port + 69}",
        }
        return re.sub(
            rf"(?<![\w/-])({'|'.join(map(re.escape, changes))})", lambda old: changes[old[0]], text
        )

    def start(self, name, *command):
        service = self.services[name]
        entry = service.get("entrypoint") or json.loads(IMAGE.partition("ENTRYPOINT ")[2])
        variables = dict(re.findall(r"(?m)^ENV (\w+)=(.*)", IMAGE)) | service.get("environment", {})
        del variables["PATH"]
        words = command or (*entry, *(service.get("command") or ()))
        with (self.host.root / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(
                [self.placed(name, word) for word in words],
                cwd=self.placed(name, service.get("working_dir", "/")),
                env=self.host.environment | {k: self.placed(name, v) for k, v in variables.items()},
                stdout=log,
                stderr=log,
            )
        self.started.append(process)
        return process

    def up(self):
        assert self.start("set-up").wait() == 0, self.host.logs()
        self.start("member")
        self.host.run("coord schedule list --timeout 120 --endpoints app-secrets/app.conn")
        for name in sorted(self.services.keys() - {"set-up", "member", "daily-check", "renewal"}):
            if self.services[name].get("deploy", {}).get("replicas") != 0:
                self.start(name)
        self.host.wait_for_log("console", "console at https://")

    def stop(self):
        for process in self.started:
            process.terminate()
        until(lambda: None not in [each.poll() for each in self.started], self.host.logs)


def wait_until_saved(host):
    """The backup is some seconds behind the cluster."""
    with coord.connect(str(host.root / "server/etc/coord/root.conn"), timeout=120) as client:
        revision = client.get("any").revision
    archive = Archive(str(host.root / "backup"))
    until(
        lambda: any(each.last_revision >= revision for each in archive.listing().spans), host.logs
    )


def test_the_image_is_built_and_never_pulled(services):
    assert {(each["image"], each["pull_policy"]) for each in services.values()} == {
        ("coord", "never")
    }
    build = services["set-up"]["build"]
    assert Path(build["context"], build["dockerfile"]) == DEPLOY / "Containerfile"


@pytest.mark.parametrize(("url", "replicas"), [("", 0), ("http://127.0.0.1/hook", 1)])
def test_one_variable_turns_on_alerts(monkeypatch, request, url, replicas):
    monkeypatch.setenv("COORD_ALERTS_TO", url)
    assert request.getfixturevalue("services")["alerts"]["deploy"]["replicas"] == replicas


def test_alerts_report_a_dead_member_and_its_return_after_a_restart(monkeypatch, request, tmp_path):
    timing = {"COORD_ALERTS_EVERY": "1s", "COORD_ALERTS_DELAY": "1s"}
    host = Host(tmp_path, {"no_proxy": "*", **timing})

    def statuses():
        items = (item for message in web.messages for item in message["alerts"])
        return [item["status"] for item in items if item["about"] == "store"]

    with http_inbox() as web:
        monkeypatch.setenv("COORD_ALERTS_TO", web.url)
        containers = Containers(host, request.getfixturevalue("services"))
        try:
            assert containers.start("set-up").wait() == 0, host.logs()
            containers.start("alerts")
            until(statuses, host.logs)
            containers.stop()
            containers.start("member")
            containers.start("alerts")
            until(lambda: statuses() == ["new", "resolved"], host.logs)
        finally:
            containers.stop()


def test_no_lasting_service_is_process_1_which_misses_an_early_term(services):
    assert [name for name, each in services.items() if not each.get("init")] == ["set-up"]


def test_the_services_run_a_job_renew_certificates_and_are_restored(services, tmp_path):
    pytest.importorskip("starlette")
    host = Host(tmp_path)
    containers = Containers(host, services)
    (restore,) = re.findall(r"--entrypoint coord set-up (.*)", (DEPLOY / "README.md").read_text())
    try:
        containers.up()
        host.wait_for_log("worker", "application loaded")
        host.wait_for_log("backup", "snapshot saved")
        program = "import shop; it = shop.add.enqueue(1, 2); print(it.id, it.result(timeout=120))"
        job, total = host.python(program, COORD_ENDPOINTS="app-secrets/app.conn").split()
        assert total == "3"
        wait_until_saved(host)
        stranger = "coord get a --endpoints console-secrets/page.conn"
        assert "give a user" in host.run(stranger, fails=True)
        assert [path.name for path in (tmp_path / "worker-secrets").iterdir()] == ["worker.conn"]
        assert containers.start("daily-check").wait() == 0, host.logs()

        tls, long_ago = CertificateFolder(tmp_path / "server/etc/coord/tls"), timedelta(days=300)
        old = renew(tls.read(AUTHORITY), tls.read("console"), datetime.now(UTC) - long_ago, 365)
        tls.replace_certificate("console", old)
        assert containers.start("renewal").wait() == 0, host.logs()
        served = (tmp_path / "console-secrets/console.crt").read_bytes()
        assert old != served == tls.read("console").certificate

        assert containers.start("set-up", "coord", *restore.split()).wait() != 0
        host.wait_for_log("set-up", "is in use")
        containers.stop()
        shutil.rmtree(tmp_path / "server/var/lib/coord/n1")
        assert containers.start("set-up", "coord", *restore.split()).wait() == 0, host.logs()
        assert containers.start("set-up").wait() == 0, host.logs()
        containers.start("member")
        shown = host.run(f"coord job show {job} --timeout 120 --endpoints app-secrets/app.conn")
        assert "done" in shown.split()
    finally:
        containers.stop()


@pytest.mark.campaign
@pytest.mark.parametrize("codecs", ["", "Encryption({1: bytes(32)})"])
def test_waiting_jobs_survive_the_upgrade_from_the_previous_release(services, tmp_path, codecs):
    (previous := tmp_path / "previous").mkdir()
    assert extract_previous(previous)
    show = ["git", "show", f"{PREVIOUS_COMMIT}:deploy/compose.yaml"]
    (previous / "compose.yaml").write_bytes(subprocess.check_output(show, cwd=DEPLOY))
    host = Host(tmp_path, {"PYTHONPATH": f"{previous}:{tmp_path}/srv/app"})
    shop = SHOP.replace("import App", "import App, Encryption")
    (tmp_path / "srv/app/shop.py").write_text(shop.replace("App()", f"App(codecs=[{codecs}])"))
    containers = Containers(host, read_services(previous / "compose.yaml"))
    as_app = {"COORD_ENDPOINTS": "app-secrets/app.conn"}
    try:
        containers.up()
        host.wait_for_log("worker", "application loaded")
        host.run("coord queue pause default", **as_app)
        program = "import shop; print(*(shop.add.enqueue(n, 1).id for n in range(5)))"
        waiting = host.python(program, **as_app).split()
        containers.stop()
        assert VERSION not in host.run("coord version")

        for log in tmp_path.glob("*.log"):
            log.unlink()
        host.variables.clear()
        containers.services = services
        containers.up()
        if codecs:
            host.wait_for_log("worker", "became steward")
            host.run("coord job seal -A shop", **as_app)
        host.run("coord queue resume default", **as_app)
        program = (
            f"import shop; print([shop.app.handle(id).result(timeout=120) for id in {waiting}])"
        )
        with guaranteed():
            assert host.python(program, **as_app) == "[1, 2, 3, 4, 5]"
    finally:
        containers.stop()
