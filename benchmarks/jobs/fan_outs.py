"""The cost of spawning many jobs, compared with `enqueue_many`; and a campaign under kills (Linux).

    python -m benchmarks.jobs.fan_outs [--jobs 20000 --jobs 200000] [--drill]

One member and one worker with two children fill a paused queue. Each job has a random token of 64
characters. Meanwhile a job in another queue is enqueued and awaited four times a second.

With --drill, a schedule sends to all recipients through three members. The parent's process, the
worker and the leader are killed, and the run is stopped and continued.
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import click
import psutil

from benchmarks.jobs import fan_outs_app as jobs
from benchmarks.jobs.large_results import family_cpu_s
from coord.testing.local_cluster import started_cluster, wait_for
from coord.workers import RunProgress

TIMEOUT_S = 1_800
PING_S = 0.25
SCHEDULE = "campaign"


@contextmanager
def running_worker(folder: Path, endpoints: str, label: str) -> Iterator[psutil.Process]:
    """Run a worker during a block, and then kill it."""
    env = {"COORD_ENDPOINTS": endpoints, "COORD_BENCH_FOLDER": str(folder)}
    command = f"-m coord.cli worker start -A {jobs.__name__}:app -c 2 --log-level error"
    arguments = [sys.executable, *command.split()]
    with subprocess.Popen(
        arguments, env=os.environ | env | {"COORD_BENCH_WORKER": label}
    ) as worker:
        try:
            yield psutil.Process(worker.pid)
        finally:
            worker.kill()


def peak_mib(process: psutil.Process) -> int:
    """Return the most memory that a process has had."""
    status = Path(f"/proc/{process.pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) >> 10


def measure(folder: Path, count: int, way: str) -> None:
    """Fill a queue in one way, and print a row."""
    with (
        started_cluster(folder, nodes=1) as cluster,
        running_worker(folder, cluster.endpoints, "only") as worker,
    ):
        os.environ["COORD_ENDPOINTS"] = cluster.endpoints
        member = psutil.Process(cluster.pid(cluster.leader))
        jobs.app.jobs.pause("mail")
        jobs.ping.enqueue().result(timeout=TIMEOUT_S)
        before_s = family_cpu_s(worker), family_cpu_s(member)
        began_s = time.monotonic()
        parent = getattr(jobs, way).enqueue(count)
        waits_s = []
        while sum(jobs.app.jobs.counts("mail").values()) < count:
            sent_s = time.monotonic()
            jobs.ping.enqueue().result(timeout=TIMEOUT_S)
            waits_s.append(time.monotonic() - sent_s)
            time.sleep(PING_S)
        parent.result(timeout=TIMEOUT_S)
        took_s = time.monotonic() - began_s
        worker_s, member_s = family_cpu_s(worker) - before_s[0], family_cpu_s(member) - before_s[1]
        child_mib = max(map(peak_mib, worker.children(recursive=True)))
        waits_s.sort()
        click.echo(
            f"{count:8}{way:>13}{took_s:8.1f}{worker_s:10.1f}{member_s:10.1f}{child_mib:11}"
            f"{peak_mib(worker):12}{peak_mib(member):12}"
            f"{1000 * waits_s[len(waits_s) // 2]:9.0f}{1000 * waits_s[-1]:8.0f}"
        )
        jobs.app.close()


def read_lines(path: Path) -> list[list[str]]:
    """Return the words of each line that the jobs have written."""
    return [line.split() for line in path.read_text().splitlines()] if path.exists() else []


def wait_for_progress(holds: Callable[[RunProgress], bool]) -> RunProgress:
    """Return the progress of the campaign once it satisfies a condition."""
    deadline_s = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline_s:
        progress = jobs.app.schedules.runs(SCHEDULE)[-1].progress
        if progress is not None and holds(progress):
            return progress
        time.sleep(0.1)
    raise TimeoutError(str(progress))


def drill(folder: Path, count: int) -> None:
    """Run a campaign with kills, a stop and a continuation; raise an error if it goes wrong."""
    halfway = folder / "halfway"
    with started_cluster(folder, nodes=3) as cluster:
        os.environ["COORD_ENDPOINTS"] = cluster.endpoints
        jobs.app.schedule(SCHEDULE, "0 0 29 2 *", jobs.spawn.call(count))
        with running_worker(folder, cluster.endpoints, "first"):
            jobs.app.schedules.run(SCHEDULE)
            wait_for(lambda: len(read_lines(halfway)) > 0, TIMEOUT_S, cluster.log)
            os.kill(int(read_lines(halfway)[0][0]), signal.SIGKILL)
            wait_for(lambda: len(read_lines(halfway)) > 1, TIMEOUT_S, cluster.log)
        click.echo("killed the parent's process, and then its worker, while it was spawning")
        with running_worker(folder, cluster.endpoints, "killed"):
            progress = wait_for_progress(lambda now: now.done > count // 10)
        click.echo(f"killed the worker, which was the steward, at {progress}")
        with running_worker(folder, cluster.endpoints, "last"):
            progress = wait_for_progress(lambda now: now.done > count // 4)
            psutil.Process(cluster.pid(cluster.leader)).kill()
            click.echo(f"killed the leader at {progress}")
            wait_for_progress(lambda now: now.done > count // 2)
            stopped_s = time.time()
            jobs.app.schedules.pause(SCHEDULE, stop_runs=True, warn=click.echo)
            took_s = time.time() - stopped_s
            progress = wait_for_progress(lambda now: not now.waiting)
            before = read_lines(folder / "sent")
            late_s = max(float(line[3]) for line in before) - stopped_s
            click.echo(f"the stop took {took_s:.1f} s; last start after {late_s:.2f} s; {progress}")
            if progress.stopped:
                jobs.app.schedules.continue_run(SCHEDULE)
            progress = wait_for_progress(lambda now: not (now.waiting or now.stopped))
            if progress.interrupted:
                click.echo(f"repeating the interrupted jobs at {progress}")
                jobs.app.schedules.continue_run(SCHEDULE, interrupted=True)
            click.echo(wait_for_progress(lambda now: now.done == count))
        jobs.app.close()
    check_starts(read_lines(folder / "sent"), count, interrupted=progress.interrupted)


def check_starts(lines: list[list[str]], count: int, interrupted: int) -> None:
    """Check that each recipient has one job, which ran again only if its end was not recorded."""
    starts = defaultdict[int, list[tuple[str, str]]](list)
    for to, job_id, worker, _ in lines:
        starts[int(to)].append((job_id, worker))
    if sorted(starts) != [*range(count)]:
        raise RuntimeError(f"{len(starts)} of {count} recipients were reached")
    if any(len({job_id for job_id, _ in own}) > 1 for own in starts.values()):
        raise RuntimeError("a recipient has two jobs")
    repeats = [worker for own in starts.values() for _, worker in own[:-1]]
    if repeats.count("last") > interrupted:
        raise RuntimeError(f"{repeats.count('last')} finished jobs ran again")
    click.echo(f"each recipient has one job; {len(repeats)} unfinished jobs ran again")


@click.command()
@click.option("--jobs", "counts", type=click.IntRange(1), multiple=True, default=(20_000, 200_000))
@click.option("--drill", "is_drill", is_flag=True, help="Run a campaign under kills instead.")
def main(counts: tuple[int, ...], is_drill: bool) -> None:
    """Print times in seconds, peak memory, and the median and longest wait of another queue."""
    if not is_drill:
        click.echo(
            "    jobs          way  wall s  worker s  member s  child MiB  worker MiB  member MiB"
            "  ping ms  max ms"
        )
    for count in counts:
        for way in ("drill",) if is_drill else ("spawn", "enqueue_many"):
            with tempfile.TemporaryDirectory(prefix="coord-bench-") as folder:
                if is_drill:
                    drill(Path(folder), count)
                else:
                    measure(Path(folder), count, way)


if __name__ == "__main__":
    main()
