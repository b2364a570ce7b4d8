"""Finds the single pushes whose time has come, but that no worker has started yet."""

from collections.abc import Iterable

from coord.recipes.parts.interfaces import only
from coord.workers.jobs.concurrently import with_each
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.schedule import Once, Schedule
from coord.workers.schedules.scheduler.stored_form import decode_state
from coord.workers.timetable.times import next_due

OVERDUE = "it is overdue, and is sent as soon as a worker runs, unless it is too late by then"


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
