"""coord's jobs beside other Python queues: the same jobs, in turns, medians side by side.

Celery, Dramatiq and Huey have four worker processes and a Redis that keeps nothing on disk, the
fastest they can have. PgQueuer, ChasquiMQ, ArdiQ and taskiq sync before they acknowledge, as coord
does. coord runs with three members, with the embedded store, and on that with a realistic
application. The run of empty jobs is long, because a burst ends before a server has to tidy up.
Exit code 0: every floor is met.
"""

import importlib.util
import json
import math
import os
import platform
import shutil
import statistics
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import attrs
import click

from benchmarks.jobs.job_systems import redis_broker
from benchmarks.jobs.job_systems.system import JobSystem, Pids
from benchmarks.support.coord_cluster import pause
from benchmarks.support.cpu_time import cpu_seconds, resident_bytes
from tests import databases

SYSTEMS = {
    "coord": "coord_jobs:CoordJobs",
    "embedded": "coord_jobs:EmbeddedJobs",
    "realistic": "coord_jobs:RealisticJobs",
    "pgqueuer": "pgqueuer_jobs:PgQueuerJobs",
    "chasquimq": "chasquimq_jobs:ChasquiJobs",
    "ardiq": "ardiq_jobs:ArdiqJobs",
    "taskiq": "taskiq_jobs:TaskiqJobs",
    "celery": "celery_jobs:CeleryJobs",
    "dramatiq": "dramatiq_jobs:DramatiqJobs",
    "huey": "huey_jobs:HueyJobs",
}
OWN = ("coord", "embedded", "realistic")
LONG_RUN = 400_000
SHORTER_RUNS = {"ardiq": 50_000, **dict.fromkeys(("taskiq", "celery", "dramatiq", "huey"), 4_000)}
"""For the systems that would need minutes for the long run."""
FLOORS = (
    ("noop_per_s", "coord", "celery", 6.0),
    ("noop_per_s", "coord", "dramatiq", 2.1),
    ("noop_per_s", "coord", "huey", 1.65),
    ("noop_per_s", "embedded", "pgqueuer", 1.05),
    ("noop_per_s", "embedded", "chasquimq", 0.41),
    ("bulk_per_s", "coord", "celery", 14.0),
    ("trip_p50_ms", "celery", "coord", 0.58),
    ("trip_p50_ms", "celery", "embedded", 0.75),
)
"""A figure, two systems, and the least ratio of the first to the second.

A floor guards what is reached: it lies at least a sixth below the published ratio, for the noise.
"""
WARM_UP_S = 1.0  # of round trips that are not counted, because a new worker still loads modules
TRIPS = 300
TRIPS_S = 3.0  # after that, no further round trip begins
LOOK_S = 0.02
PATIENCE_S = 300.0
MIB = 1 << 20


@attrs.frozen
class Sizes:
    """How much of each is done in one run."""

    single: int
    bulk: int
    trips: int


@attrs.frozen
class Run:
    """What one run of one system showed."""

    enqueue_per_s: float
    bulk_per_s: float
    noop_per_s: float
    small_io_per_s: float
    trip_p50_ms: float
    trip_p99_ms: float
    workers_mib: float
    broker_mib: float
    noop_cpu_us: float
    """Processor time for one job in all processes: client, servers and workers."""


def run(system: JobSystem, sizes: Sizes, folder: Path) -> Run:
    """Start one system, put every load on it in turn, and end it."""
    folder.mkdir()
    try:
        system.start(folder)
        trip_percentiles_ms = warm_trip_percentiles_ms(system, sizes.trips)
        enqueue_per_s = enqueue_singly(system, sizes.single)
        small_io_per_s, _ = end_to_end(system, "small_io", max(sizes.bulk // 40, 1))
        noop_per_s, bulk_per_s, cpu_us = in_bulk(system, "noop", sizes.bulk)
        pids = system.pids()
        return Run(
            enqueue_per_s,
            bulk_per_s,
            noop_per_s,
            small_io_per_s,
            *trip_percentiles_ms,
            sum(map(resident_bytes, pids.workers)) / MIB,
            sum(map(resident_bytes, pids.brokers)) / MIB,
            cpu_us,
        )
    finally:
        system.stop()


def warm_trip_percentiles_ms(system: JobSystem, count: int) -> tuple[float, float]:
    """Warm a system up for WARM_UP_S; return the median and p99 of the round trips after that."""
    round_trips(system, 1)  # the workers may still be starting
    end_s = time.monotonic() + WARM_UP_S
    while time.monotonic() < end_s:
        system.result(system.enqueue("noop", 0))
    system.forget()
    trips_ms = sorted(round_trips(system, count))
    return statistics.median(trips_ms), trips_ms[int(len(trips_ms) * 0.99)]


def print_round_trips(names: list[str], rounds: int) -> None:
    """Measure only the round trips of these systems, in turns, and print the medians."""
    runs: dict[str, list[tuple[float, float]]] = {name: [] for name in names}
    for name in names * rounds:
        system = create_system(name)
        with tempfile.TemporaryDirectory(prefix="coord-bench-jobs-") as folder:
            try:
                system.start(Path(folder))
                runs[name].append(warm_trip_percentiles_ms(system, TRIPS))
            finally:
                system.stop()
    click.echo(f"{'system':10}{'trip p50':>10}{'trip p99':>10}")
    for name, percentiles_ms in runs.items():
        median_ms, p99_ms = map(statistics.median, zip(*percentiles_ms, strict=True))
        click.echo(f"{name:10}{median_ms:>7.2f} ms{p99_ms:>7.2f} ms")


def create_system(name: str) -> JobSystem:
    """Import and create one of SYSTEMS."""
    system: JobSystem = resolve_name(f"benchmarks.jobs.job_systems.{SYSTEMS[name]}")()
    return system


def round_trips(system: JobSystem, count: int) -> list[float]:
    """Enqueue a job and wait for its result, one after the other."""
    taken_ms = []
    for number in range(count):
        began_s = time.perf_counter()
        assert system.result(system.enqueue("noop", number)) == number
        taken_ms.append((time.perf_counter() - began_s) * 1000)
        if sum(taken_ms) > 1000 * TRIPS_S:
            break
    system.forget()
    return taken_ms


def enqueue_singly(system: JobSystem, count: int) -> float:
    """Enqueue one by one while the workers run them; return how many a second were enqueued."""
    began_s = time.perf_counter()
    for number in range(count):
        system.enqueue("noop", number)
    rate = count / (time.perf_counter() - began_s)
    wait_for_results(system, count)
    system.forget()
    return rate


def end_to_end(system: JobSystem, job: str, count: int) -> tuple[float, float]:
    """Enqueue in bulk while workers run; return rates: begin to last result, enqueuing alone."""
    return in_bulk(system, job, count)[:2]


def in_bulk(system: JobSystem, job: str, count: int) -> tuple[float, float, float]:
    """Return the rates of `end_to_end`, and the CPU time for each job in microseconds."""
    pids = system.pids()
    before_s = _cpu_by_process(pids)
    began_s = time.perf_counter()
    system.enqueue_bulk(job, count)
    enqueued_s = time.perf_counter() - began_s
    wait_for_results(system, count)
    ended_s = time.perf_counter() - began_s
    cpu_s = sum(used_s - before_s[pid] for pid, used_s in _cpu_by_process(pids).items())
    system.forget()
    return count / ended_s, count / enqueued_s, 1e6 * cpu_s / count


def _cpu_by_process(pids: Pids) -> dict[int, float]:
    used_s = {}
    for pid in (os.getpid(), *pids.workers, *pids.brokers):
        with suppress(FileNotFoundError):  # PostgreSQL has helpers that come and go
            used_s[pid] = cpu_seconds([pid])
    return used_s


def wait_for_results(system: JobSystem, count: int) -> None:
    end_s = time.monotonic() + PATIENCE_S
    while (found := system.results(count)) < count:
        if time.monotonic() > end_s:
            raise RuntimeError(f"{system.name}: {found} of {count} results after {PATIENCE_S} s")
        pause(LOOK_S)


def lacks(name: str) -> str:
    """Say what this machine lacks to run a system; empty if nothing."""
    if name in OWN:
        return ""
    if importlib.util.find_spec(name) is None:
        return f"{name} (pip install --group bench --group bench-jobs)"
    if name == "pgqueuer":
        return "" if databases.is_installed("postgresql") else "PostgreSQL"
    if not redis_broker.is_installed():
        return "redis-server"
    return "Redis 8.6 or newer" if name == "chasquimq" and redis_broker.version() < (8, 6) else ""


def missing() -> str:
    """Say what this machine lacks for the whole comparison; empty if nothing."""
    return " and no ".join(dict.fromkeys(filter(None, map(lacks, SYSTEMS))))


def medians(runs: list[Run]) -> Run:
    """Return the median of each figure."""
    fields = [field.name for field in attrs.fields(Run)]
    return Run(*(statistics.median(getattr(one, name) for one in runs) for name in fields))


def verdicts(found: dict[str, Run]) -> list[tuple[str, float, bool]]:
    """Return each floor: in words, the figure, whether it is met."""
    judged = []
    for field, one, other, floor in FLOORS:
        if one in found and other in found:
            ratio = getattr(found[one], field) / getattr(found[other], field)
            judged.append((f"{field}, {one} over {other}, >= {floor}", ratio, ratio >= floor))
    return judged


HEAD = (
    f"{'system':10}{'enqueue/s':>11}{'bulk/s':>10}{'no-op/s':>10}{'small I/O/s':>13}"
    f"{'trip p50':>10}{'trip p99':>10}{'workers':>10}{'brokers':>10}{'CPU/job':>10}"
)


def told(name: str, one: Run) -> str:
    """Return one line of the table."""
    return (
        f"{name:10}{one.enqueue_per_s:>11,.0f}{one.bulk_per_s:>10,.0f}{one.noop_per_s:>10,.0f}"
        f"{one.small_io_per_s:>13,.0f}{one.trip_p50_ms:>7.2f} ms{one.trip_p99_ms:>7.2f} ms"
        f"{one.workers_mib:>6,.0f} MiB{one.broker_mib:>6,.0f} MiB{one.noop_cpu_us:>7,.0f} us"
    )


@click.command()
@click.option("--rounds", type=click.IntRange(1), default=3, help="Runs of each system.")
@click.option("--share", type=float, default=1.0, help="Length of the runs; 1.0 is full.")
@click.option("--only", multiple=True, type=click.Choice(list(SYSTEMS)), help="Only these.")
@click.option("-w", "form", type=click.Choice(["table", "json"]), default="table")
@click.option("--trips", is_flag=True, help="Measure only the round trips. This has no floors.")
def main(rounds: int, share: float, only: tuple[str, ...], form: str, *, trips: bool) -> None:
    """Compare coord's jobs with other Python queues on this machine."""
    names = []
    for name in dict.fromkeys(only or SYSTEMS):
        if lacking := lacks(name):
            click.echo(f"{name} is skipped: this machine has no {lacking}", err=True)
        else:
            names.append(name)
    if trips:
        print_round_trips(names, rounds)
        return
    runs: dict[str, list[Run]] = {name: [] for name in names}
    folder = Path(tempfile.mkdtemp(prefix="coord-bench-jobs-"))
    try:
        for turn in range(rounds):
            for name in names:
                system = create_system(name)
                full = (600, SHORTER_RUNS.get(name, LONG_RUN), TRIPS)
                sizes = Sizes(*(math.ceil(count * share) for count in full))
                runs[name].append(run(system, sizes, folder / f"{name}-{turn}"))
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    found = {name: medians(of) for name, of in runs.items()}
    judged = verdicts(found)
    if form == "json":
        report: dict[str, Any] = {
            "runs": {name: [attrs.asdict(one) for one in of] for name, of in runs.items()},
            "floors": [{"floor": text, "ratio": ratio, "met": met} for text, ratio, met in judged],
        }
        click.echo(json.dumps(report))
    else:
        click.echo(
            f"{os.cpu_count()} cores, Python {platform.python_version()}, medians of {rounds} "
            "runs in turns; all are durable but Celery, Dramatiq and Huey"
        )
        click.echo(HEAD)
        for name in names:
            click.echo(told(name, found[name]))
        for text, ratio, met in judged:
            click.echo(f"{text}: {ratio:.2f}  {'met' if met else 'NOT MET'}")
    sys.exit(0 if all(met for _, _, met in judged) else 1)


if __name__ == "__main__":
    main()
