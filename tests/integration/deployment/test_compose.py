"""Docker Compose accepts deploy/compose.yaml, and its command lines make a secure server.

No container runs: each volume is a folder, and the member's name is the loopback address.
"""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from coord.testing.local_cluster import free_base_port, wait_for
from tests.integration.servers import Host

pytestmark = [
    pytest.mark.integration,
    pytest.mark.long,
    pytest.mark.timeout(300),
    pytest.mark.skipif(shutil.which("docker-compose") is None, reason="needs docker-compose"),
]
DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
IMAGE = (DEPLOY / "Containerfile").read_text()


@pytest.fixture
def services():
    done = subprocess.run(
        ["docker-compose", "-f", DEPLOY / "compose.yaml", "config", "--format", "json"],
        env=os.environ | {"APP": "shop", "APP_DIR": "/srv/app"},
        capture_output=True,
        text=True,
    )
    assert (done.returncode, done.stderr) == (0, "")
    return json.loads(done.stdout)["services"]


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
            **{f"//*:{7411 + n}": f"//127.0.0.1:{self.port + n}" for n in (0, 1, 3)},
            "0.0.0.0:7480": f"127.0.0.1:{self.port + 69}",
        }
        return re.sub(
            rf"(?<![\w/-])({'|'.join(map(re.escape, changes))})", lambda old: changes[old[0]], text
        )

    def start(self, name):
        service = self.services[name]
        entry = service.get("entrypoint") or json.loads(IMAGE.partition("ENTRYPOINT ")[2])
        variables = dict(re.findall(r"(?m)^ENV (\w+)=(.*)", IMAGE)) | service["environment"]
        with (self.host.root / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(
                [self.placed(name, word) for word in (*entry, *(service.get("command") or ()))],
                cwd=self.placed(name, service.get("working_dir", "/")),
                env=self.host.environment | {k: self.placed(name, v) for k, v in variables.items()},
                stdout=log,
                stderr=log,
            )
        self.started.append(process)
        return process


def test_the_services_run_a_job_and_refuse_a_stranger(services, tmp_path):
    pytest.importorskip("starlette")
    host = Host(tmp_path)
    containers = Containers(host, services)
    try:
        for _ in range(2):  # as at every `up`
            assert containers.start("set-up").wait() == 0, host.logs()
        for name in sorted(services.keys() - {"set-up"}):
            containers.start(name)
        job = "import shop; print(shop.add.enqueue(1, 2).result(timeout=120))"
        host.wait_for_log("worker", "slots for")
        assert host.python(job, COORD_ENDPOINTS="app-secrets/app.conn") == "3"
        host.wait_for_log("console", "console at https://")
        host.wait_for_log("backup", "snapshot saved")
        stranger = "coord get a --endpoints console-secrets/page.conn"
        assert "give a user" in host.run(stranger, fails=True)
        assert [path.name for path in (tmp_path / "worker-secrets").iterdir()] == ["worker.conn"]
    finally:
        for process in containers.started:
            process.terminate()
        wait_for(lambda: None not in [each.poll() for each in containers.started], 90, host.logs)
