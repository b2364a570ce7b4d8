"""The console with a long history, and without a quorum; needs Chromium.

python -m benchmarks.console.console_large [history] [quorum]
"""

import asyncio
import os
import signal
import statistics
import tempfile
import time
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path

import click

from benchmarks.console.console_pages import memory_mb, served
from benchmarks.support.coord_cluster import pause
from coord import aio
from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.testing.local_cluster import started_cluster
from coord.workers.jobs.job import Attempt, Job, JobId, JobOutcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import end_steps
from coord.workers.jobs.states import State
from tests.workers.console.chromium import Page, chromium

KINDS = 40
PAGES = {
    "first content of the overview": ("", ".need", "failed"),
    "the errors": ("errors", "#main", f"{KINDS} kinds of error"),
    "a search for the argument of the oldest job": ("jobs?text=customer-0@", "td", "customer-0@"),
    "the same search by name": ("jobs?text=to=customer-0@example.org", "td", "customer-0@"),
    "its first answer": ("jobs?text=to=customer-0@example.org", "td, .searching", ""),
}


def endings(ended: int) -> Iterator[list[TxnOp]]:
    """Yield the keys that workers leave of so many jobs and a tenth more that die."""
    now_ms, count, steps = round(time.time() * 1000), ended * 11 // 10, []
    for number in range(count):
        at_ms, is_dead = now_ms - (count - number) * 50, number % 11 == 10
        job = Job("send", {"to": f"customer-{number}@example.org"}, created_unix_ms=at_ms)
        cause = f"Error{number // 11 % KINDS}: order {number} failed" if is_dead else ""
        job = job.with_attempt(Attempt(1, cause, "w", at_ms, at_ms)) if is_dead else job
        state = State.DEAD if is_dead else State.DONE
        ending = JobOutcome(
            state,
            "send",
            1,
            1,
            "w",
            cause=cause,
            created_unix_ms=at_ms,
            ended_unix_ms=at_ms,
            args=job.args,
        )
        steps += end_steps(
            Places(), JobId(f"q{number % 11 // 6}", f"5{number + 1:016x}0000"), job, ending
        )
        if len(steps) > 1000 or number == count - 1:
            yield steps
            steps = []


async def fill(endpoints: str, ended: int) -> None:
    """Write them."""
    async with aio.connect(endpoints, timeout=120) as client:
        sending = asyncio.ensure_future(client.txn(success=[ops.get("nothing")]))
        for steps in endings(ended):
            await sending
            sending = asyncio.ensure_future(client.txn(success=steps))
            await asyncio.sleep(0)
        await sending


def history(folder: Path, page: Page, ended: int) -> None:
    """Time the pages, from the URL to their content."""
    with started_cluster(folder, nodes=1) as cluster:
        asyncio.run(fill(cluster.endpoints, ended))
        with served(cluster.endpoints) as (address, pid):
            for what, (path, selector, text) in PAGES.items():
                took_s = []
                for _ in range(3):
                    began_s = time.monotonic()
                    page.open(f"{address}/{path}")
                    page.wait_for(selector, text)
                    took_s.append(time.monotonic() - began_s)
                click.echo(
                    f"{what}: {statistics.median(took_s):.2f} s; console {memory_mb(pid):.0f} MB"
                )


def quorum(folder: Path, page: Page) -> None:
    """Stop both followers for 25 s, and print what the page says in each second."""
    with started_cluster(folder) as cluster, served(cluster.endpoints) as (address, _):
        page.open(address)
        page.wait_for("#live", "live")
        pids = [cluster.pid(name) or 0 for name in ("n1", "n2", "n3") if name != cluster.leader]
        assert all(pids)
        for event, seconds in ((signal.SIGSTOP, 25), (signal.SIGCONT, 10)):
            for pid in pids:
                os.kill(pid, event)
            began_s, said = time.monotonic(), []
            while (now_s := time.monotonic() - began_s) < seconds:
                said.append(
                    (page.run("return document.getElementById('live').innerText")[:27], now_s)
                )
                pause(0.1)
            for text, same in groupby(said, key=lambda each: each[0]):
                times = [each[1] for each in same]
                click.echo(f"{times[0]:4.1f} to {times[-1]:4.1f} s after {event.name}: {text}")


@click.command(help=__doc__)
@click.argument("runs", nargs=-1, type=click.Choice(["history", "quorum"]))
@click.option("--ended", default=1_000_000, show_default=True)
def main(runs: tuple[str, ...], ended: int) -> None:
    """Do the runs."""
    for name in runs or ("history", "quorum"):
        with tempfile.TemporaryDirectory(prefix="coord-") as folder, chromium(Path(folder)) as page:
            history(Path(folder), page, ended) if name == "history" else quorum(Path(folder), page)


if __name__ == "__main__":
    main()
