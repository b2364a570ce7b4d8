"""Notices the waiting due times that a program of 0.4.0 drops when it writes a schedule's state.

That release knows of one waiting due time at most, and takes a schedule with `queue_all` for none.
It counts nothing of this, so the steward compares the state with a copy from its last step.
"""

from itertools import dropwhile

from msgspec.structs import replace

from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.events import EventType, LifecycleEvent
from coord.workers.jobs.run_info import local_time
from coord.workers.schedules.edits import read_history
from coord.workers.schedules.firing import ScheduleSnapshot, seen_with
from coord.workers.schedules.keys import ScheduleKeys
from coord.workers.schedules.owed import count_owed
from coord.workers.schedules.runs import read_firings
from coord.workers.schedules.schedule import Overlap, Schedule, ScheduleState
from coord.workers.schedules.times import count_dues, previous_due


async def dropped_since(
    client: KeyStore, places: ScheduleKeys, known: ScheduleSnapshot
) -> tuple[int, int]:
    """Return how many due times have vanished since the steward's last step, and the last one."""
    seen, state, name = known.seen, known.state, known.schedule.name
    if seen is None or state is None or seen_with(known, state):  # 0.4.0 writes no such state
        return 0, 0
    history = await read_history(client, places, name)
    edits = [each.edit for each in dropwhile(lambda it: it.revision != seen.revision, history)]
    if not edits or (then := edits[0].schedule) is None:  # the copy is of a deleted namesake
        return 0, 0
    before = seen.state
    waiting, last = count_owed(before), before.owed[-1].last_unix_ms if before.owed else 0
    if then.overlap is Overlap.QUEUE_ALL:
        ends = (each.at_unix_ms for each in edits if not _owes_alike(each.schedule, then))
        until_unix_ms = min([state.settled_unix_ms, *ends])
        if undecided := count_dues(then.rule, before.settled_unix_ms, until_unix_ms):
            waiting, last = waiting + undecided, previous_due(then.rule, until_unix_ms + 1) or last
    fired = await read_firings(client, places, name, before.firings)
    decided = _counted(state) - _counted(before) - sum(each.firing.is_requested for each in fired)
    return max(waiting - count_owed(state) - decided, 0), last


def with_dropped(state: ScheduleState, count: int, now_unix_ms: int) -> ScheduleState:
    """Return a state in which dropped due times are counted."""
    missed, dropped = state.missed + count, state.dropped + count
    return replace(state, missed=missed, dropped=dropped, dropped_unix_ms=now_unix_ms)


def dropped_event(
    schedule: Schedule, count: int, due_unix_ms: int, now_unix_ms: int
) -> LifecycleEvent:
    """Return the event that tells of them."""
    return LifecycleEvent(
        EventType.SCHEDULE_SKIPPED,
        schedule.name,
        subject="",
        unix_ms=now_unix_ms,
        cause=f"due times: {count} dropped by a program of an older version while they waited",
        schedule=schedule.name,
        due=local_time(due_unix_ms, schedule.rule.zone),
    )


def _owes_alike(schedule: Schedule | None, then: Schedule) -> bool:
    return schedule is not None and (schedule.rule, schedule.overlap) == (then.rule, then.overlap)


def _counted(state: ScheduleState) -> int:
    return state.firings + state.skipped + state.missed
