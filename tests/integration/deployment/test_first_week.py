"""`coord dev`, and workers and commands that connect as their application does."""

import os
import re
import signal
import subprocess
import sys
from typing import Any

import httpx
import pytest

import coord
from coord.auth.records import Access, Permission
from coord.certificates.folder import AUTHORITY
from coord.testing.local_cluster import started_cluster, stop
from simulation.cluster.actors.users import apply_change, user_ops, users_on
from tests.waiting import until

pytestmark = pytest.mark.integration

SHOP = """
import os
from coord.workers import App

os.environ.update({variables})  # as from a .env file
app = App({arguments})

@app.periodic("0 3 * * *")
@app.job
def sweep() -> None:
    breakpoint()

@app.job(queue="sums")
def add(a: int, b: int) -> int:
    return a + b
"""


class Project:
    def __init__(self, folder):
        self.folder, self.log = folder, folder / "log"
        self.environment = {k: v for k, v in os.environ.items() if not k.startswith("COORD_")}
        self.environment |= {"XDG_DATA_HOME": str(folder / "unused"), "PYTHONBREAKPOINT": ""}

    def start(self, line, **streams):
        command = [sys.executable, "-B", "-m", "coord", *line.split(), "-A", "shop"]
        return subprocess.Popen(
            command, cwd=self.folder, env=self.environment, text=True, **streams
        )

    def run(self, line):
        with self.start(line, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            output, errors = process.communicate(timeout=120)
        assert process.returncode == 0, errors
        return output.strip()

    def until_logged(self, text):
        until(lambda: text in self.log.read_text(), self.log.read_text)


def test_dev_runs_everything_follows_edits_and_ends_with_control_c(tmp_path):
    project, home = Project(tmp_path), tmp_path / "home"
    shop = SHOP.format(variables={"COORD_HOME": str(home)}, arguments="")
    (tmp_path / "shop.py").write_text(shop)
    with project.log.open("w") as log:
        dev = project.start("dev -c2 --listen 127.0.0.1:0", stderr=log)
    try:
        project.until_logged("schedule added name=sweep")
        project.until_logged("console at")  # it starts concurrently
        console = re.findall(r"console at (\S+)", project.log.read_text())[0]
        assert "sweep" in httpx.get(f"{console}/api/v1/schedules", trust_env=False, timeout=60).text
        project.run("job submit sweep --max-attempts 1")
        project.until_logged("coord job run sweep")
        (tmp_path / "shop.py").write_text(shop + "def (")
        project.until_logged("a child exited before it was ready")
        (tmp_path / "shop.py").write_text(shop.replace("0 3", "0 4"))
        project.until_logged("schedule changed name=sweep")
        assert project.log.read_text().count("def (") == 1
        (tmp_path / "shop.py").write_text(shop.replace("@app.periodic", "#"))
        project.until_logged("schedule removed name=sweep")
        dev.send_signal(signal.SIGINT)
        assert dev.wait(60) == 0
    finally:
        stop(dev)
        ending = [sys.executable, "-m", "coord", "embedded", "stop"]
        said = subprocess.check_output(ending, env=project.environment | {"COORD_HOME": str(home)})
    assert said == b"not running\n"
    assert not (tmp_path / "unused").exists()
    with pytest.raises(httpx.ConnectError):
        httpx.get(console, trust_env=False)


def test_workers_and_commands_log_in_as_their_application(tmp_path, certs, three_options):
    files: dict[str, Any] = {
        "cacert": str(certs.certificate_file(AUTHORITY)),
        "cert": str(certs.certificate_file("ann")),
        "key": str(certs.key_file("ann")),
    }
    with started_cluster(tmp_path, nodes=1, options=three_options) as cluster:
        everything = Permission(Access.READWRITE, b"\0", b"\0")
        with coord.connect(cluster.endpoints, timeout=60, **files) as client:
            apply_change(client, users_on(0, *user_ops("bob", "bobs", everything)))
        variables = {"COORD_ENDPOINTS": cluster.endpoints, "COORD_PASSWORD": "bobs"}
        arguments = f"user='bob', space='shop/', **{files}"
        (tmp_path / "shop.py").write_text(SHOP.format(variables=variables, arguments=arguments))
        project = Project(tmp_path)
        job = project.run("job submit add a=1 b=2")
        project.run("worker start -Q sums -c1 --until-empty")
        assert project.run(f"job wait {job}") == "3"
        assert "1 unchanged" in project.run("diff")
        (tmp_path / "shop.db").touch()
        assert project.run("outbox create sqlite:///shop.db") == ""
        assert project.run("outbox relay --once sqlite:///shop.db") == "0 rows enqueued"
