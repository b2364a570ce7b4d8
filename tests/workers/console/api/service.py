"""A cluster with users, a worker and consoles, for the tests of the API for programs."""

import base64
import os
import subprocess
import sys
from contextlib import contextmanager
from decimal import Decimal

import coord
from coord.client.config.credentials import Access
from coord.testing.local_cluster import started_cluster
from coord.workers import App, Encryption, Flow, roles
from examples.typescript import orders
from simulation.cluster.actors.users import ROOT_PASSWORD, user_ops, users_on

SPACE = "shop/"
APP = f"{__name__}:app"
ROOT: Access = {"user": "root", "password": ROOT_PASSWORD}
ROLES = {
    "viewer": roles.viewer(SPACE.encode()),
    "enqueuer": roles.enqueuer(SPACE.encode()),
    "mailer": roles.enqueuer(SPACE.encode(), ["mail"], isolated=True),
    "signaller": roles.signaller(SPACE.encode(), ["default"]),
    "planner": roles.operator(SPACE.encode(), schedules=["nightly"]),
    "operator": roles.operator(SPACE.encode()),
}

app = App(space=SPACE, codecs=[Encryption({1: base64.b64encode(bytes(range(32))).decode()})])
app.job(name="total")(orders.total.function)
app.job(name="fulfil")(orders.fulfil.function)


@app.job(name="echo")
def echo(value=None):
    return {1: float("nan"), 2: b"\xff"} if value == "beyond JSON" else value


@app.job(name="merge")
def merge(by_id: dict[int, bytes], by_name: dict[str, bytes]):
    return {key: len(each) for key, each in (*by_id.items(), *by_name.items())}


@app.job(name="pay")
def pay(amount: Decimal = Decimal(0), parts: dict[int, Decimal] | None = None, rate: float = 1):
    return amount


@app.job(name="announce")
def announce(text: str, audience: str, api_key: str, *, dry_run: bool = False):
    pass


@app.job(name="fail", max_attempts=1)
def fail():
    raise ValueError("card declined")


@app.job(name="talk")
def talk(flow: Flow):
    def words():
        for word in ("a", "b", "c"):
            flow.emit(word)

    flow.step(words)
    flow.set_state("phase", "listening")
    return [flow.wait("word", str), flow.wait("word", str)]


@contextmanager
def running(folder):
    """Yield the endpoints, a client of root, and a token for each of the ROLES."""
    with started_cluster(folder, nodes=1) as cluster:
        endpoints = cluster.endpoints
        with coord.connect(endpoints) as client:
            users = (op for name, role in ROLES.items() for op in user_ops(name, name, *role))
            request = users_on(0, *users)
            assert client.txn(request.compare, request.success).succeeded
        with coord.connect(endpoints, **ROOT) as root:
            tokens = {name: root.auth.add_token(name, name) for name in ROLES}
            access = {"COORD_ENDPOINTS": endpoints, "COORD_TOKEN": tokens["operator"]}
            command = [sys.executable, "-m", "coord.cli", "worker", "start", "-A", APP, "-c", "1"]
            command += ["--log-level", "warning"]
            with subprocess.Popen(command, env=os.environ | access) as worker:
                try:
                    yield endpoints, root, tokens
                finally:
                    worker.terminate()


def console(endpoints, folder, *options):
    """Return a context manager for a console process that has the application."""
    from tests.workers.console.served import serving  # workers import this module

    return serving(endpoints, folder, space=SPACE, access=ROOT, options=["--app", APP, *options])
