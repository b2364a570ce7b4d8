"""The cost of counting spawned jobs, in three shapes of families (Linux).

    python -m benchmarks.jobs.families [--pairs 10000] [--spawns 100000] [--chain 10000]

One member and one worker with two children run each shape to its end: many jobs that each spawn
one, one job that spawns many, and a chain in which each job spawns the next.
"""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import click
import psutil

from benchmarks.jobs import families_app as jobs
from benchmarks.jobs.large_results import family_cpu_s
from coord.testing.local_cluster import started_cluster
from coord.workers import State

TIMEOUT_S = 1_800
POLL_S = 0.5
INDEX = b"coord/group/@spawned/"


def measure(folder: Path, shape: str, count: int) -> None:
    """Run one shape, and print a row."""
    command = f"-m coord.cli worker start -A {jobs.__name__}:app -c 2 --log-level error"
    with started_cluster(folder, nodes=1) as cluster:
        os.environ["COORD_ENDPOINTS"] = cluster.endpoints
        with subprocess.Popen([sys.executable, *command.split()]) as worker:
            try:
                jobs.leaf.enqueue(0).result(timeout=TIMEOUT_S)
                member = psutil.Process(cluster.pid(cluster.leader))
                processes = psutil.Process(worker.pid), member
                before_s = [*map(family_cpu_s, processes)]
                keys_max = run_shape(shape, count)
                worker_s, member_s = (
                    family_cpu_s(process) - start_s
                    for process, start_s in zip(processes, before_s, strict=True)
                )
                outcomes = jobs.app.jobs.list("default", State.DONE, limit=1_000).jobs
                size = max(len(status.kv.value) for status in outcomes)
                click.echo(
                    f"{shape:>7}{count:9}{worker_s:10.1f}{member_s:10.1f}{keys_max:12}{size:15}"
                )
            finally:
                jobs.app.close()
                worker.kill()


def run_shape(shape: str, count: int) -> int:
    """Wait until all leaves are done, and return the most keys that the indexes have had."""
    if shape == "pairs":
        jobs.app.enqueue_many(jobs.spawn.call(1) for _ in range(count))
    else:
        (jobs.spawn if shape == "spawns" else jobs.link).enqueue(count)
    leaves = 1 if shape == "chain" else count
    store = jobs.app.wait(jobs.app.store())
    keys_max = 0
    deadline_s = time.monotonic() + TIMEOUT_S
    while jobs.app.jobs.counts("leaves")[State.DONE] <= leaves:
        if time.monotonic() > deadline_s:
            raise TimeoutError(shape)
        reply = jobs.app.wait(store.client.get(INDEX, prefix=True, count_only=True))
        keys_max = max(keys_max, reply.count)
        time.sleep(POLL_S)
    return keys_max


@click.command()
@click.option("--pairs", default=10_000, help="Jobs that each spawn one; 0 to skip.")
@click.option("--spawns", default=100_000, help="Jobs that one job spawns; 0 to skip.")
@click.option("--chain", default=10_000, help="Links of the chain; 0 to skip.")
def main(**counts: int) -> None:
    """Print CPU seconds, the most index keys at one time, and the size of the largest outcome."""
    click.echo("  shape     jobs  worker s  member s  index keys  outcome bytes")
    for shape, count in counts.items():
        if count:
            with tempfile.TemporaryDirectory(prefix="coord-bench-") as folder:
                measure(Path(folder), shape, count)


if __name__ == "__main__":
    main()
