"""How fair limits are, and what limits and taken unique keys cost.

It needs nothing that is newer than 0.4.0, so that releases can be compared.
"""

import math
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import click
import msgspec

from benchmarks.jobs.job_cpu import exact_cpu_s
from benchmarks.support.coord_cluster import PATIENCE_S, CoordCluster, pause
from benchmarks.support.cpu_time import cpu_seconds, family, resident_bytes
from coord.workers import App, Job, Limit, State, WhenTaken
from coord.workers.jobs.calls.new_job import NewJob

TENANTS, EACH, IN_ALL = 50, 2, 20
JOB_S = 0.5
QUIET_JOBS = 10  # per tenant
SAMPLE_S = 0.01
UNIQUE_COUNTS = (1_000, 10_000, 100_000)
SINGLES_PER_S = 20
MANY_TENANTS = 500
IDLE_S = 1.0
AFTERMATH_S = 1.1  # what the steward stores after the last job belongs to its turn
RATIO_CASES = {
    "no limit": ("", Limit()),
    "a wide limit": ("wide", Limit(1000)),
    "2 for each tenant": ("tenant.{}", Limit(EACH)),
    "a wide rate": ("fast", Limit(rate=100_000)),
    "a rate of 100": ("hundred", Limit(rate=100)),
    "a rate for each tenant": ("paced.{}", Limit(rate=1_000)),
}
if hasattr(Limit, "cost"):
    RATIO_CASES |= {
        "a cost": ("memory", Limit(1_000_000, cost="number")),
        "a cost and a rate for each tenant": ("tokens.{}", Limit(rate=100_000, cost="number")),
    }
BULK_CASES = ("no limit", "a wide limit", "2 for each tenant", "a rate for each tenant")

Run = tuple[int, float, float, float]
"""The tenant of a job, and when it was enqueued, began and ended; infinite if it never did."""


@contextmanager
def one_node(port: int, *options: str) -> Iterator[tuple[CoordCluster, App]]:
    """Run an empty cluster within a block."""
    with tempfile.TemporaryDirectory(prefix="coord-bench-") as folder:
        cluster = CoordCluster(Path(folder), port, 1, options)
        cluster.start()
        try:
            with App(cluster.endpoints) as app:
                yield cluster, app
        finally:
            cluster.stop()


@contextmanager
def one_worker(cluster: CoordCluster, app: App, slots: int) -> Iterator[int]:
    """Run a worker within a block, which begins when a job has ended; yield its process id."""
    command = [sys.executable, "-m", "coord.cli", "worker", "start", "-c", str(slots)]
    command += ["-A", "benchmarks.jobs.limits_app:app", "--endpoints", cluster.endpoints]
    with (
        tempfile.TemporaryFile() as log,
        subprocess.Popen(command, stdout=log, stderr=log) as worker,
    ):
        try:
            if not until_done(app, 1, PATIENCE_S):
                log.seek(0)
                raise click.ClickException(f"no job has ended:\n{log.read().decode()[-2000:]}")
            yield worker.pid
        finally:
            worker.terminate()


def until_done(app: App, count: int, timeout_s: float, pause_s: float = 0.2) -> int:
    """Return the number of ended jobs, as soon as it is `count` or the time is up."""
    end_s = time.monotonic() + timeout_s
    while (done := app.jobs.counts("default")[State.DONE]) < count and time.monotonic() < end_s:
        pause(pause_s)
    return done


def enqueue_fetches(app: App, tenants: list[int]) -> dict[str, tuple[int, float]]:
    """Enqueue a job for each tenant in the list; return its tenant and time, by id."""
    now_s = time.time()
    jobs = (
        Job("fetch", {"tenant": each, "seconds": JOB_S}, limits=("all", f"tenant.{each}"))
        for each in tenants
    )
    ids = app.jobs.enqueue_many([NewJob("default", job) for job in jobs])
    return {job_id: (tenant, now_s) for job_id, tenant in zip(ids, tenants, strict=True)}


def idle_slots(runs: list[Run], at_s: float) -> int:
    """Return how many more jobs could have been running at a time; tenant 0 always has some."""
    wanted = Counter(tenant for tenant, came_s, _, end_s in runs if came_s <= at_s < end_s)
    wanted[0] = EACH
    possible = min(IN_ALL, sum(min(EACH, count) for count in wanted.values()))
    return possible - sum(began_s <= at_s < end_s for _, _, began_s, end_s in runs)


def report(name: str, runs: list[Run], from_s: float, to_s: float) -> None:
    """Print idle slots and waits for the time in which the other tenants had jobs."""
    others = [run for run in runs if run[0]]
    to_s = min(to_s, max(began_s for _, _, began_s, _ in others))
    samples = range(max(1, int((to_s - from_s) / SAMPLE_S)))
    idle = statistics.mean(idle_slots(runs, from_s + n * SAMPLE_S) for n in samples)
    waits = sorted((began_s - came_s, tenant) for tenant, came_s, began_s, _ in others)
    firsts = {tenant: wait_s for wait_s, tenant in reversed(waits)}
    click.echo(
        f"{name}: {idle:.1f} of {IN_ALL} slots idle; the others waited "
        f"{waits[len(waits) // 2][0]:.3f} s (median), {waits[-1][0]:.3f} s (longest), "
        f"{max(firsts.values()):.3f} s (longest for a tenant's first job); "
        f"{sum(math.isinf(wait_s) for wait_s, _ in waits)} of {len(waits)} never began"
    )


@click.group()
@click.option("--base-port", default=27300, show_default=True)
@click.pass_context
def main(context: click.Context, base_port: int) -> None:
    """Measure limits and unique keys, with one node and one worker."""
    context.obj = base_port


@main.command()
@click.option("--jobs", default=100_000, show_default=True, help="Jobs of the noisy tenant.")
@click.option("--seconds", default=30.0, show_default=True, help="Duration of each case.")
@click.pass_obj
def tenants(port: int, jobs: int, seconds: float) -> None:
    """50 tenants, one of them noisy, with 2 slots each and 20 in all."""
    others = list(range(1, TENANTS))
    cases = {
        "one by one": [[tenant] for tenant in others * QUIET_JOBS],
        "all at once": [sorted(others * QUIET_JOBS)],
    }
    for name, batches in cases.items():
        with one_node(port) as (cluster, app):
            app.limits.set("all", Limit(IN_ALL))
            for tenant in range(TENANTS):
                app.limits.set(f"tenant.{tenant}", Limit(EACH))
            known = enqueue_fetches(app, [0] * jobs)
            with one_worker(cluster, app, IN_ALL) as pid:
                from_s = time.time()
                for number, batch in enumerate(batches):  # at about half of what the slots allow
                    pause(max(0, from_s + number * 2 * JOB_S / IN_ALL - time.time()))
                    known |= enqueue_fetches(app, batch)
                pause(max(0, from_s + seconds - time.time()))
                to_s, memory_bytes = time.time(), resident_bytes(pid)
            times = {
                str(found.id): msgspec.json.decode(found.ending.result, type=tuple[float, float])
                for found in app.jobs.every("default", State.DONE)
                if found.ending
            }
        runs = [
            (tenant, came_s, *times.get(job_id, (math.inf, math.inf)))
            for job_id, (tenant, came_s) in known.items()
            if tenant or job_id in times
        ]
        report(f"{name} (worker: {memory_bytes >> 20} MiB)", runs, from_s, to_s)


@main.command()
@click.option("--jobs", default=30_000, show_default=True)
@click.option("--seconds", default=60.0, show_default=True, help="Longest time for each case.")
@click.pass_obj
def cost(port: int, jobs: int, seconds: float) -> None:
    """Empty jobs without a limit, under a wide one and under a narrow one."""
    for at_once in (0, 1000, 20):
        with one_node(port) as (cluster, app):
            limits = ("api",) if at_once else ()
            for name in limits:
                app.limits.set(name, Limit(at_once))
            job = Job("nothing", {"number": 0}, limits=limits)
            app.jobs.enqueue_many([NewJob("default", job)])
            with one_worker(cluster, app, 4) as pid:
                app.jobs.pause("default")  # or a fast worker is done before the clock starts
                app.jobs.enqueue_many([NewJob("default", job)] * jobs)
                pids = (pid, cluster.nodes[0]["pid"])
                before, began_s, cpu_s = until_done(app, 0, 0), time.monotonic(), cpu_seconds(pids)
                app.jobs.resume("default")
                done = until_done(app, before + jobs, seconds) - before
                taken_s, cpu_s = time.monotonic() - began_s, cpu_seconds(pids) - cpu_s
        click.echo(
            f"{Limit(at_once)!s:>14}: {done / taken_s:7,.0f} jobs/s, "
            f"{1e6 * cpu_s / done:4.0f} us of CPU time each in node and worker"
        )


def run_load(app: App, limit: str, count: int, *, in_bulk: bool, job_ms: int) -> None:
    """Enqueue jobs, all at once or at random moments, and wait until they have ended."""
    names = ((limit.format(n % MANY_TENANTS),) if limit else () for n in range(count))
    name, args = ("sleep", {"seconds": job_ms / 1000}) if job_ms else ("nothing", {})
    jobs = [Job(name, {"number": n % 100, **args}, limits=each) for n, each in enumerate(names)]
    done, draw = until_done(app, 0, 0), random.Random(1)
    if in_bulk:
        app.jobs.enqueue_many([NewJob("default", job) for job in jobs])
    for job in () if in_bulk else jobs:
        pause(draw.expovariate(SINGLES_PER_S))
        app.jobs.enqueue("default", job)
    if until_done(app, done + count, PATIENCE_S, 0.03) < done + count:
        raise click.ClickException("some jobs have not ended")


@main.command()
@click.option("--singles", default=60, show_default=True, help="Single jobs in each turn.")
@click.option("--jobs", default=20_000, show_default=True, help="Jobs in bulk in each turn.")
@click.option("--turns", default=3, show_default=True)
@click.option("--job-ms", default=0, show_default=True, help="How long each job sleeps.")
@click.pass_obj
def ratios(port: int, singles: int, jobs: int, turns: int, job_ms: int) -> None:
    """Single jobs and jobs in bulk under limits, beside those without, from enqueue to end."""
    with one_node(port, "--affinity", "none") as (cluster, app):  # a pinned member polls
        for limit, rule in RATIO_CASES.values():
            if limit:
                app.limits.set(limit.format("*"), rule)
        app.jobs.enqueue("default", Job("nothing", {"number": 0}))
        with one_worker(cluster, app, 4) as worker:
            for count, in_bulk in ((singles, False), (jobs, True)):
                names = list(BULK_CASES if in_bulk else RATIO_CASES)
                taken: dict[str, list[tuple[float, ...]]] = {name: [] for name in names}
                for name in names * turns if count else ():
                    groups = ([cluster.nodes[0]["pid"]], family(worker))
                    limit = RATIO_CASES[name][0]
                    load = partial(run_load, app, limit, count, in_bulk=in_bulk, job_ms=job_ms)
                    taken[name].append(tuple(each / count for each in net_seconds(load, groups)))
                for name, own in taken.items() if count else ():
                    report_ratios(name, own, taken["no limit"], in_bulk=in_bulk)


def net_seconds(load: Callable[[], None], groups: Sequence[Sequence[int]]) -> list[float]:
    """Return what a load takes by the clock, and in this process and each group beyond idling."""

    def now() -> tuple[float, ...]:
        return time.monotonic(), time.process_time(), *map(exact_cpu_s, groups)

    before = now()
    load()
    clock_s = time.monotonic() - before[0]
    pause(AFTERMATH_S)
    after = now()
    pause(IDLE_S)
    times = [(b - a, c - b) for a, b, c in zip(before, after, now(), strict=True)]
    (busy_s, idle_s), *parts = times
    return [clock_s, *(max(1e-9, busy - idle * busy_s / idle_s) for busy, idle in parts)]


def report_ratios(
    name: str, own: list[tuple[float, ...]], free: list[tuple[float, ...]], *, in_bulk: bool
) -> None:
    """Print medians of turns, each with the seconds of a job by the clock and in each process."""
    clock_s, *parts_s = map(statistics.median, zip(*own, strict=True))
    turns = list(zip(own, free, strict=True))
    times = statistics.median(sum(a[1:]) / sum(b[1:]) for a, b in turns)
    rate = statistics.median(b[0] / a[0] for a, b in turns)
    producer, member, worker = (f"{1e6 * each:,.0f}" for each in parts_s)
    click.echo(
        f"{'in bulk' if in_bulk else 'single'}, {name}: {times:.2f} times the CPU time "
        f"(us: producer {producer}, member {member}, worker {worker})"
        + (f"; {1 / clock_s:,.0f} jobs/s, {rate:.2f} of the free rate" if in_bulk else "")
    )


@main.command()
@click.pass_obj
def unique(port: int) -> None:
    """Enqueue jobs with unique keys twice, with the policy "keep"."""
    for count in UNIQUE_COUNTS:
        jobs = (Job("nothing", {"number": n}, unique=f"key{n}") for n in range(count))
        news = [NewJob("default", job, when_taken=WhenTaken.KEEP) for job in jobs]
        with one_node(port) as (cluster, app):
            pids, marks_s = [cluster.nodes[0]["pid"]], []
            for some in ([], news, news):
                app.jobs.enqueue_many(some)
                marks_s.append(time.process_time() + cpu_seconds(pids))
        free, taken = (1e6 * (marks_s[n + 1] - marks_s[n]) / count for n in (0, 1))
        click.echo(f"{count:>7,} jobs: {free:.0f} us of CPU time each, again {taken:.0f} us")


if __name__ == "__main__":
    main()
