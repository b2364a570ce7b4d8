"""Routes for the last day's job statistics: counts, waiting times and running times."""

from typing import Any

import msgspec
from starlette.requests import Request

from coord.workers.console.chart_marks import ChartMark, ChartSubject, read_activity_marks
from coord.workers.console.console import Console, console_of
from coord.workers.console.operation import operation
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


class Figures(msgspec.Struct):
    """The outcomes of attempts, with the median and p95 of their waiting and running times."""

    done: int
    retried: int
    dead: int
    wait_p50_ms: float | None
    wait_p95_ms: float | None
    run_p50_ms: float | None
    run_p95_ms: float | None


class FunctionFigures(Figures):
    """The figures of one function."""

    name: str


class PeriodFigures(Figures):
    """The figures of the period that begins at `unix_ms`."""

    unix_ms: int


class HistogramBar(msgspec.Struct):
    """The number of attempts with a time of about `ms`."""

    ms: float
    count: int


class FigureSeries(msgspec.Struct):
    """Figures in total and by period, with the changes in that time."""

    period_ms: int
    total: Figures
    periods: list[PeriodFigures]
    marks: list[ChartMark]


class JobStatistics(FigureSeries):
    """The last day of some jobs, with the queues, workers and limits that they use."""

    unix_ms: int
    waits: list[HistogramBar]
    runs: list[HistogramBar]
    queues: list[str]
    workers: list[str]
    limits: list[str]


@operation("GET /functions")
async def list_functions(request: Request, queue: str = "") -> list[FunctionFigures]:
    """Return the functions that have run, or that a live worker knows, with their totals."""
    console = console_of(request)
    totals: dict[str, Counts] = {}
    for period in (await console.statistics.last_day()).values():
        for function_counts in period.of(queue, ""):
            totals.setdefault(function_counts.name, Counts()).add(function_counts)
    workers = [] if queue else await read_worker_functions(console.jobs.client, console.jobs.places)
    names = {*registration.known.functions for registration in workers if registration.known}
    return [
        FunctionFigures(name=name, **_summarize_counts(totals.get(name, Counts())))
        for name in sorted({*totals, *names})
    ]


@operation("GET /statistics")
async def show_statistics(request: Request, queue: str = "", name: str = "") -> JobStatistics:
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
        *registration.known.functions[name].limits
        for registration in eligible_workers
        if name and registration.known
    }
    queues = {
        function_counts.queue
        for period in periods.values()
        for function_counts in period.of(queue, name)
    }
    subject = ChartSubject(name, {queue} if queue else queues, limits) if queue or name else None
    releases = [
        ChartMark(start_unix_ms, "release", f"new release {tags}".strip())
        for start_unix_ms, tags in deployments(periods)
    ]
    return JobStatistics(
        unix_ms=now_unix_ms,
        period_ms=PERIOD_MS,
        total=Figures(**_summarize_counts(totals)),
        periods=[
            PeriodFigures(
                unix_ms=start_unix_ms, **_summarize_counts(counts.get(start_unix_ms, Counts()))
            )
            for start_unix_ms in range(first_unix_ms, now_unix_ms + 1, PERIOD_MS)
        ],
        waits=_build_histogram(totals.waits),
        runs=_build_histogram(totals.runs),
        queues=sorted(queues),
        workers=[registration.worker.name for registration in eligible_workers],
        limits=sorted(limits),
        marks=[*releases, *await read_activity_marks(console, now_unix_ms - KEPT_MS, subject)],
    )


async def read_last_hour(console: Console) -> FigureSeries:
    """Return the figures of all queues in the current period and the hour before it."""
    periods = await console.statistics.last_hour()
    now_unix_ms = console.jobs.job_space.timer.now_unix_ms()
    first_unix_ms = (now_unix_ms - _HOUR_MS) // PERIOD_MS * PERIOD_MS
    counts = {
        start_unix_ms: total(periods[start_unix_ms].of("", "") if start_unix_ms in periods else ())
        for start_unix_ms in range(first_unix_ms, now_unix_ms + 1, PERIOD_MS)
    }
    return FigureSeries(
        period_ms=PERIOD_MS,
        total=Figures(**_summarize_counts(total(counts.values()))),
        periods=[
            PeriodFigures(unix_ms=start_unix_ms, **_summarize_counts(period_counts))
            for start_unix_ms, period_counts in counts.items()
        ],
        marks=await read_activity_marks(console, first_unix_ms),
    )


def _summarize_counts(counts: Counts) -> dict[str, Any]:
    """Return the fields of `Figures`."""
    quantiles = {
        f"{phase}_p{percent}_ms": quantile_ms(times, percent / 100)
        for phase, times in (("wait", counts.waits), ("run", counts.runs))
        for percent in (50, 95)
    }
    return {"done": counts.done, "retried": counts.retried, "dead": counts.dead, **quantiles}


def _build_histogram(times: Times) -> list[HistogramBar]:
    buckets = range(min(times), max(times) + 1) if times else ()
    return [HistogramBar(middle_ms(bucket), times.get(bucket, 0)) for bucket in buckets]
