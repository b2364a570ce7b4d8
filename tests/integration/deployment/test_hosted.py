"""The guide's setups for hosted platforms, as processes that each have an empty home folder."""

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import httpx
import pytest

from coord.testing.local_cluster import free_base_port
from coord.workers import App
from tests.docs.pages import GUIDE, ROOT
from tests.waiting import TIMEOUT_S, until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(300),
    pytest.mark.skipif(sys.platform != "linux", reason="this machine runs no Linux containers"),
]
PAGE = (GUIDE / "hosted.md").read_text()
START = f"bash {ROOT}/deploy/hosted/start.sh"
(WORKER,) = re.findall(r"\| workers \| `(.*)`", PAGE)
(RESTORE,) = re.findall(r"coord snapshot restore .*", PAGE)
APPLICATION = """
import os, signal, time
from coord.workers import App, Limit

app = App()
app.declare_limit("default", Limit(concurrency=1))  # a mistake, which the worker reports

@app.job
def double(number: int) -> int:
    open("started", "w").close()
    while not os.path.exists("released"):
        time.sleep(0.05)
    return 2 * number

if __name__ == "__main__":  # stands for the web server
    print("accepted:", *(double.enqueue(number).id for number in range(5)), flush=True)
    signal.pause()
"""


class Platform:
    """Starts containers with the environment variables of the page's image."""

    def __init__(self, folder):
        port = free_base_port(1) + 11
        self.folder = folder
        self.address = f"tcp://127.0.0.1:{port + 1}"
        self.started = []
        self.environment = dict(re.findall(r"(?m)^ENV (\w+)=(.*)", PAGE)) | {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "VOLUME": str(folder / "volume"),
            "COORD_SERVE_LISTEN_PEER": f"tcp://127.0.0.1:{port}",
            "COORD_SERVE_LISTEN_CLIENT": self.address,
            "COORD_WORKER_GRACE": "0.1",
        }
        (folder / "wsgi.py").write_text(APPLICATION)

    def start(self, command, folder=None, **variables):
        home = tempfile.mkdtemp(dir=self.folder)
        with (self.folder / "log").open("a") as log:
            process = subprocess.Popen(
                ["bash", "-c", f"exec {command}"],
                cwd=folder or self.folder,
                env=self.environment | {"HOME": home} | variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.started.append(process)
        return process

    def run(self, command, **variables):
        return self.start(command, **variables).wait(TIMEOUT_S)

    def stop(self, process):
        process.terminate()
        assert process.wait(TIMEOUT_S) == 0, self.log()

    def log(self):
        return (self.folder / "log").read_text()


@pytest.fixture
def platform(tmp_path):
    platform = Platform(tmp_path)
    yield platform
    for process in platform.started:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
    for log in tmp_path.rglob("node.log"):
        platform.run("coord embedded stop", COORD_HOME=str(log.parent))


def test_jobs_survive_a_redeployment_with_added_services_and_a_restore(platform, tmp_path):
    def assert_all_jobs_succeed():
        with contextlib.closing(App(platform.address)) as app:
            results = [app.handle(job_id).result(timeout=TIMEOUT_S) for job_id in job_ids]
        assert results == [0, 2, 4, 6, 8]

    (tmp_path / "volume").mkdir()
    machine = platform.start(f"{START} python wsgi.py")
    until(lambda: "accepted:" in platform.log() and (tmp_path / "started").exists(), platform.log)
    job_ids = re.findall(r"accepted: (.*)", platform.log())[0].split()
    platform.stop(machine)
    assert platform.log().count("name it 'queue.default'") == 1

    (tmp_path / "released").touch()
    private_address = platform.address.replace("127.0.0.1", "localhost")
    member = platform.start(START, COORD_SERVE_ADVERTISE_CLIENT=private_address)
    worker = platform.start(WORKER, COORD_ENDPOINTS=private_address)
    assert_all_jobs_succeed()
    assert platform.run("coord snapshot save backup", COORD_ENDPOINTS=private_address) == 0
    platform.stop(worker)
    platform.stop(member)

    restore = RESTORE.replace("s3://BUCKET/coord", "backup").replace(" /data", " new-volume")
    restore = restore.replace("tcp://127.0.0.1:7411", "$COORD_SERVE_LISTEN_PEER")
    assert platform.run(restore) == 0, platform.log()
    platform.start(START, VOLUME="new-volume")
    assert_all_jobs_succeed()
    assert "embedded" not in platform.log()


def test_the_command_of_the_image_keeps_an_export_across_a_redeployment(platform, tmp_path):
    pytest.importorskip("flask_sqlalchemy")
    pytest.importorskip("gunicorn")
    (command,) = re.findall(r"(?m)^CMD (.*)", PAGE)
    port = int(platform.address.rpartition(":")[2]) + 1
    database = platform.environment["FLASK_SQLALCHEMY_DATABASE_URI"]
    platform.environment |= {
        "FLASK_SQLALCHEMY_DATABASE_URI": database.replace("/data/", f"{tmp_path}/volume/"),
        "FLASK_SECRET_KEY": "secret",
        "PORT": str(port),
    }
    (tmp_path / "volume").mkdir()

    def deploy(release):
        image = shutil.copytree(ROOT / "examples/flask_exports", tmp_path / release)
        shutil.copy(ROOT / "deploy/hosted/start.sh", image)
        machine = platform.start(shlex.join(json.loads(command)), image)
        until(lambda: platform.log().count("Listening at") == len(platform.started), platform.log)
        return machine

    url = f"http://127.0.0.1:{port}"
    with httpx.Client(base_url=url, timeout=TIMEOUT_S, trust_env=False) as browser:
        machine = deploy("first")
        assert browser.post("/exports", data={"pages": 1}).status_code == 303, platform.log()
        platform.stop(machine)
        machine = deploy("second")
        until(lambda: browser.get("/exports/1/file").text == "page 1", platform.log)
        platform.stop(machine)


def test_the_container_fails_without_its_volume_or_its_web_server(platform, tmp_path):
    assert platform.run(START) == 2
    assert "mount a persistent volume" in platform.log()
    (tmp_path / "volume").mkdir()
    assert platform.run(f"{START} false") == 1


def test_the_image_does_not_hide_the_address_in_a_settings_file(platform, tmp_path):
    (tmp_path / "coord.toml").write_text(f'endpoints = "{platform.address}"')
    platform.start(f"{WORKER} --config coord.toml")
    until(lambda: f"on {platform.address}" in platform.log(), platform.log)


@pytest.mark.parametrize("command", [WORKER, "python wsgi.py"])
def test_a_container_without_an_address_creates_no_store(platform, command, tmp_path):
    assert platform.run(command) != 0
    assert re.search("no address was given.*COORD_ENDPOINTS.*COORD_HOME", platform.log())
    assert not re.search("(?m)^accepted:", platform.log())
    assert not list(tmp_path.rglob("node.log"))
