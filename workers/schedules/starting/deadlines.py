"""The steward's chore for deadlines: reports each run that has not begun or succeeded in time.

The step that decides a due time also stores its deadlines, whether it fires or not. At the time of
a deadline, one transaction deletes it and, if it was missed, records that and emits the event.
"""

import asyncio
from collections.abc import Sequence

import structlog

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.parts.expiry import ExpiryLeases
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.lifecycle.events import EventType, LifecycleEvent, emit
from coord.workers.jobs.lifecycle.transitions import Move
from coord.workers.jobs.run_info import due_text, local_time
from coord.workers.jobs.site import Site
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Deadline, MissedDeadline, Schedule, decode, encode
from coord.workers.schedules.starting.runs import RunRecord, has_reached, read_firings, read_runs
from coord.workers.steward.chore import EarliestDueWatch, Tenure, make_moves

PAGE_DEADLINES = 64
_REASONS = {
    "waiting": "no job of it had begun",
    "running": "it was still running",
    "done": "it had ended before any of its jobs started",
    "failed": "it had failed",
    "cancelled": "it was cancelled",
    "expired": "it had expired",
    "unknown": "its outcome is not known",
}

log = structlog.get_logger("schedules")


class DeadlineChore:
    """The chore described in the module."""

    name = "deadlines"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer

    async def run(self, tenure: Tenure) -> None:
        """Check each deadline at its time, until cancelled."""
        places = SchedulePlaces(tenure.places)
        earliest = EarliestDueWatch(tenure.client, places.deadlines, _time_of)
        await earliest.run(lambda: self._check_all(tenure, places, earliest))

    async def _check_all(
        self, tenure: Tenure, places: SchedulePlaces, earliest: EarliestDueWatch
    ) -> None:
        site = Site(
            tenure.client, tenure.places, self._timer, ExpiryLeases(tenure.client, self._timer)
        )
        while True:
            earliest.clear()
            head = await tenure.client.get(places.deadlines, prefix=True, limit=PAGE_DEADLINES)
            # One for each schedule, because its deadlines share the record of the last miss.
            due: dict[bytes, KeyValue] = {}
            for kv in head.kvs:
                if _time_of(kv) <= self._timer.now_unix_ms():
                    due.setdefault(kv.key.rpartition(b"/")[2], kv)
            if due:
                moves = await asyncio.gather(*(_check(site, places, kv) for kv in due.values()))
                await make_moves(tenure, moves)
            else:
                await earliest.sleep(_time_of(head.kvs[0]) if head.kvs else None, self._timer)


async def _why_missed(site: Site, deadline: Deadline, runs: Sequence[RunRecord]) -> str:
    """Return why the runs of a due time have missed its deadline; "" if one has met it."""
    reached = [run for run in runs if await has_reached(site, run, deadline.kind)]
    # The check itself is late if there was no steward at the time.
    for run in reached:
        at_unix_ms = run.ended_unix_ms if deadline.kind == "finish_by" else run.fired_unix_ms
        if at_unix_ms <= deadline.at_unix_ms:
            return ""
    if reached:
        return "it was late"
    if runs:
        return _REASONS[runs[-1].state]
    return "its due time was skipped or missed, or waited for the previous run"


def _time_of(kv: KeyValue) -> int:
    deadline = decode(kv.value, Deadline)
    return 0 if deadline is None else deadline.at_unix_ms


async def _check(site: Site, places: SchedulePlaces, kv: KeyValue) -> Move:
    """Return the step that deletes a deadline, and reports it if it was missed."""
    done = Move((ops.modified(kv.key, "==", kv.mod_revision),), (ops.delete(kv.key),))
    deadline = decode(kv.value, Deadline)
    if deadline is None:
        log.error("invalid deadline in the store", key=kv.key)
        return done
    name = deadline.schedule
    spec, last = await read_keys(site.client, [places.spec(name), places.missed_deadline(name)])
    schedule = None if spec is None else decode_schedule(spec.value)
    if schedule is None or deadline.kind not in schedule.deadlines:
        return done
    firings = await read_firings(site.client, places, name, deadline.runs_before)
    own = [each for each in firings if each.firing.due_unix_ms == deadline.due_unix_ms]
    runs = await read_runs(site, schedule, own)
    if not (why := await _why_missed(site, deadline, runs)):
        return done
    if not runs and firings and firings[0].number > deadline.runs_before + 1:
        why = "it is no longer in the history; raise keep_runs of the schedule"
    before = None if last is None else decode(last.value, MissedDeadline)
    count = 1 if before is None else before.count + 1
    missed = MissedDeadline(deadline, _describe(schedule, deadline, why), count)
    log.warning("deadline missed", schedule=name, cause=missed.cause)
    counted = ops.modified(places.missed_deadline(name), "==", last.mod_revision if last else 0)
    report = _report(places, missed, schedule.rule.zone, str(runs[-1].id) if runs else "")
    return Move((*done.compare, counted), (*done.ops, *report))


def _describe(schedule: Schedule, deadline: Deadline, why: str) -> str:
    due = due_text(local_time(deadline.due_unix_ms, schedule.rule.zone))
    limit = due_text(local_time(deadline.at_unix_ms, schedule.rule.zone))
    verb = "finish" if deadline.kind == "finish_by" else "begin"
    return f"the run of {due} did not {verb} by {limit}: {why}"


def _report(places: SchedulePlaces, missed: MissedDeadline, zone: str, started: str) -> list[TxnOp]:
    deadline = missed.deadline
    event = LifecycleEvent(
        EventType.DEADLINE_MISSED,
        deadline.schedule,
        subject=started,
        unix_ms=deadline.at_unix_ms,
        cause=missed.cause,
        schedule=deadline.schedule,
        due=local_time(deadline.due_unix_ms, zone),
    )
    record = ops.put(places.missed_deadline(deadline.schedule), encode(missed))
    return [record, emit(places.space, event)]
