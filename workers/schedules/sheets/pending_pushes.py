"""Finds the pushes that have not reached everybody yet: upcoming, overdue and half-sent ones."""

from collections.abc import Iterable, Sequence
from typing import Literal

from coord.recipes.parts.interfaces import only
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import DAY_MS
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.pauses.gaps import without_stops
from coord.workers.schedules.schedule import Once, Schedule
from coord.workers.schedules.scheduler.runs import read_runs
from coord.workers.schedules.scheduler.stored_form import decode_state
from coord.workers.timetable.intervals import read_fired
from coord.workers.timetable.times import next_due

PushState = Literal["upcoming", "half-sent", "unsent", "over"]
"""A push is "unsent" for a week after its time has passed without a run."""
PAIRABLE: tuple[PushState, ...] = ("upcoming", "half-sent")
RECENT_MS = 7 * DAY_MS
_HALF_SENT = ("waiting", "running", "sending", "stopped", "cancelled")
OVERDUE = "it is overdue, and is sent as soon as a worker runs, unless it is too late by then"


async def read_push_states(
    context: EditContext, schedules: Sequence[Schedule]
) -> dict[str, PushState]:
    """Return the state of each schedule, by name. A skipped or paused one can be upcoming."""
    now_unix_ms = context.timer.now_unix_ms()
    job_space = context.job_space
    overdue = await read_overdue_times(context, schedules)

    async def read(schedule: Schedule) -> PushState:
        rule = without_stops(schedule.rule)
        last_runs = []
        if isinstance(rule, Once):
            fired = await read_fired(context.client, job_space.places, schedule.name)
            last_runs = await read_runs(job_space, schedule, fired[-1:])
        if any(run.state in _HALF_SENT for run in last_runs):
            return "half-sent"
        if next_due(rule, now_unix_ms) or schedule.name in overdue:
            return "upcoming"
        is_recent = isinstance(rule, Once) and next_due(rule, now_unix_ms - RECENT_MS)
        return "unsent" if is_recent and not last_runs else "over"

    states = await with_each(schedules, read)
    return {schedule.name: state for schedule, state in zip(schedules, states, strict=True)}


async def read_overdue_times(context: EditContext, schedules: Iterable[Schedule]) -> dict[str, int]:
    """Return the scheduled time of each overdue single push among some schedules, by name."""
    now_unix_ms = context.timer.now_unix_ms()
    overdue = {}

    async def read(schedule: Schedule) -> None:
        kv = only(await context.client.get(context.places.state(schedule.name)))
        state = decode_state(kv.value, schedule.rule) if kv else None
        if state and (due := next_due(schedule.rule, state.settled_unix_ms)) is not None:
            overdue[schedule.name] = due

    past = [
        schedule
        for schedule in schedules
        if isinstance(schedule.rule, Once)
        and not schedule.paused
        and next_due(schedule.rule, now_unix_ms) is None
    ]
    await with_each(past, read)
    return overdue
