"""The steward's chore for deadlines: reports each run that has not begun or succeeded in time.

The step that decides a scheduled time also stores its deadlines, whether a run starts or not. When
a deadline arrives, one transaction deletes it and, if it was missed, records the miss and emits the
event.

- Deadlines also apply to scheduled times that were skipped or missed. After an outage, coord checks
  at least the last 32 scheduled times.
- Backfills, manual runs and scheduled times during a pause have no deadlines.
- A retry, or `run --due` for that day, meets the deadline if it succeeds in time.
- A changed deadline applies from the next scheduled time. A removed one is no longer checked.
"""

import asyncio
from collections.abc import Sequence

from attrs import evolve

from coord.client import ops
from coord.process.event_log import EventLog
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.families.membership import run_key
from coord.workers.jobs.families.run_state import JUDGED_STATES, judge_run
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.events import EventType, LifecycleEvent, emit
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.run_info import RunOutcome, due_text, local_time
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Deadline, MissedDeadline, Schedule, decode, encode
from coord.workers.schedules.scheduler.runs import RunRecord, has_reached, read_outcomes, read_runs
from coord.workers.steward.chore import EarliestDueWatch, Tenure, commit_txns
from coord.workers.timetable.intervals import read_fired

PAGE_DEADLINES = 64
_REASONS = {
    "waiting": "no job of it had begun",
    "running": "it was still running",
    "sending": "its spawned jobs had not ended",
    "stopped": "it was stopped",
    "partly_failed": "some of its spawned jobs had failed",
    "done": "it had ended before any of its jobs started",
    "failed": "it had failed",
    "cancelled": "it was cancelled",
    "expired": "it had expired",
    "unknown": "its outcome is not known",
}

log = EventLog("schedules")


class DeadlineChore:
    """The chore that reports runs which miss their `start_by` or `finish_by` deadline."""

    name = "deadlines"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer

    async def run(self, tenure: Tenure) -> None:
        """Check each deadline at its time, until cancelled."""
        places = SchedulePlaces(tenure.places)
        earliest = EarliestDueWatch(tenure.client, places.deadlines, _deadline_unix_ms)
        await earliest.run(lambda: self._check_all(tenure, places, earliest))

    async def _check_all(
        self, tenure: Tenure, places: SchedulePlaces, earliest: EarliestDueWatch
    ) -> None:
        """Check the deadlines that have arrived and sleep until the next, in an endless loop."""
        job_space = tenure.job_space
        while True:
            earliest.clear()
            first_page = await tenure.client.get(
                places.deadlines, prefix=True, limit=PAGE_DEADLINES
            )
            # Take one deadline per schedule, because its deadlines share the record of the last
            # miss.
            due_by_schedule: dict[bytes, KeyValue] = {}
            for kv in first_page.kvs:
                if _deadline_unix_ms(kv) <= self._timer.now_unix_ms():
                    due_by_schedule.setdefault(kv.key.rpartition(b"/")[2], kv)
            if due_by_schedule:
                moves = await asyncio.gather(
                    *(_build_check_txn(job_space, places, kv) for kv in due_by_schedule.values())
                )
                await commit_txns(tenure, moves)
            else:
                await earliest.sleep(
                    _deadline_unix_ms(first_page.kvs[0]) if first_page.kvs else None, self._timer
                )


async def _with_current_state(job_space: JobSpace, name: str, run: RunRecord) -> RunRecord:
    """Judge a run by its spawned jobs, which may have ended while there was no steward."""
    if run.state not in JUDGED_STATES:
        return run
    (outcome,) = await read_outcomes(job_space, [(name, run.number, run.id)])
    if outcome.state in JUDGED_STATES:
        verdict, _ = await judge_run(job_space, run_key(name, run.number, run.due_unix_ms), outcome)
        outcome = verdict if isinstance(verdict, RunOutcome) else RunOutcome("sending")
    return evolve(run, state=outcome.state, ended_unix_ms=outcome.ended_unix_ms)


async def _explain_miss(job_space: JobSpace, deadline: Deadline, runs: Sequence[RunRecord]) -> str:
    """Return why the runs of a scheduled time missed its deadline; "" if one met it."""
    reached_runs = [run for run in runs if await has_reached(job_space, run, deadline.kind)]
    # Compare the recorded times, because this check is late if no steward was running.
    for run in reached_runs:
        at_unix_ms = run.ended_unix_ms if deadline.kind == "finish_by" else run.fired_unix_ms
        if at_unix_ms <= deadline.at_unix_ms:
            return ""
    if reached_runs:
        return "it was late"
    if runs:
        return "it was rejected" if runs[-1].is_rejected else _REASONS[runs[-1].state]
    return "its due time was skipped or missed, or waited for the previous run"


def _deadline_unix_ms(kv: KeyValue) -> int:
    deadline = decode(kv.value, Deadline)
    return 0 if deadline is None else deadline.at_unix_ms


async def _build_check_txn(job_space: JobSpace, places: SchedulePlaces, kv: KeyValue) -> PendingTxn:
    """Return the transaction that deletes a deadline, and reports it if it was missed."""
    # The condition keeps a repeated transaction from reporting the deadline twice.
    deletion = PendingTxn((ops.modified(kv.key, "==", kv.mod_revision),), (ops.delete(kv.key),))
    deadline = decode(kv.value, Deadline)
    if deadline is None:
        log.error("invalid deadline in the store", key=kv.key)
        return deletion
    name = deadline.schedule
    spec, last_miss_kv = await read_keys(
        job_space.client, [places.spec(name), places.missed_deadline(name)]
    )
    schedule = None if spec is None else decode_schedule(spec.value)
    if schedule is None or deadline.kind not in schedule.deadlines:
        return deletion
    fired_runs = await read_fired(job_space.client, places.space, name, deadline.runs_before)
    matching_runs = [fired for fired in fired_runs if fired.firing.includes(deadline.due_unix_ms)]
    runs = [
        await _with_current_state(job_space, name, run)
        for run in await read_runs(job_space, schedule, matching_runs)
    ]
    if not (why := await _explain_miss(job_space, deadline, runs)):
        return deletion
    if not runs and fired_runs and fired_runs[0].number > deadline.runs_before + 1:
        why = "it is no longer in the history; raise keep_runs of the schedule"
    last_miss = None if last_miss_kv is None else decode(last_miss_kv.value, MissedDeadline)
    count = 1 if last_miss is None else last_miss.count + 1
    missed = MissedDeadline(deadline, _describe_miss(schedule, deadline, why), count)
    log.warning("deadline missed", schedule=name, cause=missed.cause)
    count_unchanged = ops.modified(
        places.missed_deadline(name), "==", last_miss_kv.mod_revision if last_miss_kv else 0
    )
    report = _build_report_ops(places, missed, schedule.rule.zone, str(runs[-1].id) if runs else "")
    return PendingTxn((*deletion.compare, count_unchanged), (*deletion.ops, *report))


def _describe_miss(schedule: Schedule, deadline: Deadline, why: str) -> str:
    due = due_text(local_time(deadline.due_unix_ms, schedule.rule.zone))
    limit = due_text(local_time(deadline.at_unix_ms, schedule.rule.zone))
    verb = "finish" if deadline.kind == "finish_by" else "begin"
    return f"the run of {due} did not {verb} by {limit}: {why}"


def _build_report_ops(
    places: SchedulePlaces, missed: MissedDeadline, zone: str, run_id: str
) -> list[TxnOp]:
    """Return the operations that store a missed deadline and emit its event."""
    deadline = missed.deadline
    event = LifecycleEvent(
        EventType.DEADLINE_MISSED,
        deadline.schedule,
        subject=run_id,
        unix_ms=deadline.at_unix_ms,
        cause=missed.cause,
        schedule=deadline.schedule,
        due=local_time(deadline.due_unix_ms, zone),
    )
    record = ops.put(places.missed_deadline(deadline.schedule), encode(missed))
    return [record, emit(places.space, event)]
