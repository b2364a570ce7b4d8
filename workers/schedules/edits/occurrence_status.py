"""Reads the occurrences of a schedule, and whether one of them still needs a run."""

from typing import Literal

from attrs import frozen

from coord.client import ops
from coord.errors import Refused
from coord.protocol.requests import Compare
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.run_info import INCOMPLETE, RunStatus
from coord.workers.schedules.edits.history import read_history, read_last_edits
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.occurrences.identities import EDITS_READ
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.schedule import Schedule, ScheduleState
from coord.workers.schedules.scheduler.intervals import FAILED
from coord.workers.schedules.scheduler.rerun_decision import (
    Facts,
    Rerun,
    RerunDecision,
    decide,
)
from coord.workers.schedules.scheduler.runs import read_runs
from coord.workers.schedules.scheduler.starting import ScheduleSnapshot
from coord.workers.schedules.scheduler.stored_form import decode_state
from coord.workers.timetable.intervals import read_fired
from coord.workers.timetable.ledger import Fate, read_uncovering

RECENT_RUNS = 100
_REASONS = {
    "done": "it has already succeeded",
    "unknown": "the history no longer shows whether it succeeded",
    "running": "its run has not finished",
    "sending": "its run is still sending",
    "stopped": "its run has partly been sent; continue that run",
    "partly_failed": "its run has partly been sent; retry its failed jobs",
    "waiting": "it is due, and is waiting for a worker or for the previous run",
}


@frozen
class Status:
    """The state of an occurrence, and guards that fail if a retry changes that state."""

    state: Literal["upcoming", "missing"] | RunStatus
    guards: tuple[Compare, ...] = ()

    @property
    def may_have_succeeded(self) -> bool:
        """Whether a further run could be a repetition."""
        return self.state in ("done", "unknown", "sending", *INCOMPLETE)

    def check_open(self, *, again: bool = False) -> None:
        """Raise Refused unless the occurrence may be run; `again` allows a repetition."""
        facts = Facts("missing" if self.state == "upcoming" else self.state)
        decision = decide(Rerun(again=again, kind="send"), facts)
        if decision is not RerunDecision.START:
            raise Refused(_REASONS[self.state])


async def read_series(
    job_space: JobSpace,
    schedule: Schedule,
    state: ScheduleState | None = None,
    *,
    all_runs: bool = False,
) -> Series:
    """Read the occurrences of a schedule, and also its state unless that is given.

    Only the last `RECENT_RUNS` runs and `EDITS_READ` edits are included, unless `all_runs` is set.
    """
    places = SchedulePlaces(job_space.places)
    if state is None and (stored := only(await job_space.client.get(places.state(schedule.name)))):
        state = decode_state(stored.value, schedule.rule)
    state = state or ScheduleState(job_space.timer.now_unix_ms())
    client = job_space.client
    name = schedule.name
    after = 0 if all_runs else state.firings - RECENT_RUNS
    fired_runs = (
        await read_fired(job_space.client, places.space, schedule.name, after)
        if state.firings
        else []
    )
    if all_runs:
        edits = [version.edit for version in await read_history(client, places, name)]
    else:
        edits = await read_last_edits(client, places, name, EDITS_READ)
    series = Series(schedule, state, edits, fired_runs, job_space.timer.now_unix_ms())
    if any(run.firing.merged_from_unix_ms for run in fired_runs):
        await read_uncovering(client, places.space, [(name, series.ledger)])
    return series


async def read_status(job_space: JobSpace, series: Series, due_unix_ms: int) -> Status:
    """Return the status of the occurrence that is scheduled at a time."""
    if due_unix_ms > series.now_unix_ms:
        return Status("upcoming")
    if not (fired_runs := series.runs_of(series.original_time(due_unix_ms))):
        fate, _ = series.ledger.fate_of(due_unix_ms)
        if fate is Fate.WAITING or series.is_undecided(due_unix_ms):
            return Status("waiting")
        return Status("unknown" if series.ledger.is_forgotten(due_unix_ms) else "missing")
    # A retry deletes the outcome of its run, so guarding that key detects a concurrent retry. Only
    # the last run can be retried without force.
    key = job_space.places.run_outcome(series.schedule.name, fired_runs[-1].number)
    (outcome,) = await read_keys(job_space.client, [key])
    guards = (ops.modified(key, "==", outcome.mod_revision if outcome else 0),)
    runs = await read_runs(job_space, series.schedule, fired_runs)
    states = {run.state for run in runs}
    if states & {"waiting", "running"}:
        return Status("running", guards)
    if states <= FAILED:
        return Status("failed", guards)
    last_state = next(run.state for run in reversed(runs) if run.state not in FAILED)
    return Status("done" if "done" in states else last_state, guards)


def is_in_backfill(snapshot: ScheduleSnapshot, due_unix_ms: int) -> bool:
    """Tell whether a backfill, even a paused one, has yet to start a run for a time."""
    return any(
        due_unix_ms in (interval.due_unix_ms, interval.stands_for_unix_ms)
        for interval in snapshot.backfill_intervals
    )
