"""Kubernetes keeps its state in coord while leaders are killed and all members are restarted.

The run fails if an acknowledged object is lost, a watch ends or misses or repeats a change, the
controllers do not finish their work, or a process of Kubernetes ends.
"""

import contextlib
import itertools
import json
import shutil
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import click

import coord
from benchmarks.kubernetes.control_plane import MEMBERS, PATIENCE_S, PROGRAMS, ControlPlane
from benchmarks.support.coord_cluster import pause

WATCHES, WRITERS, DEPLOYMENTS, KILLS = 10, 16, 10, 3
KILL_EVERY_S = 20
MAPS = "/api/v1/namespaces/default/configmaps"
APPS = "/apis/apps/v1/namespaces/default/deployments"
LAST = "map-last"


class Run:
    """The steps of the run, and what they have seen."""

    def __init__(self, plane: ControlPlane, store: coord.Client) -> None:
        self._plane = plane
        self._store = store
        self._numbers = itertools.count()
        self._acknowledged: list[str] = []

    def create(self, name: str = "") -> None:
        """Create a config map of 1 KB."""
        name = name or f"map-{next(self._numbers)}"
        metadata = {"name": name, "labels": {"test": "yes"}}
        self._plane.ask("POST", MAPS, {"metadata": metadata, "data": {"text": "x" * 1000}})
        self._acknowledged.append(name)

    def watch(self, version: str) -> list[str]:
        """Return the config maps that one watch is told of, until the last one or its end."""
        seen = []
        path = f"{MAPS}?watch=true&labelSelector=test&resourceVersion={version}"
        with self._plane.request("GET", path) as response:
            for line in response:
                seen.append(json.loads(line)["object"]["metadata"].get("name", line.decode()))
                if seen[-1] == LAST:
                    break
        return seen

    def deploy(self, replicas: int) -> None:
        """Create deployments, and wait until the controllers have made their pods."""
        for number in range(DEPLOYMENTS):
            labels = {"app": f"app-{number}"}
            pod = {"containers": [{"name": "app", "image": "none"}]}
            template = {"metadata": {"labels": labels}, "spec": pod}
            spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
            self._plane.ask("POST", APPS, {"metadata": {"name": labels["app"]}, "spec": spec})
        self.await_pods(DEPLOYMENTS * replicas)

    def await_pods(self, count: int) -> None:
        """Wait until the store has so many pods."""
        self.until(
            f"{count} pods",
            lambda: self._store.get("/registry/pods/", prefix=True, count_only=True).count == count,
        )

    def await_writes(self) -> None:
        """Wait until some more writes were acknowledged."""
        count = len(self._acknowledged) + 20
        self.until("writes", lambda: len(self._acknowledged) >= count)

    def until(self, what: str, holds: Callable[[], bool], patience_s: float = PATIENCE_S) -> None:
        """Wait until something holds."""
        end_s = time.monotonic() + patience_s
        while not holds():
            self._plane.check_running()
            if time.monotonic() > end_s:
                raise click.ClickException(f"waited {patience_s:.0f} s for {what}")
            pause(0.2)

    def list_ms(self) -> float:
        """Time a list of unchanged objects, for which the API server asks a watch for progress."""
        self.create()
        began_s = time.monotonic()
        self._plane.ask("GET", "/api/v1/namespaces")
        return (time.monotonic() - began_s) * 1000

    @contextlib.contextmanager
    def writing(self, what: str) -> Iterator[None]:
        """Write all the time during a `with` block, and print how that went."""
        ending = threading.Event()
        done_s, errors = [time.monotonic()], []

        def write() -> None:
            while not ending.wait(0.05):
                try:
                    self.create()
                except RuntimeError as error:  # it was at a gateway that was killed
                    errors.append(error)
                else:
                    done_s.append(time.monotonic())

        with ThreadPoolExecutor(1) as thread:
            writer = thread.submit(write)
            try:
                yield
                self.await_writes()
            finally:
                ending.set()
            writer.result()
        gap_s = max(later - earlier for earlier, later in itertools.pairwise(done_s))
        counts = f"{len(done_s) - 1:,} writes, {len(errors)} errors"
        click.echo(f"{what}: {counts}, longest pause {gap_s:.1f} s")

    def check(self, watched: list[list[str]]) -> None:
        """Compare what was acknowledged and watched with the store itself, past all caches."""
        self._plane.check_running()
        found = self._store.get("/registry/configmaps/default/map-", prefix=True, keys_only=True)
        in_order = sorted(found.kvs, key=lambda kv: kv.create_revision)
        stored = [kv.key.decode().rpartition("/")[2] for kv in in_order]
        lost = len(set(self._acknowledged) - set(stored))
        whole = watched.count(stored)
        click.echo(f"{len(self._acknowledged):,} objects acknowledged, {lost} lost")
        click.echo(f"{whole} of {len(watched)} watches saw each object once and in order")
        if lost or whole < len(watched):
            raise click.ClickException("something was lost")


@contextlib.contextmanager
def _timed(what: str) -> Iterator[None]:
    began_s = time.monotonic()
    yield
    click.echo(f"{what}: {time.monotonic() - began_s:.1f} s")


def _exercise(
    plane: ControlPlane, store: coord.Client, objects: int, compaction_s: int, kills: int
) -> None:
    run = Run(plane, store)
    version = plane.ask("GET", MAPS)["metadata"]["resourceVersion"]
    readers = ThreadPoolExecutor(WATCHES)  # after a failure, they end with the API server
    watches = [readers.submit(run.watch, version) for _ in range(WATCHES)]
    with _timed(f"{objects:,} config maps"), ThreadPoolExecutor(WRITERS) as writers:
        list(writers.map(run.create, [""] * objects))
    replicas = objects // 3 // DEPLOYMENTS
    with _timed(f"{DEPLOYMENTS * replicas:,} pods created by the controllers"):
        run.deploy(replicas)
    list_ms = statistics.median(run.list_ms() for _ in range(21))
    click.echo(f"a consistent list, median: {list_ms:.0f} ms")
    with run.writing(f"{kills} leaders killed"):
        for _ in range(kills):
            next_s = time.monotonic() + KILL_EVERY_S
            with plane.without(plane.fleet.leader(), is_killed=True):
                run.await_writes()
            pause(max(0.0, next_s - time.monotonic()))
    # Watches must resume after a compaction too. The first one comes after two intervals.
    with run.writing("until the API server has compacted"):
        before = max(store.status().compact_revision, 1)
        patience_s = 2 * compaction_s + PATIENCE_S
        run.until("a compaction", lambda: store.status().compact_revision > before, patience_s)
    with run.writing("rolling restart"):
        for name in MEMBERS:
            with plane.without(name, is_killed=False):
                run.await_writes()
    with _timed("pods removed by the garbage collector"):
        plane.ask("DELETE", APPS)
        run.await_pods(0)
    run.create(LAST)
    run.check([watch.result() for watch in watches])


@click.command()
@click.option("--objects", type=click.IntRange(30), default=3000, help="Config maps to begin with.")
@click.option("--compaction-s", type=click.IntRange(10), default=120, help="The API server's.")
@click.option("--kills", type=click.IntRange(1), default=KILLS, help="Of the leader, every 20 s.")
def main(objects: int, compaction_s: int, kills: int) -> None:
    """Run kube-apiserver and kube-controller-manager on coord."""
    if lacking := [name for name in PROGRAMS if not shutil.which(name)]:
        raise click.ClickException(
            f"{' and '.join(lacking)} must be in PATH, for example by\n"
            "    micromamba create -y -p ~/kubernetes -c conda-forge kubernetes-server\n"
            "    export PATH=$PATH:~/kubernetes/bin"
        )
    folder = tempfile.mkdtemp(prefix="coord-kubernetes-")
    click.echo(f"logs, kept if the run fails: {folder}")
    with contextlib.chdir(folder), contextlib.closing(ControlPlane()) as plane:
        plane.start_store()
        with _timed("API server ready"):
            plane.start_kubernetes(compaction_s)
        click.echo(f"Kubernetes {plane.ask('GET', '/version')['gitVersion']}")
        with coord.connect() as store:
            _exercise(plane, store, objects, compaction_s, kills)
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
