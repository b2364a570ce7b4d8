"""The state of the cluster, and what needs the attention of a person."""

from typing import Any

import msgspec
from starlette.requests import Request

from coord.workers.console.api.statistics import FigureSeries, read_last_hour
from coord.workers.console.chart_marks import ChartMark, read_activity_marks
from coord.workers.console.console import console_of
from coord.workers.console.needs import ACKNOWLEDGED, Need, find_needs, find_overdue_pushes
from coord.workers.console.operation import JsonObject, operation
from coord.workers.console.overview_cache import Sample
from coord.workers.doctor.failed_pushes import FailedPushes, find_failed_pushes
from coord.workers.jobs.queries.error_groups import ErrorGroup
from coord.workers.overview.text import as_json, head
from coord.workers.overview.values import soonest_schedules
from coord.workers.schedules.sheets.schedule_labels import schedule_label


class HeadLine(msgspec.Struct):
    """A line of the summary."""

    text: str
    bad: bool


class ShownOverview(msgspec.Struct):
    """The JSON of `coord top`, followed by the fields of the console's overview."""

    unix_ms: int
    revision: int
    steward: str
    members: list[JsonObject]
    listed: list[list[Any]]
    queues: list[JsonObject]
    jobs: dict[str, int]
    workers: list[JsonObject]
    unrun: list[JsonObject]
    unrun_count: int
    errors: list[ErrorGroup]
    progress: dict[str, JsonObject]
    pipelines: list[JsonObject]
    pipelines_count: int
    schedules: list[JsonObject]
    schedules_count: int
    head: list[HeadLine]
    needs: list[Need]
    acknowledged: list[Need]
    titles: dict[str, str]
    queues_count: int
    failed_pushes: dict[str, FailedPushes]
    last_hour: FigureSeries
    samples: list[Sample]
    marks: list[ChartMark]


@operation("GET /overview", name="show_overview")
async def show(request: Request) -> ShownOverview:
    """Return what `coord top` shows, what needs attention, and samples for the charts."""
    console = console_of(request)
    overview, rates = await console.overviews.read()
    needs = await find_needs(console, overview)
    needs += find_overdue_pushes(overview, needs)
    samples = list(console.overviews.samples)
    first_unix_ms = min((sample.unix_ms for sample in samples), default=overview.unix_ms)
    return ShownOverview(
        **as_json(overview, rates),
        head=[HeadLine(text, is_bad) for text, is_bad in head(overview)],
        needs=[need for need in needs if need.severity != ACKNOWLEDGED],
        acknowledged=[need for need in needs if need.severity == ACKNOWLEDGED],
        titles={
            listed.schedule.name: schedule_label(listed.schedule)
            for listed in soonest_schedules(overview.schedules)
        },
        queues_count=overview.queues_count,
        failed_pushes=await find_failed_pushes(console.jobs.job_space, overview.errors),
        last_hour=await read_last_hour(console),
        samples=samples,
        marks=await read_activity_marks(console, first_unix_ms),
    )
