"""The list of a day with many daily schedules that have run for some days, and an import.

python -m benchmarks.console.console_days [--schedules 20000] [--days 4] [--against PYTHON]

Each figure is for one request to a console: the time until its answer, and the CPU time that
console and member have used for it, which depends less on other work on the machine.

With --against, only the first request is measured: new consoles of this and of another environment
take turns, with the same member. This one folds the day, as the calendar's first screen does.
"""

import asyncio
import base64
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import click
import httpx
import msgspec
import psutil

from benchmarks.console.console_pages import served
from coord import aio
from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.testing.local_cluster import started_cluster
from coord.workers.jobs.job import DAY_MS, Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.run_info import RunOutcome
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Cron, Edit, Schedule, ScheduleState, encode
from coord.workers.schedules.scheduler.stored_form import encode_state
from coord.workers.timetable.intervals import Cause, Interval
from coord.workers.timetable.times import dues

TICK_S = 0.01  # of CPU times
ZONES = ("Europe/Berlin", "Asia/Shanghai", "Asia/Kolkata", "America/New_York")
TODAY = datetime.now(UTC).date()
REQUESTS = {
    "yesterday": "due-times?day=yesterday",
    "today": "due-times",
    "today, folded as in the calendar": "due-times?fold=true",
    "the totals of a week": (
        f"due-times?day={TODAY - timedelta(3)}&last_day={TODAY + timedelta(3)}&totals=true&limit=1"
    ),
    "tomorrow, in India": "due-times?day=tomorrow&zone=Asia/Kolkata",
    "yesterday, with totals": "due-times?day=yesterday&totals=true",
    "yesterday, with a search": "due-times?day=yesterday&search=offer+1234",
    "yesterday, only failed": "due-times?day=yesterday&outcome=failed",
    "schedules, with a search": "schedules?search=offer+1234",
    "schedules, by next due time": "schedules?sort=next",
    "schedules, only failed": "schedules?failed=true",
}


def keys_of(number: int, now_unix_ms: int, days: int) -> Iterator[TxnOp]:
    """Yield what an edit, the steward and workers leave of one schedule."""
    at, since, name = SchedulePlaces(Places()), now_unix_ms - days * DAY_MS, f"push-{number:05}"
    rule = Cron(f"{number % 12 * 5} {7 + number // 12 % 14} * * *", ZONES[number // 168 % 4])
    job = Job("push", {"text": f"Offer {number}: free delivery until Sunday", "audience": "all"})
    schedule = Schedule(name, job, rule, title=f"Campaign {number // 100}", edited_unix_ms=since)
    times = [*dues(rule, since, now_unix_ms)]
    yield ops.put(at.spec(name), encode(schedule))
    yield ops.put(at.history(name), encode(Edit("set", schedule, at_unix_ms=since)), sequence=True)
    yield ops.put(at.state(name), encode_state(ScheduleState(now_unix_ms, firings=len(times))))
    for run, due in enumerate(times, 1):
        started = f"default:5{number * days + run:016x}0000".encode()
        outcome = RunOutcome("done" if number % 100 else "failed", due)
        yield ops.put(
            at.fired_run(name, run) + started, encode(Interval(due, Cause.DUE, due, due - DAY_MS))
        )
        yield ops.put(at.space.run_outcome(name, run), msgspec.json.encode(outcome))


async def fill(endpoints: str, schedules: int, days: int) -> None:
    """Write all schedules, and then their runs."""
    now_unix_ms = round(time.time() * 1000)
    each = [[*keys_of(number, now_unix_ms, days)] for number in range(schedules)]
    async with aio.connect(endpoints, timeout=120) as client:
        for part in (slice(3), slice(3, None)):
            steps = [step for keys in each for step in keys[part]]
            for first in range(0, len(steps), 1_000):
                await client.txn(success=steps[first : first + 1_000])


def measure(
    http: httpx.Client, pids: list[int], path: str, body: Any = None
) -> tuple[float, float]:
    """Return the seconds that a request takes, and the processor seconds of some processes."""

    def used_s() -> float:
        return sum(sum(psutil.Process(pid).cpu_times()[:2]) for pid in pids)

    began_s, before_s = time.monotonic(), used_s()
    (http.get(path) if body is None else http.post(path, json=body)).raise_for_status()
    return time.monotonic() - began_s, used_s() - before_s


def show(what: str, *samples: tuple[float, float]) -> None:
    """Print the medians."""
    wall_s, cpu_s = map(statistics.median, zip(*samples, strict=True))
    click.echo(f"{what}: {wall_s:.2f} s; CPU {cpu_s:.2f} s")


def first_request_s(endpoints: str, member: int, python: str, path: str) -> float:
    """Return the processor seconds that the first request to a new console takes."""
    with (
        served(endpoints, python) as (address, pid),
        httpx.Client(base_url=f"{address}/api/v1/", timeout=600) as http,
    ):
        return measure(http, [pid, member], path)[1]


def compare(endpoints: str, member: int, other: str, rounds: int) -> None:
    """Print the medians of both environments, and that of their ratios with its range."""
    for day in ("today", "yesterday"):
        first_s = partial(first_request_s, endpoints, member)
        path = f"due-times?day={day}"
        pairs = [
            (first_s(sys.executable, f"{path}&fold=true"), first_s(other, path))
            for _ in range(rounds)
        ]
        own_s, other_s = map(statistics.median, zip(*pairs, strict=True))
        ratios = sorted(own / max(theirs, TICK_S) for own, theirs in pairs)
        click.echo(
            f"{day}, at first: CPU {own_s:.2f} s beside {other_s:.2f} s; "
            f"ratio {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})"
        )


@click.command(help=__doc__)
@click.option("--schedules", default=20_000, show_default=True)
@click.option("--days", default=4, show_default=True, help="For how long they have run.")
@click.option("--rows", default=2_000, show_default=True, help="Of the import.")
@click.option("--against", metavar="PYTHON", help="That of an environment with another version.")
@click.option("--rounds", default=5, show_default=True, help="Of the comparison.")
def main(schedules: int, days: int, rows: int, against: str | None, rounds: int) -> None:
    """Measure each request."""
    with tempfile.TemporaryDirectory() as folder, started_cluster(Path(folder), nodes=1) as cluster:
        asyncio.run(fill(cluster.endpoints, schedules, days))
        if against:
            compare(cluster.endpoints, cluster.pid("n1") or 0, against, rounds)
            return
        with (
            served(cluster.endpoints) as (address, pid),
            httpx.Client(base_url=f"{address}/api/v1/", timeout=600) as http,
        ):
            pids = [pid, cluster.pid("n1") or 0]
            show("the first day after the console's start", measure(http, pids, "due-times"))
            for what, path in REQUESTS.items():
                show(what, *(measure(http, pids, path) for _ in range(3)))
            day = time.strftime("%Y-%m-%d", time.gmtime(time.time() - (days - 1) * 86_400))
            show(f"{days - 1} days ago, at first", measure(http, pids, f"due-times?day={day}"))
            lines = (f"new-{number},push,daily,09:00,Offer {number}\n" for number in range(rows))
            text = "name,job,days,time,args.text\n" + "".join(lines)
            body = {"file": base64.b64encode(text.encode()).decode()}
            for what, path in (("preview", "import/preview"), ("import", "import")):
                show(
                    f"{what} of {rows} rows", measure(http, pids, f"schedule-changes/{path}", body)
                )
            click.echo(f"console: {psutil.Process(pid).memory_info().rss / 1e6:.0f} MB")


if __name__ == "__main__":
    main()
