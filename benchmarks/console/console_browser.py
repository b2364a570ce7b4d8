"""How soon a browser shows content with many jobs behind it, and how soon an edit reaches clients.

The edit is made on the schedule's page; 50 clients watch the schedule, each on a connection of its
own. All clocks are this machine's.
"""

import asyncio
import json
import os
import tempfile
import time
from pathlib import Path

import click

from benchmarks.console.console_pages import fill, served
from coord import aio
from coord.testing.local_cluster import started_cluster
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Cron, Schedule
from coord.workers.schedules.store import ScheduleStore
from tests.workers.console.chromium import Page, chromium

PAGES = {"overview": "/", "list of jobs": "/jobs", "schedules": "/schedules"}
OPENED = 20  # times each
SAVED = "body:not(:has(dialog, .unsaved))"
EDIT = """
    const line = document.querySelector("input[name=line]");
    line.value = arguments[0];
    line.dispatchEvent(new Event("input", {bubbles: true}));
    line.form.requestSubmit();"""
AGREE = """
    const pressed = performance.timeOrigin + performance.now();
    document.querySelector("dialog .strong").click();
    return pressed;"""


def content_ms(page: Page, address: str) -> float:
    """Return how long after the address was given the page's own content stood there."""
    page.open(address)
    page.wait_for("#main h1")
    return float(page.run("return performance.getEntriesByName('content')[0].startTime"))


async def push(endpoints: str, page: Page, address: str, clients: int, edits: int) -> list[float]:
    """Edit a schedule so often; return how long each client took to hear of each edit."""
    key = SchedulePlaces(Places()).spec("report")
    heard_ms: list[float] = []

    async def listen(ready: asyncio.Barrier, heard: asyncio.Queue[float]) -> None:
        async with aio.connect(endpoints) as client, client.watch(key) as watch:
            await ready.wait()
            async for batch in watch:
                for _ in batch.events:
                    heard.put_nowait(1000 * time.time())

    async with aio.connect(endpoints) as client:
        schedule = Schedule("report", Job("report"), Cron("0 3 * * *"))
        await ScheduleStore(client).set(schedule)
    ready, heard = asyncio.Barrier(clients + 1), asyncio.Queue[float]()
    async with asyncio.TaskGroup() as group:
        listening = [group.create_task(listen(ready, heard)) for _ in range(clients)]
        await ready.wait()
        await asyncio.to_thread(page.open, f"{address}/schedules/report")
        for number in range(edits):
            shown = f"{SAVED} .history li[data-key='{number + 1}']"
            await asyncio.to_thread(page.wait_for, shown)
            line = f"{number % 60} 4 * * *"
            await asyncio.to_thread(page.run, EDIT, line)
            await asyncio.to_thread(page.wait_for, "dialog")
            pressed_ms = await asyncio.to_thread(page.run, AGREE)
            for _ in range(clients):
                heard_ms.append(await heard.get() - pressed_ms)
        for task in listening:
            task.cancel()
    return heard_ms


def summary(taken_ms: list[float]) -> dict[str, float]:
    """Return the median, the 99th percentile and the longest."""
    taken = sorted(taken_ms)
    at = {"p50_ms": len(taken) // 2, "p99_ms": int(len(taken) * 0.99), "most_ms": -1}
    return {name: round(taken[index], 1) for name, index in at.items()}


@click.command()
@click.option("--jobs", default=100_000, show_default=True)
@click.option("--clients", default=50, show_default=True)
@click.option("--edits", default=100, show_default=True)
@click.option("--nodes", default=1, show_default=True)
def main(jobs: int, clients: int, edits: int, nodes: int) -> None:
    """Print a line of JSON."""
    with (
        tempfile.TemporaryDirectory(prefix="coord-") as folder,
        started_cluster(Path(folder), nodes=nodes) as cluster,
        served(cluster.endpoints) as (address, _),
        chromium(Path(folder)) as page,
    ):
        asyncio.run(fill(cluster.endpoints, "mail", jobs))
        told: dict[str, object] = {"jobs": jobs, "clients": clients, "edits": edits, "nodes": nodes}
        for name, path in PAGES.items():
            told[name] = summary([content_ms(page, address + path) for _ in range(OPENED)])
        pushed = push(cluster.endpoints, page, address, clients, edits)
        told["edit heard"] = summary(asyncio.run(pushed))
        told["load"] = os.getloadavg()[0]  # of the machine: beyond its processors all takes longer
    click.echo(json.dumps(told))


if __name__ == "__main__":
    main()
