"""What it costs to ask after jobs, with more and more others in the store: it should not grow."""

import asyncio
import json
import shutil
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import click

from benchmarks.support.coord_cluster import CoordCluster
from coord import aio, ops
from coord.workers import App, Job, JobId, State
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import JobOutcome, encode_outcome
from coord.workers.jobs.store import JobStore

CHUNK = 1000
ASKED = 200  # one after the other, for a median
WORKER_SLOTS = 100


async def ended_jobs(store: JobStore, count: int) -> list[JobId]:
    """Write the endings of jobs as workers do."""
    ending = encode_outcome(JobOutcome(State.DONE, "job"))
    done = store.places.queue("ended").done
    ids = [JobId("ended", f"50000000000{number:010x}") for number in range(count)]
    for first in range(0, count, CHUNK):
        keys = [done + each.item.encode() for each in ids[first : first + CHUNK]]
        await store.client.txn(success=[ops.put(key, ending) for key in keys])
    return ids


async def running_jobs(store: JobStore, count: int) -> list[JobId]:
    """Have workers of a hundred slots hold so many jobs."""
    ids = await store.enqueue_many([NewJob("running", Job("job"))] * count)
    at, lease = store.places.queue("running"), (await store.client.grant(ttl=3600)).lease
    for number in range(0, count, WORKER_SLOTS):
        await store.client.claim(at.ready, at.held_by(f"w{number}"), lease, WORKER_SLOTS)
    return ids


async def median_ms(ask: Callable[[JobId], Awaitable[object]], ids: list[JobId]) -> float:
    """Ask after some jobs one by one; return the median."""
    taken_s = []
    for job_id in ids[:: max(1, len(ids) // ASKED)]:
        began_s = time.perf_counter()
        await ask(job_id)
        taken_s.append(time.perf_counter() - began_s)
    return 1000 * sorted(taken_s)[len(taken_s) // 2]


async def measure(endpoints: str, count: int) -> dict[str, float]:
    """Put so many ended and so many running jobs into an empty cluster, and ask after them."""
    async with aio.connect(endpoints) as client, App(endpoints) as app:
        store = JobStore(client)
        ended, running = await ended_jobs(store, count), await running_jobs(store, count)
        handles = [await app.handle_async(job_id) for job_id in ended]
        began_s = time.perf_counter()
        results = [each.result() async for each in app.results_async(handles)]
        taken_s = time.perf_counter() - began_s
        assert len(results) == count
        return {
            "jobs": count,
            "result_ms": await median_ms(store.wait, ended),
            "status_ms": await median_ms(store.find, running),
            "results_per_second": count / taken_s,
        }


@click.command()
@click.option("--jobs", "sizes", type=int, multiple=True, default=(1_000, 10_000, 100_000))
@click.option("--nodes", type=int, default=1)
@click.option("--base-port", type=int, default=26900)
@click.option("-w", "form", type=click.Choice(["table", "json"]), default="table")
def main(sizes: tuple[int, ...], nodes: int, base_port: int, form: str) -> None:
    """Ask after jobs at several sizes of store, each in a cluster of its own."""
    rows = []
    for count in sizes:
        folder = Path(tempfile.mkdtemp(prefix="coord-bench-"))
        cluster = CoordCluster(folder, base_port, nodes)
        cluster.start()
        try:
            rows.append(asyncio.run(measure(cluster.endpoints, count)))
        finally:
            cluster.stop()
            shutil.rmtree(folder, ignore_errors=True)
    if form == "json":
        click.echo(json.dumps(rows))
        return
    click.echo(f"{'ended, running':>15}{'result, ms':>12}{'status, ms':>12}{'results /s':>12}")
    for row in rows:
        click.echo(
            f"{row['jobs']:>15,}{row['result_ms']:>12.2f}{row['status_ms']:>12.2f}"
            f"{row['results_per_second']:>12,.0f}"
        )


if __name__ == "__main__":
    main()
