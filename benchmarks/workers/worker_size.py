"""What a child costs with and without --preload, and what waiting async jobs cost (Linux).

python -m benchmarks.workers.worker_size [--waiting 10000]
"""

# ruff: noqa: T201

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.support.coord_cluster import CoordCluster, pause
from benchmarks.support.cpu_time import children, cpu_seconds
from benchmarks.workers import worker_size_app as jobs
from coord.testing.local_cluster import free_base_port

REPLACED = 5
IDLE_S = 10.0


@contextmanager
def worker(*options: str) -> Iterator[int]:
    """Run a worker, and yield its process id once it has run a job."""
    command = [sys.executable, "-m", "coord.cli", "worker", "start", "--log-level", "warning"]
    with subprocess.Popen([*command, "-A", jobs.__name__, *options]) as process:
        try:
            jobs.nothing.enqueue().result(timeout=60)
            yield process.pid
        finally:
            process.terminate()


def leaves(pid: int) -> list[int]:
    """Return the processes below a worker that run its jobs."""
    return [leaf for child in children(pid, "") for leaf in leaves(child)] or [pid]


def own_mib(pid: int) -> float:
    """Return the memory that a process has written to, and shares with no other."""
    text = Path(f"/proc/{pid}/smaps_rollup").read_text()
    return int(text.partition("Private_Dirty:")[2].split()[0]) / 1024


def measure_child(*options: str) -> None:
    """Print the memory of a child, and the time of a job that needs a new one."""
    with worker("-c", "1", "--jobs-per-child-max", "1", *options) as pid:
        began_s = time.monotonic()
        for _ in range(REPLACED):
            jobs.nothing.enqueue().result(timeout=60)
        took_ms = (time.monotonic() - began_s) * 1000 / REPLACED
        pause(2 * took_ms / 1000 + 1)  # until the last one is replaced
        mib = max(map(own_mib, leaves(pid)))
    print(f"a child {list(options)}: {mib:.1f} MiB; a job in a new child: {took_ms:.0f} ms")


def measure_waiting(count: int) -> None:
    """Print what a worker and its children use while so many jobs wait."""
    with worker("-c", str(count + 1), "--processes", "1") as pid:
        handles = jobs.app.enqueue_many(map(jobs.wait.call, range(count)))
        while jobs.count_waiting.enqueue().result(timeout=300) < count:
            pause(1)
        parts = {"worker": [pid], "children": leaves(pid)}
        before_s = {name: cpu_seconds(pids) for name, pids in parts.items()}
        pause(IDLE_S)
        for name, pids in parts.items():
            share, mib = (cpu_seconds(pids) - before_s[name]) / IDLE_S, sum(map(own_mib, pids))
            print(f"{count} waiting, {name}: {share:.1%} of a core, {mib:.0f} MiB")
        jobs.release.enqueue()
        for each in jobs.app.results(handles, timeout=300):
            each.result()


def main() -> None:
    """Measure both on a cluster of one member."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--waiting", type=int, default=10_000)
    count = parser.parse_args().waiting
    with tempfile.TemporaryDirectory() as folder:
        cluster = CoordCluster(Path(folder), free_base_port(1), members=1)
        cluster.start()
        os.environ["COORD_ENDPOINTS"] = cluster.endpoints
        try:
            measure_child()
            measure_child("--preload")
            measure_waiting(count)
        finally:
            jobs.app.close()
            cluster.stop()


if __name__ == "__main__":
    main()
