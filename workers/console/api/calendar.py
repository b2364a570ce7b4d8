"""`/api/calendar`: how often each schedule is due in each of the next 24 hours."""

import asyncio
from itertools import islice
from typing import Any

from starlette.requests import Request
from starlette.routing import Route

from coord.workers.console.console import console_of
from coord.workers.console.responses import get
from coord.workers.schedules.schedule import Rule
from coord.workers.schedules.times import dues

HOUR_MS = 3_600_000
HOURS = 24
COUNT_MAX = 10  # due times counted in an hour; means "10 or more"
SCHEDULES_MAX = 50


async def show(request: Request) -> dict[str, Any]:
    """Return the start of the current hour, and the schedules due in the next 24 hours."""
    store = console_of(request).schedules
    now_unix_ms = store.timer.now_unix_ms()
    first_unix_ms = now_unix_ms - now_unix_ms % HOUR_MS
    found = []
    for listed in (await store.list())[:SCHEDULES_MAX]:
        if not listed.schedule.paused:
            counts = _by_hour(listed.schedule.rule, now_unix_ms, first_unix_ms)
            if any(counts):
                found.append({"name": listed.schedule.name, "counts": counts})
        await asyncio.sleep(0)  # cron rules take a while; let other requests run
    return {"first_unix_ms": first_unix_ms, "count_max": COUNT_MAX, "schedules": found}


def _by_hour(rule: Rule, now_unix_ms: int, first_unix_ms: int) -> list[int]:
    counts = []
    for hour in range(HOURS):
        start = max(now_unix_ms, first_unix_ms + hour * HOUR_MS - 1)
        end = first_unix_ms + (hour + 1) * HOUR_MS - 1
        counts.append(sum(1 for _ in islice(dues(rule, start, end), COUNT_MAX)))
    return counts


ROUTES: list[Route] = [get("/api/calendar", show)]
