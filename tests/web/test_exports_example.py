"""The application of the guide's web chapter: in two browsers, in its tests, and with Compose."""

import json
import os
import shutil
import subprocess

import httpx
import pytest

from coord.testing.local_cluster import free_base_port
from coord.workers import App
from tests.docs.pages import ROOT
from tests.integration.deployment.test_compose import Containers
from tests.integration.servers import Host
from tests.waiting import until
from tests.workers.console.chromium import DRIVER, chromium

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(600),
]
EXAMPLE = ROOT / "examples/flask_exports"


def copy_example(folder):
    ignored = shutil.ignore_patterns("instance")
    return shutil.copytree(EXAMPLE, folder, ignore=ignored, dirs_exist_ok=True)


def request_export(browser, pages):
    browser.type("input", str(pages))
    browser.click("button", "Export")


def fetch(browser, path):
    script = "return fetch(arguments[0]).then(async (reply) => [reply.status, await reply.text()])"
    return browser.run(script, path)


@pytest.mark.skipif(DRIVER is None, reason="needs chromedriver")
def test_each_user_sees_only_their_own_progress(start, endpoints, tmp_path):
    folder = copy_example(tmp_path / "exports")
    port = free_base_port(1)
    log = tmp_path / "log"
    assert start("-m", "flask", "create-tables", cwd=folder).wait() == 0, log.read_text()
    start("-m", "flask", "run", f"--port={port}", cwd=folder, FLASK_SECRET_KEY="test")
    until(lambda: "Running on" in log.read_text(), log.read_text)
    for name in ("ann", "bob"):
        (tmp_path / name).mkdir()
    with chromium(tmp_path / "ann") as ann, chromium(tmp_path / "bob") as bob:
        for browser, pages in ((ann, 900), (bob, 1000)):
            browser.open(f"http://127.0.0.1:{port}")
            request_export(browser, pages)
            browser.wait_for("output", "waiting")

        start(
            "-m",
            "coord",
            "worker",
            "start",
            "-A",
            "wsgi",
            "-c3",
            "--grace=0",
            "--preload",
            cwd=folder,
        )
        for browser, pages, own, other in ((ann, 900, 1, 2), (bob, 1000, 2, 1)):
            browser.wait_for("output", "running")
            browser.until("document.querySelector('progress').value > 1")
            assert browser.shows(f"progress[max='{pages}']")
            assert not browser.shows("p", f"Export {other}")
            _, body = fetch(browser, f"/exports/{own}/status")
            assert json.loads(body).keys() == {"state", "done", "total"}
            assert fetch(browser, f"/exports/{other}/status")[0] == 404

        request_export(ann, 2)
        ann.click("a", "Download")
        ann.wait_for("body", "page 2")
        assert fetch(bob, "/exports/3/file")[0] == 404
    with App(endpoints) as app:
        assert [worker.slots for worker in app.workers()] == [3]


def test_the_tests_of_the_example_pass(start, tmp_path):
    folder = copy_example(tmp_path / "exports")
    code = start("-m", "pytest", "-q", cwd=folder, PYTEST_ADDOPTS="").wait(300)
    assert code == 0, (tmp_path / "log").read_text()


@pytest.mark.skipif(shutil.which("docker-compose") is None, reason="needs docker-compose")
def test_the_compose_services_report_progress_as_plain_processes(tmp_path):
    variables = {
        "COMPOSE_FILE": "../../deploy/compose.yaml:compose.yaml",
        "APP": "wsgi",
        "APP_DIR": "/srv/app",
        "APP_IMAGE": "exports",
        "FLASK_SECRET_KEY": "test",
    }
    command = ["docker-compose", "config", "--format", "json"]
    config = subprocess.check_output(command, cwd=EXAMPLE, env=os.environ | variables, text=True)
    host = Host(tmp_path)
    copy_example(tmp_path / "srv/app")
    address = f"127.0.0.1:{free_base_port(1)}"
    config = config.replace("0.0.0.0:8000", address)
    config = config.replace("sqlite:////home/coord", f"sqlite:///{tmp_path}/worker-home")
    containers = Containers(host, json.loads(config)["services"])
    try:
        containers.up()
        host.wait_for_log("web", "Listening at")
        with httpx.Client(base_url=f"http://{address}", trust_env=False, timeout=60) as client:
            client.post("/exports", data={"pages": 40})
            until(lambda: client.get("/exports/1/status").json()["total"] == 40, host.logs)
            until(lambda: client.get("/exports/1/file").is_success, host.logs)
    finally:
        containers.stop()
