"""Deletes a schedule with all its keys, on request or some time after its last run.

A schedule is kept while it is paused, if its last scheduled time was missed, or if its last run did
not succeed. If an edit ended the schedule early, it is kept as long as its declaration has future
scheduled times.
"""

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.reconcile.kind import decode_record, record_key
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.scheduler.runs import read_runs
from coord.workers.schedules.scheduler.starting import ScheduleSnapshot, unchanged
from coord.workers.timetable.intervals import read_fired
from coord.workers.timetable.times import next_due


def build_delete_ops(places: SchedulePlaces, name: str) -> list[TxnOp]:
    """Return the operations that delete a schedule with its state and histories."""
    keys = (
        places.spec(name),
        places.state(name),
        places.seen(name),
        places.backfill(name),
        places.missed_deadline(name),
        places.missed_due(name),
    )
    prefixes: tuple[bytes, ...] = (
        places.history(name),
        places.fired_runs(name),
        places.space.run_outcomes(name),
    )
    prefixes += (places.space.openings(name), places.space.day_signals(name))
    prefixes += (places.space.items(name), places.space.vanished_items + name.encode() + b"/")
    prefixes += (places.misses(name), places.space.expired_dues_of(name))
    return [*map(ops.delete, keys), *(ops.delete(prefix, prefix=True) for prefix in prefixes)]


def build_expiry_txn(places: SchedulePlaces, snapshot: ScheduleSnapshot) -> PendingTxn:
    """Return the transaction that deletes a schedule if it is still idle and unchanged."""
    name = snapshot.schedule.name
    idle_guards = (
        ops.missing(places.schedule_unique(name), prefix=True),
        ops.missing(places.backfill(name)),
    )
    delete_declaration = ops.delete(record_key(places.space, "schedule", name))
    return PendingTxn(
        (*unchanged(places, snapshot), *idle_guards),
        (*build_delete_ops(places, name), delete_declaration),
    )


async def read_expiry_unix_ms(job_space: JobSpace, snapshot: ScheduleSnapshot) -> int | None:
    """Return the earliest time at which a schedule expires; None if it currently cannot.

    A schedule whose last scheduled time failed or was missed is kept, so that somebody notices.
    """
    schedule = snapshot.schedule
    state = snapshot.state
    if not schedule.forget_after_ms or state is None or schedule.paused or snapshot.backfill:
        return None
    if state.owed or next_due(schedule.rule, state.settled_unix_ms) is not None:
        return None
    places = SchedulePlaces(job_space.places)
    latest_runs = await read_fired(job_space.client, places.space, schedule.name, state.firings - 1)
    for run in await read_runs(job_space, schedule, latest_runs):
        if run.state == "done" and next_due(schedule.rule, run.due_unix_ms) is None:
            due = await _read_next_declared_time(job_space, schedule.name) or 0
            return max(run.ended_unix_ms, schedule.edited_unix_ms, due) + schedule.forget_after_ms
    return None


async def _read_next_declared_time(job_space: JobSpace, name: str) -> int | None:
    """Return the next scheduled time under the schedule's declaration; None if it has none.

    If an edit has ended the schedule early, deleting it before this time would let its source
    create it again, and run it.
    """
    with if_permitted():
        kv = only(await job_space.client.get(record_key(job_space.places, "schedule", name)))
        record = decode_record(kv.value) if kv else None
        if record and not record.has_left and (declared := decode_schedule(record.value)):
            return next_due(declared.rule, job_space.timer.now_unix_ms())
    return None
