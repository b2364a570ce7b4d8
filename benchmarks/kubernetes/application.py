"""Runs an application on Kubernetes' real control plane, with the values of the chart's README.

    OFFLINE=1 ROOT=/tmp/image .ci/image
    python -m benchmarks.kubernetes.application /tmp/image [--previous CHECKOUT]

The application is shop.py. This process acts as its web server, and knows only the URL in the
secret coord-app-url. kubelet.py and keda.py stand in for the kubelets and for KEDA. An SQLite file
stands in for the database server.
"""

import base64
import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from datetime import date
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from uuid import uuid4

import click
import yaml  # type: ignore[import-untyped]

from benchmarks.kubernetes import shop
from benchmarks.kubernetes.chart import (
    CHART,
    PATIENCE_S,
    prepare_namespace,
    run,
    run_isolated,
    start_cluster,
    until,
)
from benchmarks.kubernetes.keda import Keda
from benchmarks.kubernetes.kubelet import PREVIOUS, Kubelet
from coord.client.passwords import generate_password
from coord.workers import App, Job

DAY = date(2024, 2, 29)
INBOX = ("10.77.0.1", 8000)  # the bridge of the pods
TOKEN = uuid4().hex
_FOLDER = click.Path(exists=True, resolve_path=True, path_type=Path)


class AlertInbox(BaseHTTPRequestHandler):
    """Receives the webhooks of the alerts pod."""

    def do_POST(self) -> None:
        """Store the text of a message."""
        body = self.rfile.read(int(self.headers["content-length"]))
        shop.record("alert", json.loads(body)["text"])
        self.send_response_only(200)
        self.end_headers()


def read_secret(name: str) -> dict[str, str]:
    """Return the decoded entries of a secret."""
    data = json.loads(run(f"kubectl get secret {name} -o json"))["data"]
    return {key: base64.b64decode(value).decode() for key, value in data.items()}


def read_url() -> str:
    """Return the current URL for applications."""
    return read_secret("coord-app-url")["COORD_ENDPOINTS"]


def run_coord(words: str) -> str:
    """Run a command as the application's user, and return its output."""
    command = [sys.executable, "-m", "coord.cli", *words.split(), "--timeout=60"]
    environment = os.environ | {"COORD_ENDPOINTS": read_url()}
    return subprocess.check_output(command, env=environment, text=True).strip()


def wait_for_rollouts() -> None:
    """Wait until all pods are up to date and ready."""
    for name in run("kubectl get statefulsets,deployments -o name").split():
        run(f"kubectl rollout status {name} --timeout={PATIENCE_S:.0f}s")


class ShopDrill:
    """The steps of the drill. Each one checks the application's own data."""

    def __init__(self, kubelet: Kubelet) -> None:
        self.kubelet = kubelet
        self.orders: list[str] = []
        self.secrets = {TOKEN}
        readme = CHART.with_name("README.md").read_text()
        self.values = readme.partition("```yaml\n")[2].partition("```")[0]

    def prepare(self) -> None:
        """Create the application's database, images and secrets."""
        folder = Path("database").absolute()
        (folder / "blobs").mkdir(parents=True)
        (folder / "blobs/coord-values").touch()
        os.environ["SHOP_DATABASE"] = str(folder / "shop.db")
        with closing(shop.connect()) as database, database:
            database.execute("CREATE TABLE effects (kind, value)")
            shop.outbox.create_table(database)
        for path in (folder, *folder.iterdir()):
            os.chown(path, 999, 999)
        source = Path(shop.__file__).read_text()
        for tag in (PREVIOUS, "1.4", "1.5"):
            code = Path(f"shop-{tag}").absolute()
            code.mkdir()
            (code / "shop.py").write_text(source.replace('RELEASE = "1.4"', f'RELEASE = "{tag}"'))
            layers = {"/app": code, "/database": folder}
            self.kubelet.layers[f"registry.example.com/shop:{tag}"] = layers
        prepare_namespace(self.kubelet.plane)
        create = "kubectl create secret generic --from-env-file=/dev/stdin"
        run(create, "shop-settings", text="PYTHONPATH=/app\nSHOP_DATABASE=/database/shop.db")
        receiver = f"COORD_ALERTS_TO=http://{INBOX[0]}:{INBOX[1]}/{TOKEN}"
        run(create, "shop-alerts", text=f"{receiver}\nCOORD_ALERTS_DELAY=5s\nCOORD_ALERTS_EVERY=5s")

    def install_previous(self) -> None:
        """Install the earlier chart and code, with fewer values than the README has."""
        assert self.kubelet.previous is not None
        values = yaml.safe_load(self.values)
        workers = values["workerDefaults"]
        del values["alerts"], workers["autoscaling"]
        values["image"]["tag"] = PREVIOUS
        workers["image"]["tag"] = PREVIOUS
        chart = self.kubelet.previous / "deploy/kubernetes/chart"
        run("helm install coord --values=-", str(chart), text=json.dumps(values))
        wait_for_rollouts()
        self._place_order()
        self._check_orders()

    def upgrade_only_the_chart(self) -> None:
        """Keep the earlier values, which pin the earlier images."""
        run("helm upgrade coord --reuse-values", str(CHART))
        wait_for_rollouts()
        self._place_order()
        self._check_orders()

    def leave_jobs_waiting(self) -> None:
        """The earlier release's relay enqueues orders, which its workers must not start."""
        run_coord("queue pause default")
        for _ in range(3):
            self._place_order()
        until("three jobs", lambda: run_coord("job list default --state ready").count("ship") == 3)

    def apply_the_readme(self) -> None:
        """Install or upgrade, with an order in the outbox."""
        run("helm upgrade --install coord --values=-", str(CHART), text=self.values)
        self._place_order()
        wait_for_rollouts()
        run("helm test coord")
        os.environ["COORD_ENDPOINTS"] = read_url()
        until("the schedules", lambda: "nightly" in run_coord("schedule list"))
        if self.kubelet.previous:
            run_coord("queue resume default")
        self._check_orders()

    def order_at_zero_workers(self) -> None:
        """A committed order starts a worker."""
        self._wait_for_zero()
        self._place_order()
        self._check_orders()

    def build_and_await_approval(self) -> None:
        """The gate waits for both uploads, and the alerts pod reports the approval."""
        run_coord(f"schedule run nightly --due {DAY}")
        shop.upload.enqueue(DAY, "north", 30).result(PATIENCE_S)
        shop.order_index.enqueue().result(PATIENCE_S)
        with shop.order_index.follow(into="index", load=Path.read_text) as index:
            assert index.wait().loaded.split() == sorted(self.orders)
        shop.upload.enqueue(DAY, "south", 12).result(PATIENCE_S)
        until(
            "the alert", lambda: any("waiting for release" in text for text in shop.read("alert"))
        )

    def release_at_zero_workers(self) -> None:
        """The new schedule starts a worker, and the new code finishes the waiting pipeline."""
        self._wait_for_zero()
        assert not shop.read("swept")
        run(
            "helm upgrade coord --reuse-values --set-string=workerDefaults.image.tag=1.5",
            str(CHART),
        )
        until("the periodic job", lambda: shop.read("swept"))
        assert not shop.read("published")
        run_coord(f"schedule signal nightly release --due {DAY}")
        until("the report", lambda: shop.read("published"))

    def scale_under_a_rate_limit(self) -> None:
        """Two pods have 16 slots, so a single ready job is within the tolerance of 10%."""
        run_coord("schedule pause sweep")  # its jobs would add to the demand
        handles = shop.app.enqueue_many(shop.ask_provider.call() for _ in range(24))
        until("a third pod", lambda: len(self.kubelet.living("coord-worker-web")) >= 3)
        shop.record("answer", "yes")
        for handle in handles:
            handle.result(PATIENCE_S)
        self._wait_for_zero()

    def rotate_credentials(self) -> None:
        """Follow the manual while the old and then the new web server enqueue jobs."""
        with ExitStack() as new_server:
            with self._enqueuing():
                new_users = {"app-2": generate_password(), "worker-2": generate_password()}
                run("kubectl patch secret coord-users -p", json.dumps({"stringData": new_users}))
                run("kubectl rollout restart deployment coord-steward")
                wait_for_rollouts()
                run("helm upgrade coord --reuse-values --set=users.generation=2", str(CHART))
                wait_for_rollouts()
                new_server.enter_context(self._enqueuing())
            until(
                "old pods", lambda: not any(pod.deleted.is_set() for pod in self.kubelet.living())
            )
            passwords = read_secret("coord-users")
            self.secrets.update(passwords.values())
            run("kubectl patch secret coord-users -p", '{"data": {"app": null, "worker": null}}')
            (member,) = self.kubelet.living("coord-0")
            login = ["COORD_USER=root", f"COORD_PASSWORD={passwords['root']}"]
            for user in ("app", "worker"):
                subprocess.check_output(member.command([*login, "coord", "user", "remove", user]))
            run("helm upgrade coord --reuse-values", str(CHART))
            assert read_secret("coord-users").keys().isdisjoint(("app", "worker"))
        self._place_order()
        self._check_orders()

    def check_data_and_logs(self) -> None:
        """Every effect happened once, and no pod has logged a secret."""
        assert shop.read("published") == ["42 by 1.5"]
        assert set(shop.read("swept")) == {"1.5"}
        for kind in ("peer", "server", "client"):
            self.secrets.add(read_secret(f"coord-{kind}")["tls.key"].splitlines()[2])
        for log in Path("pods").glob("*/log"):
            assert not any(secret in log.read_text() for secret in self.secrets), log
        try:
            report = run_coord("doctor")
        except subprocess.CalledProcessError as error:
            report = error.output  # a busy machine causes warnings
        click.echo(report)
        assert "not all stored" not in report

    def _wait_for_zero(self) -> None:
        until("zero workers", lambda: not self.kubelet.living("coord-worker"))

    def _place_order(self) -> None:
        order = uuid4().hex
        with closing(shop.connect()) as database, database:
            shop.outbox.add(database, shop.ship.call(order))
        self.orders.append(order)

    def _check_orders(self) -> None:
        until("all orders", lambda: set(shop.read("shipped")) >= set(self.orders))
        assert shop.read("shipped") == sorted(self.orders)

    @contextmanager
    def _enqueuing(self) -> Iterator[None]:
        """Enqueue orders with the current URL during a block, and raise the first error."""
        stopped = threading.Event()

        def enqueue() -> None:
            while not stopped.wait(1):
                order = uuid4().hex
                app.jobs.enqueue("default", Job("ship", {"order": order}))
                self.orders.append(order)

        with App(read_url()) as app, ThreadPoolExecutor(1) as pool:
            load = pool.submit(enqueue)
            try:
                yield
            finally:
                stopped.set()
            load.result()


def _run_steps(drill: ShopDrill) -> None:
    earlier = [drill.install_previous, drill.upgrade_only_the_chart, drill.leave_jobs_waiting]
    steps = [
        drill.prepare,
        *(earlier if drill.kubelet.previous else ()),
        drill.apply_the_readme,
        drill.order_at_zero_workers,
        drill.build_and_await_approval,
        drill.release_at_zero_workers,
        drill.scale_under_a_rate_limit,
        drill.rotate_credentials,
        drill.check_data_and_logs,
    ]
    for step in steps:
        began_s = time.monotonic()
        step()
        took_s = time.monotonic() - began_s
        click.echo(f"{step.__name__}: passed in {took_s:.0f} s; orders so far: {len(drill.orders)}")


@click.command(help=__doc__)
@click.argument("image", type=_FOLDER)
@click.option("--previous", type=_FOLDER, help="A checkout of an earlier release to upgrade from.")
@click.option("--inside", type=_FOLDER, hidden=True)
def main(image: Path, previous: Path | None, inside: Path | None) -> None:
    """Run the drill."""
    if inside is None:
        run_isolated(__spec__.name)
        return
    os.chdir(inside)
    with start_cluster(image, previous) as kubelet, HTTPServer(INBOX, AlertInbox) as inbox:
        for name in [name for name in os.environ if name.startswith("COORD_")]:
            del os.environ[name]  # they belong to the store of the control plane
        threading.Thread(target=inbox.serve_forever, daemon=True).start()
        keda = Keda(kubelet.plane)
        keda.start()
        _run_steps(ShopDrill(kubelet))
        keda.stopped.set()
        keda.join()
        inbox.shutdown()


if __name__ == "__main__":
    main()
