"""Runs varied jobs on a real member, for benchmarks that need its job records."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path

import coord
from benchmarks.support.coord_cluster import CoordCluster, pause
from benchmarks.support.varied_app import app, calls
from coord.workers.jobs.keys import Places

DONE = Places().queue("default").done
PATIENCE_S = 900.0


@contextmanager
def worker(
    folder: Path, endpoints: str, module: str = "benchmarks.support.varied_app"
) -> Iterator[None]:
    """Run a worker for the length of a block; the module's `app` then uses the same cluster."""
    os.environ["COORD_ENDPOINTS"] = endpoints
    start = (sys.executable, "-m", "coord.cli", "worker", "start")
    with (folder / "worker.log").open("ab") as log:
        process = subprocess.Popen(
            [*start, "-A", f"{module}:app", "-c", "2"], stdout=log, stderr=log
        )
    try:
        yield
    finally:
        import_module(module).app.close()
        process.terminate()
        process.wait()


def await_ended(client: coord.Client, count: int) -> None:
    """Wait until so many jobs have ended in all."""
    until_s = time.monotonic() + PATIENCE_S
    while client.get(DONE, prefix=True, count_only=True).count < count:
        assert time.monotonic() < until_s, "the jobs do not end"
        pause(0.5)


def run_jobs(folder: Path, base_port: int, count: int) -> Path:
    """Enqueue jobs in bulk, and let them end; return the folder of the stopped member.

    All of that is in its log.
    """
    no_snapshots = ("--snapshot-log-bytes", str(2**40), "--snapshot-replay-ms", "0")
    cluster = CoordCluster(folder, base_port, 1, no_snapshots)
    cluster.start()
    try:
        with worker(folder, cluster.endpoints), coord.connect(timeout=60) as client:
            app.enqueue_many(calls(count))
            await_ended(client, count)
    finally:
        cluster.stop()
    return folder / "coord" / "n1"
