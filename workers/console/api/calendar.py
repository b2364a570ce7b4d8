"""Routes that list scheduled runs by day, hour and month, and act on selected runs."""

import asyncio
from typing import Annotated

import msgspec
from starlette.requests import Request

from coord.workers.actions.plan import Plan
from coord.workers.actions.schedule_runs import apply_to_occurrences, plan_occurrences
from coord.workers.console.console import console_of, schedules_with_app
from coord.workers.console.operation import After, Body, JsonObject, operation
from coord.workers.schedules.bulk_actions.occurrence_actions import (
    OCCURRENCES_MAX,
    OccurrenceAction,
    OccurrenceResult,
)
from coord.workers.schedules.queries.day_list import PAGE_DUE_TIMES, DayPage
from coord.workers.schedules.queries.due_times import Outcome
from coord.workers.schedules.schedule import Rule
from coord.workers.timetable.days import due_days, first_due_times, month_of

HOUR_MS = 3_600_000
HOURS = 24
COUNT_MAX = 10  # scheduled times counted in an hour; means "10 or more"


OccurrenceId = Annotated[str, msgspec.Meta(examples=["nightly/2031-03-03T03:00:00Z"])]


class SelectedOccurrences(Body, frozen=True):
    """An action on rows of /due-times, each identified by its `occurrence` field.

    A move needs `to`: a time, or a day if each occurrence should keep its time of day. `to` is in
    `zone`, which defaults to each schedule's time zone. With `again`, a send also includes
    occurrences that have already succeeded.

    With the day `shift_from`, each occurrence moves by the number of days from that day to `to`.
    Pass the `revision` of a preview as `until_revision` to reject schedules edited since then.
    """

    action: OccurrenceAction
    occurrences: Annotated[list[OccurrenceId], msgspec.Meta(max_length=OCCURRENCES_MAX)]
    to: str | None = None
    zone: str = ""
    again: bool = False
    why: str = ""
    shift_from: str | None = None
    until_revision: int | None = None


class HourCounts(msgspec.Struct):
    """The number of a schedule's runs in each hour, up to `count_max`."""

    name: str
    counts: list[int]


class HourCalendar(msgspec.Struct):
    """The runs of the 24 hours from `first_unix_ms` on."""

    first_unix_ms: int
    count_max: int
    schedules: list[HourCounts]


class DayTimes(msgspec.Struct):
    """The first upcoming `times` of a schedule on one day, and whether it has `more`."""

    name: str
    times: tuple[int, ...]
    more: bool


class MonthCalendar(msgspec.Struct):
    """The upcoming runs of one month, by day."""

    month: str
    days: dict[str, list[DayTimes]]


async def _plan_occurrences(request: Request, body: SelectedOccurrences) -> Plan:
    return await plan_occurrences(schedules_with_app(request), **msgspec.structs.asdict(body))


@operation("POST /bulk/occurrences", plan=_plan_occurrences)
async def change_occurrences(
    request: Request, body: SelectedOccurrences, plan: Plan | None = None
) -> OccurrenceResult:
    """Send, skip, move or restore occurrences; one that is rejected does not stop the others."""
    store = schedules_with_app(request)
    options: JsonObject = msgspec.structs.asdict(body) | {"by": console_of(request).user}
    if plan is None:
        return await store.act_on_occurrences(**options)
    del options["occurrences"]
    return await apply_to_occurrences(store, plan, **options)


@operation("POST /bulk/occurrences/preview", only_reads=True)
async def preview_occurrences(request: Request, body: SelectedOccurrences) -> OccurrenceResult:
    """Return what an action on occurrences would do, and which of them it would reject."""
    return await schedules_with_app(request).act_on_occurrences(
        **msgspec.structs.asdict(body), dry_run=True
    )


@operation("GET /due-times")
async def list_due_times(
    request: Request,
    day: Annotated[str, msgspec.Meta(examples=["2027-03-01", "yesterday"])] = "today",
    zone: str = "UTC",
    search: str = "",
    outcome: tuple[Outcome, ...] = (),
    name: str = "",
    after: After = "",
    limit: Annotated[int, msgspec.Meta(ge=1, le=1_000)] = PAGE_DUE_TIMES,
    totals: bool = False,
    last_day: str = "",
    at_unix_ms: int = 0,
    fold: bool = False,
    pipelines: bool = True,
) -> DayPage:
    """Return a page of one day's occurrences for all schedules, with the text of each.

    `outcome` can be given several times. `name` selects one schedule, even a `frequent` one.
    `totals` also counts the whole day by outcome, which takes longer.
    `last_day` extends the list to up to 31 days. `fold` summarizes lines with the same time in
    `groups`, and `at_unix_ms` lists the lines of one such time. `pipelines=false` omits pipelines.
    """
    return await console_of(request).schedules.day(
        day,
        zone,
        text=search,
        outcomes=outcome,
        name=name,
        after=after,
        limit=limit,
        totals=totals,
        last_day=last_day,
        at_unix_ms=at_unix_ms,
        fold=fold,
        pipelines=pipelines,
    )


@operation("GET /calendar", name="show_calendar")
async def show(request: Request) -> HourCalendar:
    """Return the start of the current hour, and the schedules due in the next 24 hours."""
    store = console_of(request).schedules
    now_unix_ms = store.timer.now_unix_ms()
    first_unix_ms = now_unix_ms - now_unix_ms % HOUR_MS
    rows = []
    for status in await store.list():
        if not status.schedule.paused:
            counts = _count_runs_by_hour(status.schedule.rule, now_unix_ms, first_unix_ms)
            if any(counts):
                rows.append(HourCounts(status.schedule.name, counts))
        await asyncio.sleep(0)  # cron rules take a while; let other requests run
    return HourCalendar(first_unix_ms, COUNT_MAX, rows)


@operation("GET /calendar/month")
async def show_month(request: Request, month: str = "", zone: str = "UTC") -> MonthCalendar:
    """Return one month's upcoming runs of all active schedules, grouped by day."""
    store = console_of(request).schedules
    now_unix_ms = store.timer.now_unix_ms()
    dates = month_of(month, zone, now_unix_ms)
    days: dict[str, list[DayTimes]] = {}
    for status in await store.list():
        if not status.schedule.paused:
            for day, day_summary in due_days(status.schedule.rule, dates, now_unix_ms).items():
                days.setdefault(day, []).append(DayTimes(status.schedule.name, **day_summary))
        await asyncio.sleep(0)
    return MonthCalendar(dates[0].month, days)


def _count_runs_by_hour(rule: Rule, now_unix_ms: int, first_unix_ms: int) -> list[int]:
    """Count a rule's future runs in each of 24 hours, up to COUNT_MAX per hour."""
    counts = []
    for hour in range(HOURS):
        start = max(now_unix_ms, first_unix_ms + hour * HOUR_MS - 1)
        end = first_unix_ms + (hour + 1) * HOUR_MS - 1
        counts.append(len(first_due_times(rule, start, end, COUNT_MAX)))
    return counts
