"""The console behind a real nginx, with the configuration from the docs."""

import re
import shutil
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from coord.workers import Job
from tests.waiting import until
from tests.workers.console.served import IN_BROWSER, serving

pytestmark = [*IN_BROWSER, pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx")]
DOCS = Path(__file__).parents[3] / "docs/console/README.md"
BUFFERS = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


@contextmanager
def nginx(folder, location):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    folders = "".join(f"{each}_temp_path {each};" for each in BUFFERS)
    (folder / "nginx.conf").write_text(
        "daemon off; master_process off; pid pid; events {} "
        f"http {{ access_log off; {folders} server {{ listen 127.0.0.1:{port}; {location} }} }}"
    )
    with subprocess.Popen(["nginx", "-p", folder, "-c", "nginx.conf", "-e", "stderr"]) as process:
        try:
            until((folder / "pid").exists, "nginx has not started")
            yield f"http://localhost:{port}"
        finally:
            process.kill()


@pytest.mark.parametrize("base", ["", "/jobs"])
def test_pages_links_changes_and_live_updates_pass_the_proxy(endpoints, tmp_path, page, base):
    (location,) = re.findall(r"```nginx\n(.*?)```", DOCS.read_text(), re.DOTALL)
    location = location.replace("/coord", base)
    with (
        serving(
            endpoints, tmp_path, options=["--name", "localhost", "--base-path", base]
        ) as served,
        nginx(tmp_path, location.replace("http://127.0.0.1:7480", served.address)) as address,
    ):
        page.open(f"{address}{base}/")
        page.click("nav a", "Queues")
        page.wait_for("h1", "Queues")
        job = served.do(lambda jobs: jobs.enqueue("mail", Job("send")))
        page.click("td button", "Pause")
        page.wait_for("td button", "Resume")
        assert page.run("return location.pathname") == f"{base}/queues"
        page.open(f"{address}{base}/jobs/{job}")
        page.wait_for("h1", "send")
        assert page.complaints() == []
