"""The console behind a real nginx, with the configuration from the docs."""

import re
import shutil
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

import coord
from coord.client.config.credentials import Access
from coord.testing.local_cluster import started_cluster
from coord.workers import Job, roles
from simulation.cluster.actors.users import ROOT_PASSWORD, user_ops, users_on
from tests.waiting import TIMEOUT_S, until
from tests.workers.console.served import IN_BROWSER, serving

pytestmark = [
    *IN_BROWSER,
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]
DOCS = Path(__file__).parents[3] / "docs/console/installing.md"
LOCATION, TOKEN_MAP, AUTHENTICATION = re.findall(r"```nginx\n(.*?)```", DOCS.read_text(), re.DOTALL)
BUFFERS = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


@contextmanager
def nginx(folder, location, http=""):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    folders = "".join(f"{each}_temp_path {each};" for each in BUFFERS)
    (folder / "nginx.conf").write_text(
        "daemon off; master_process off; pid pid; events {} "
        f"http {{ access_log off; {folders} {http} "
        f"server {{ listen 127.0.0.1:{port}; {location} }} }}"
    )
    with subprocess.Popen(["nginx", "-p", folder, "-c", "nginx.conf", "-e", "stderr"]) as process:
        try:
            until((folder / "pid").exists, "nginx has not started")
            yield f"http://localhost:{port}"
        finally:
            process.kill()


@pytest.mark.parametrize("base", ["", "/jobs"])
def test_pages_links_changes_and_live_updates_pass_the_proxy(endpoints, tmp_path, page, base):
    location = LOCATION.replace("/coord", base)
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
        page.confirm("td button", "Pause")
        page.wait_for("td button", "Resume")
        assert page.run("return location.pathname") == f"{base}/queues"
        page.open(f"{address}{base}/jobs/{job}")
        page.wait_for("h1", "send")
        assert page.complaints() == []


ROOT = Access(user="root", password=ROOT_PASSWORD)


@pytest.fixture(scope="module")
def consoles(tmp_path_factory):
    """Two consoles of a cluster with the operators ann and bob."""
    with started_cluster(tmp_path_factory.mktemp("users"), nodes=1) as cluster:
        with coord.connect(cluster.endpoints) as client:
            role = roles.operator(b"shop/")
            request = users_on(0, *user_ops("ann", "ann", *role), *user_ops("bob", "bob", *role))
            assert client.txn(request.compare, request.success).succeeded
        how = {"space": "shop/", "access": ROOT, "options": ["--name", "localhost"]}
        with (
            serving(cluster.endpoints, tmp_path_factory.mktemp("first"), **how) as first,
            serving(cluster.endpoints, tmp_path_factory.mktemp("second"), **how) as second,
        ):
            yield first, second


def test_a_login_works_while_a_balancer_alternates_between_consoles(consoles, tmp_path, page):
    consoles[0].do(lambda jobs: jobs.enqueue("mail", Job("send")))
    servers = "".join(f"server {served.address.removeprefix('http://')};" for served in consoles)
    location = "location / { proxy_pass http://consoles; proxy_set_header Host $http_host; }"
    with nginx(tmp_path, location, f"upstream consoles {{ {servers} }}") as address:
        page.open(f"{address}/queues")
        page.type("[name=user]", "ann")
        page.type("[name=password]", "ann")
        page.click("button", "Log in")
        page.confirm("td button", "Pause")
        page.wait_for("tr", "by ann")
        page.click("#who button", "Log out")
        page.wait_for(".log-in")


def test_a_proxy_that_adds_tokens_records_each_name(consoles, tmp_path):
    httpx = pytest.importorskip("httpx")
    tokens = TOKEN_MAP
    with coord.connect(consoles[0].endpoints, **ROOT) as client:
        for user in ("ann", "bob"):
            tokens = tokens.replace(f"TOKEN_OF_{user.upper()}", client.auth.add_token(user, user))
    (tmp_path / "coord.htpasswd").write_text("ann:{PLAIN}x\nbob:{PLAIN}x\nnew:{PLAIN}x\n")
    location = LOCATION.replace("/coord", "").replace("http://127.0.0.1:7480", consoles[0].address)
    location = location.replace("}", AUTHENTICATION.replace("/etc/nginx", str(tmp_path)) + "}")
    with (
        nginx(tmp_path, location, tokens) as address,
        httpx.Client(base_url=f"{address}/api", trust_env=False, timeout=TIMEOUT_S) as http,
    ):
        for user in ("ann", "bob"):
            http.auth = (user, "x")
            session = http.get("/session").json()
            assert (session["user"], session["can_log_out"]) == (user, False)
            http.headers["x-coord-token"] = session["token"]
            body = {"settings": {"job": user, "cron": "@yearly"}}
            if user == "ann":
                http.post("/v1/schedules", json=body | {"name": "news"}).raise_for_status()
            else:
                http.post("/v1/schedules/news/edit", json=body).raise_for_status()
        history = http.get("/v1/schedules/news").json()["history"]
        assert [edit["by"] for edit in history] == ["ann", "bob"]
        assert http.get("/v1/schedules/news", auth=("new", "x")).status_code == 401
        assert http.get("/v1/schedules/news", auth=("ann", "wrong")).status_code == 401
        other_site = {"origin": "http://other.example"}
        paused = http.post("/v1/schedules/news/pause", json={}, headers=other_site)
        assert paused.status_code == 403
