"""What many builds cost while nothing happens: one member, and one server process (Linux).

    python -m benchmarks.recipes.idle_builds [--builds 1000] [--followed 1000] [--seconds 30]

This process is the server. A worker publishes one version for each customer, and stays running.
"One read of all" is what `coord doctor`, the metrics and the console read about builds.
"""

import os
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import click

from benchmarks.support.coord_cluster import CoordCluster, pause
from benchmarks.support.cpu_time import cpu_seconds, family, resident_bytes
from coord.workers import App, Context
from coord.workers.builds.reports import read_builds

READS = 5
app = App()


@app.build(blobs=os.getenv("BLOBS", "unused"))
def index(ctx: Context, folder: Path, customer: str) -> Path:
    """Write a small file."""
    (folder / "index").write_text(customer)
    return folder / "index"


@contextmanager
def running_worker(blobs: Path) -> Iterator[int]:
    """Run a worker for this module, and yield its process ID."""
    command = [sys.executable, "-m", "coord.cli", "worker", "start", "-c", "1"]
    command += ["-A", "benchmarks.recipes.idle_builds"]
    with (
        (blobs / "worker.log").open("w") as log,
        subprocess.Popen(command, env=os.environ | {"BLOBS": str(blobs)}, stderr=log) as worker,
    ):
        try:
            yield worker.pid
        finally:
            worker.terminate()


@contextmanager
def measured(title: str, pids: dict[str, int], per: float) -> Iterator[None]:
    """Print the CPU time of the block divided by `per`, and the memory after it."""
    families = {name: (pid,) if name == "server" else family(pid) for name, pid in pids.items()}
    before_s = {name: cpu_seconds(members) for name, members in families.items()}
    yield
    columns = (
        f"{name} {1000 * (cpu_seconds(members) - before_s[name]) / per:6.1f} ms"
        f" {resident_bytes(pids[name]) / 2**20:4.0f} MiB"
        for name, members in families.items()
    )
    click.echo(f"{title:30} {'   '.join(columns)}")


@click.command()
@click.option("--builds", default=1000)
@click.option("--followed", default=1000)
@click.option("--seconds", default=30)
@click.option("--base-port", default=24_600)
def main(builds: int, followed: int, seconds: int, base_port: int) -> None:
    """Measure an empty cluster, then idle builds, and then idle builds that a server follows."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))  # each view locks a file
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "coord-values").touch()
        cluster = CoordCluster(folder, base_port, members=1)
        cluster.start()
        stack.callback(cluster.stop)
        os.environ["COORD_ENDPOINTS"] = cluster.endpoints
        stack.enter_context(app)
        worker_pid = stack.enter_context(running_worker(folder))
        pids = {"member": cluster.leader()["pid"], "worker": worker_pid, "server": os.getpid()}

        def measure_idle(title: str) -> None:
            pause(3)
            with measured(f"{title}, per s", pids, seconds):
                time.sleep(seconds)

        index.enqueue("0").result()
        measure_idle("1 build")
        for handle in app.enqueue_many([index.call(str(number)) for number in range(1, builds)]):
            handle.result()
        measure_idle(f"{builds} builds")
        jobs = app.wait(app.store())
        with measured("one read of all", pids, READS):
            for _ in range(READS):
                assert len(app.wait(read_builds(jobs)).reports) == builds
        views = [
            stack.enter_context(
                index.follow(str(number), into=folder / "into", load=Path.read_text)
            )
            for number in range(followed)
        ]
        assert [view.wait().loaded for view in views] == [*map(str, range(followed))]
        measure_idle(f"{followed} followed")


if __name__ == "__main__":
    main()
