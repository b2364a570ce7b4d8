"""CPU time and server memory with large results: coord, and Celery on a Redis that syncs (Linux).

    python -m benchmarks.jobs.large_results [--size-kb 100] [--stored-mb 2000] [--bulk]

Each system has one server, and one worker with two processes. Both keep running, and take turns.
The producer enqueues jobs one at a time, and then fetches and checks each result, one at a time.
With --bulk, it uses each system's calls for many jobs: `enqueue_many`, and Celery's `group`.
CPU time includes all background work since the warm-up, such as snapshots and rewrites of logs.
"""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import click
import psutil

from benchmarks.jobs.job_systems.redis_broker import RedisBroker
from benchmarks.support.coord_cluster import CoordCluster

APP = "benchmarks.jobs.large_results_app"
TURNS = 10
WINDOW_JOBS = 100  # enqueued before their results are fetched


def produce(*, is_bulk: bool) -> None:
    """Run jobs as each line of the standard input says, and answer with an empty line."""
    from benchmarks.jobs import large_results_app as jobs

    run = jobs.run_in_bulk if is_bulk else jobs.run_singly
    for line in sys.stdin:
        first, end, size_bytes = map(int, line.split())
        for start in range(first, end, WINDOW_JOBS):
            numbers = range(start, min(end, start + WINDOW_JOBS))
            for number, result in zip(numbers, run(numbers, size_bytes), strict=True):
                if result != jobs.page(number, size_bytes):
                    raise RuntimeError(f"job {number} has a wrong result")
        click.echo()


@contextmanager
def python_process(arguments: list[str], env: dict[str, str]) -> Iterator[subprocess.Popen[str]]:
    """Run Python until the end of a block."""
    with subprocess.Popen(
        [sys.executable, *arguments],
        env=os.environ | env,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.terminate()


class System:
    """A producer and a worker for a running server."""

    def __init__(
        self, stack: ExitStack, server: int, worker: str, env: dict[str, str], *, is_bulk: bool
    ) -> None:
        program = f"from benchmarks.jobs.large_results import produce; produce({is_bulk=})"
        self._producer = stack.enter_context(python_process(["-c", program], env))
        worker_pid = stack.enter_context(python_process(worker.split(), env)).pid
        self.server = psutil.Process(server)
        self._parts = [psutil.Process(self._producer.pid), self.server, psutil.Process(worker_pid)]

    def run(self, first: int, count: int, size_bytes: int) -> None:
        """Run some jobs, and check their results."""
        assert self._producer.stdout is not None
        click.echo(f"{first} {first + count} {size_bytes}", file=self._producer.stdin)
        if not self._producer.stdout.readline():
            raise RuntimeError("the producer has failed")

    def cpu_s(self) -> list[float]:
        """Return the CPU time of the producer, the server and the worker, with their children."""
        return [family_cpu_s(part) for part in self._parts]


def family_cpu_s(parent: psutil.Process) -> float:
    """Return the CPU time of a process and its descendants, including those that have exited."""
    total_s = 0.0
    for process in (*parent.children(recursive=True), parent):
        with suppress(psutil.NoSuchProcess):  # then its parent has its time
            total_s += sum(process.cpu_times()[:4])
    return total_s


def start_systems(
    stack: ExitStack, base_port: int, memory_mib: int, *, is_bulk: bool
) -> dict[str, System]:
    """Start both systems with empty servers."""
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="coord-bench-")))
    cluster = CoordCluster(folder, base_port, 1, ("--memory-bytes", str(memory_mib << 20)))
    stack.callback(cluster.stop)
    cluster.start()
    redis_port = base_port + 5
    redis = RedisBroker(is_durable=True, port=redis_port)
    stack.callback(redis.stop)
    redis.start(folder)
    coord_worker = f"-m coord.cli worker start -A {APP}:app -c 2 --log-level error"
    celery_worker = f"-m celery -q -A {APP}:celery worker -c 2 -l ERROR"
    celery_worker += " --without-gossip --without-mingle --without-heartbeat"
    coord_env = {"COORD_ENDPOINTS": cluster.endpoints}
    celery_env = {"COORD_BENCH_CELERY_URL": f"redis://127.0.0.1:{redis_port}/0"}
    return {
        "coord": System(stack, cluster.nodes[0]["pid"], coord_worker, coord_env, is_bulk=is_bulk),
        "celery": System(stack, redis.pid, celery_worker, celery_env, is_bulk=is_bulk),
    }


def compare(systems: dict[str, System], size_kb: int, stored_mb: int) -> None:
    """Fill both servers in turns, and print a row for each."""
    count = max(1, stored_mb * 1000 // size_kb // TURNS)
    for system in systems.values():
        system.run(0, 10, size_kb * 1000)
    before_s = {name: system.cpu_s() for name, system in systems.items()}
    for turn in range(TURNS):
        for system in systems.values():
            system.run(turn * count, count, size_kb * 1000)
    for name, system in systems.items():
        pairs = zip(system.cpu_s(), before_s[name], strict=True)
        parts_ms = [1000 * (after - before) / (count * TURNS) for after, before in pairs]
        times = "".join(f"{part_ms:10.2f}" for part_ms in (*parts_ms, sum(parts_ms)))
        written = system.server.io_counters().write_bytes / (count * TURNS * size_kb * 1000)
        memory_mib = system.server.memory_info().rss >> 20
        click.echo(f"{size_kb:6}{name:>8}{times}{memory_mib:12}{written:14.1f}")


@click.command()
@click.option(
    "--size-kb", "sizes_kb", type=click.IntRange(1, 1000), multiple=True, default=(20, 100, 500)
)
@click.option("--stored-mb", type=click.IntRange(1), default=300, help="Total size of the results.")
@click.option("--memory-mib", type=int, default=512, help="Memory limit of coord's member.")
@click.option("--bulk", is_flag=True, help="Enqueue and fetch 100 jobs in one call.")
@click.option("--only", type=click.Choice(["coord", "celery"]), help="Measure only this system.")
@click.option("--base-port", type=int, default=27300)
def main(
    sizes_kb: tuple[int, ...],
    stored_mb: int,
    memory_mib: int,
    base_port: int,
    bulk: bool,
    only: str | None,
) -> None:
    """Print the CPU time per job in ms, the server's memory, and its disk writes per byte."""
    click.echo("    KB  system  producer    server    worker     total  server MiB  written/byte")
    for size_kb in sizes_kb:
        with ExitStack() as stack:
            systems = start_systems(stack, base_port, memory_mib, is_bulk=bulk)
            compare({only: systems[only]} if only else systems, size_kb, stored_mb)


if __name__ == "__main__":
    main()
