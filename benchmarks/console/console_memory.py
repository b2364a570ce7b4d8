"""What memory the console and its page in a browser take while the cluster works.

Prints a line of JSON a minute.
"""

import asyncio
import json
import tempfile
import time
from pathlib import Path

import click
import httpx

from benchmarks.console.console_pages import fill, memory_mb, served
from coord import aio
from coord.testing.local_cluster import started_cluster
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from coord.workers.jobs.store import JobStore
from simulation.jobs.harness.hand_worker import HandWorker
from tests.workers.console.chromium import Page, chromium

MINUTE_S = 60
PAGES = {
    "all": ("/api/v1/overview",),
    "jobs": ("/api/v1/jobs",),
    "schedules": ("/api/v1/schedules", "/api/v1/calendar"),
}
"""What pages of each topic ask for whenever there is news."""


async def work(endpoints: str, jobs_per_s: int) -> None:
    """Enqueue jobs and end them, for ever."""
    async with aio.connect(endpoints, timeout=60) as client, client.session() as session:
        jobs, worker = JobStore(client), HandWorker(client, session.lease)
        while True:
            await jobs.enqueue_many(
                NewJob("mail", Job("send", {"to": f"ann{number}"}, result_ttl_ms=60_000))
                for number in range(jobs_per_s)
            )
            for held in await worker.take("mail"):
                await worker.complete(held, "sent")
            await asyncio.sleep(1)


async def look(address: str, topic: str) -> None:
    """Follow a topic as a page does, opened anew each minute."""
    async with httpx.AsyncClient(base_url=address, timeout=None, trust_env=False) as http:
        while True:
            until_s = time.monotonic() + MINUTE_S
            async with http.stream("GET", f"/api/v1/live?topic={topic}") as news:
                async for line in news.aiter_lines():
                    if line.startswith("data:"):
                        for path in PAGES[topic]:
                            (await http.get(path)).raise_for_status()
                    if time.monotonic() > until_s:
                        break


def page_memory(page: Page) -> dict[str, float]:
    """Return what the page's scripts keep, and how many elements it has."""
    elements = page.run("return document.querySelectorAll('*').length")
    return {"page_mb": round(page.heap_mb(), 2), "page_elements": elements}


async def measure(endpoints: str, page: Page, minutes: int, jobs_per_s: int) -> None:
    """Print what the console and the overview in a browser take each minute."""
    with served(endpoints) as (address, pid):
        doing = [work(endpoints, jobs_per_s), *(look(address, topic) for topic in PAGES)]
        tasks = [asyncio.create_task(each) for each in doing]
        await asyncio.to_thread(page.open, address)
        await asyncio.to_thread(page.wait_for, "#main h1")
        for minute in range(minutes + 1):
            told = {"minute": minute, "console_mb": round(memory_mb(pid), 1)}
            click.echo(json.dumps(told | await asyncio.to_thread(page_memory, page)))
            ended, _ = await asyncio.wait(
                tasks, timeout=MINUTE_S, return_when=asyncio.FIRST_COMPLETED
            )
            for task in ended:
                task.result()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


@click.command()
@click.option("--minutes", default=10, show_default=True)
@click.option("--jobs", default=100_000, show_default=True, help="That wait in another queue.")
@click.option("--jobs-per-s", default=50, show_default=True)
def main(minutes: int, jobs: int, jobs_per_s: int) -> None:
    """Print a line of JSON a minute."""
    with (
        tempfile.TemporaryDirectory(prefix="coord-") as folder,
        started_cluster(Path(folder), nodes=1) as cluster,
        chromium(Path(folder)) as page,
    ):
        asyncio.run(fill(cluster.endpoints, "waiting", jobs))
        asyncio.run(measure(cluster.endpoints, page, minutes, jobs_per_s))


if __name__ == "__main__":
    main()
