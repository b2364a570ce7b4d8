"""How long doctor, metrics and overview take with many queues, schedules and waiting jobs."""

import asyncio
import json
import tempfile
import time
from collections.abc import Awaitable, Callable
from datetime import timedelta
from pathlib import Path

import click

from benchmarks.coord_cluster import CoordCluster
from coord import aio
from coord.workers import Every, Job, NewJob, Schedule
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.queues import views
from coord.workers.jobs.store import JobStore
from coord.workers.monitoring.job_counts import count_jobs
from coord.workers.overview.facts import find_facts
from coord.workers.overview.findings import findings
from coord.workers.overview.reader import read_overview
from coord.workers.schedules.store import ScheduleStore


async def doctor(store: JobStore) -> None:
    facts = await find_facts(store)
    assert not facts.trouble, facts.trouble
    subjects = {each.about for each in findings(facts)}
    assert all(f"queue {each.view.name}" in subjects for each in facts.queues), "none has a worker"


REPORTS: dict[str, Callable[[JobStore], Awaitable[object]]] = {
    "queue list": lambda store: views(store.site),
    "overview": read_overview,
    "metrics": count_jobs,
    "doctor": doctor,
}


async def measure(endpoints: str, queues: int, schedules: int, jobs: int) -> dict[str, float]:
    """Fill an empty cluster; return the shortest of three times of each report, in seconds."""
    async with aio.connect(endpoints, timeout=120) as client:
        store, yearly = JobStore(client), Every(timedelta(days=365))
        await store.enqueue_many([NewJob(f"q{n % queues}", Job("f")) for n in range(jobs)])
        pushes = [Schedule(f"push-{n}", Job("f"), yearly) for n in range(schedules)]
        await with_each(pushes, ScheduleStore(client).set)
        taken_s = dict.fromkeys(REPORTS, float("inf"))
        for _ in range(3):
            for name, report in REPORTS.items():
                began_s = time.perf_counter()
                await report(store)
                taken_s[name] = min(taken_s[name], time.perf_counter() - began_s)
        return taken_s


@click.command()
@click.option("--queues", type=int, default=10_000)
@click.option("--schedules", type=int, default=20_000)
@click.option("--jobs", type=int, default=200_000)
@click.option("--base-port", type=int, default=26900)
@click.option("-w", "form", type=click.Choice(["table", "json"]), default="table")
def main(queues: int, schedules: int, jobs: int, base_port: int, form: str) -> None:
    """Time the reports on a cluster of one member, in which no worker takes the jobs."""
    with tempfile.TemporaryDirectory(prefix="coord-bench-") as folder:
        cluster = CoordCluster(Path(folder), base_port, 1)
        cluster.start()
        try:
            taken_s = asyncio.run(measure(cluster.endpoints, queues, schedules, jobs))
        finally:
            cluster.stop()
    lines = (f"{name:12}{seconds:6.2f} s" for name, seconds in taken_s.items())
    click.echo(json.dumps(taken_s) if form == "json" else "\n".join(lines))


if __name__ == "__main__":
    main()
