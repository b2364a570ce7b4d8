"""Routes for the last day's job statistics: counts, waiting times and running times."""

from typing import Any

from starlette.requests import Request

from coord.workers.console.chart_marks import ChartSubject, read_activity_marks
from coord.workers.console.console import Console, console_of
from coord.workers.console.operation import JsonObject, operation
from coord.workers.statistics.counts import (
    KEPT_MS,
    PERIOD_MS,
    Counts,
    Times,
    middle_ms,
    quantile_ms,
    total,
)
from coord.workers.statistics.reader import deployments
from coord.workers.worker_registry import read_worker_functions

_HOUR_MS = 3_600_000
_FIGURES = {
    **dict.fromkeys(("done", "retried", "dead"), int),
    **dict.fromkeys(("wait_p50_ms", "wait_p95_ms", "run_p50_ms", "run_p95_ms"), float | None),
}
_STATISTICS = {
    **{"unix_ms": int, "period_ms": int, "total": _FIGURES},
    **{"periods": [_FIGURES | {"unix_ms": int}], "marks": list[JsonObject]},
    **{name: [{"ms": float, "count": int}] for name in ("waits", "runs")},
    **dict.fromkeys(("queues", "workers", "limits"), list[str]),
}


@operation("GET /functions", answer=[_FIGURES | {"name": str}])
async def list_functions(request: Request, queue: str = "") -> list[dict[str, Any]]:
    """Return the functions that have run, or that a live worker knows, with their totals."""
    console = console_of(request)
    totals: dict[str, Counts] = {}
    for period in (await console.statistics.last_day()).values():
        for function_counts in period.of(queue, ""):
            totals.setdefault(function_counts.name, Counts()).add(function_counts)
    workers = [] if queue else await read_worker_functions(console.jobs.client, console.jobs.places)
    names = {
        name
        for registration in workers
        if registration.known
        for name in registration.known.functions
    }
    return [
        {"name": name, **_summarize_counts(totals.get(name, Counts()))}
        for name in sorted({*totals, *names})
    ]


@operation("GET /statistics", answer=_STATISTICS)
async def show_statistics(request: Request, queue: str = "", name: str = "") -> dict[str, Any]:
    """Return statistics for a `queue`, a function `name` or all jobs, in total and by period."""
    console = console_of(request)
    periods = await console.statistics.last_day()
    now_unix_ms = console.jobs.job_space.timer.now_unix_ms()
    counts = {
        start_unix_ms: total(period.of(queue, name)) for start_unix_ms, period in periods.items()
    }
    first_unix_ms = min([*counts, (now_unix_ms - _HOUR_MS) // PERIOD_MS * PERIOD_MS])
    totals = total(counts.values())
    live_workers = await read_worker_functions(console.jobs.client, console.jobs.places)
    eligible_workers = [
        registration
        for registration in live_workers
        if (not queue or registration.worker.runs(queue))
        and (not registration.known or name in ("", *registration.known.functions))
    ]
    limits = {
        limit
        for registration in eligible_workers
        if name and registration.known
        for limit in registration.known.functions[name].limits
    }
    queues = {
        function_counts.queue
        for period in periods.values()
        for function_counts in period.of(queue, name)
    }
    subject = ChartSubject(name, {queue} if queue else queues, limits) if queue or name else None
    releases = [
        {"unix_ms": start_unix_ms, "kind": "release", "text": f"new release {tags}".strip()}
        for start_unix_ms, tags in deployments(periods)
    ]
    return {
        "unix_ms": now_unix_ms,
        "period_ms": PERIOD_MS,
        "total": _summarize_counts(totals),
        "periods": [
            {"unix_ms": start_unix_ms, **_summarize_counts(counts.get(start_unix_ms, Counts()))}
            for start_unix_ms in range(first_unix_ms, now_unix_ms + 1, PERIOD_MS)
        ],
        "waits": _build_histogram(totals.waits),
        "runs": _build_histogram(totals.runs),
        "queues": sorted(queues),
        "workers": [registration.worker.name for registration in eligible_workers],
        "limits": sorted(limits),
        "marks": [*releases, *await read_activity_marks(console, now_unix_ms - KEPT_MS, subject)],
    }


async def read_last_hour(console: Console) -> dict[str, Any]:
    """Return the figures of all queues in the current period and the hour before it."""
    periods = await console.statistics.last_hour()
    now_unix_ms = console.jobs.job_space.timer.now_unix_ms()
    first_unix_ms = (now_unix_ms - _HOUR_MS) // PERIOD_MS * PERIOD_MS
    counts = {
        start_unix_ms: total(periods[start_unix_ms].of("", "") if start_unix_ms in periods else ())
        for start_unix_ms in range(first_unix_ms, now_unix_ms + 1, PERIOD_MS)
    }
    return {
        "period_ms": PERIOD_MS,
        "total": _summarize_counts(total(counts.values())),
        "periods": [
            {"unix_ms": start_unix_ms, **_summarize_counts(period_counts)}
            for start_unix_ms, period_counts in counts.items()
        ],
        "marks": await read_activity_marks(console, first_unix_ms),
    }


def _summarize_counts(counts: Counts) -> dict[str, Any]:
    """Return the outcome counts, and the median and p95 of waiting and running times."""
    quantiles = {
        f"{phase}_p{percent}_ms": quantile_ms(times, percent / 100)
        for phase, times in (("wait", counts.waits), ("run", counts.runs))
        for percent in (50, 95)
    }
    return {"done": counts.done, "retried": counts.retried, "dead": counts.dead, **quantiles}


def _build_histogram(times: Times) -> list[dict[str, float]]:
    buckets = range(min(times), max(times) + 1) if times else ()
    return [{"ms": middle_ms(bucket), "count": times.get(bucket, 0)} for bucket in buckets]
