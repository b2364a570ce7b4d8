"""Keeps a new run from reaching the recipients of an earlier run a second time, or warns of that.

A single push is a job schedule with a one-time rule. If its run was stopped or paused halfway and
it gets a new time, the edit records in the schedule's state that the next run goes to the rest.
That run starts as a correction, so it finds out only then who is left; see `unsent_jobs`.
"""

from collections.abc import Iterable
from itertools import starmap

from coord.errors import Refused
from coord.workers.jobs.families.counts import RunProgress
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.run_info import due_text
from coord.workers.schedules.edits.history import read_last_edits
from coord.workers.schedules.edits.occurrence_status import read_series
from coord.workers.schedules.edits.send_once import is_called_by_run_of
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.occurrences.identities import EDITS_READ, Identities
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.pauses.gaps import is_skipped, moves_of
from coord.workers.schedules.pauses.stops import is_paused
from coord.workers.schedules.schedule import NextSend, Occurrence, Once, Schedule
from coord.workers.schedules.scheduler.corrections import (
    LastPush,
    count_reached,
    read_last_push,
    why_recipients_unknown,
    with_corrected_runs,
)
from coord.workers.schedules.scheduler.runs import RunRecord, read_runs_of
from coord.workers.schedules.scheduler.spawned_jobs import with_progress
from coord.workers.schedules.scheduler.starting import read_schedule
from coord.workers.timetable.intervals import Fired, read_fired

_REST = "the push goes only to the rest, and not to the {:,} recipients that it has already reached"


class UnknownRecipients(Refused):
    """A push was partly sent, and its jobs do not say to whom. `reason` has no remedy."""

    reason = ""


def due_of_single_push(schedule: Schedule) -> int:
    """Return the one scheduled time of a single push, even if it has passed; otherwise 0."""
    rule = schedule.rule
    if schedule.pipeline is not None or not isinstance(rule, Once):
        return 0
    return moves_of(rule).get(rule.at_unix_ms, rule.at_unix_ms)


def is_same_push(old: Schedule, new: Schedule) -> bool:
    """Tell whether a schedule is a single push of the same function before and after an edit."""
    return bool(due_of_single_push(old) and due_of_single_push(new)) and old.runs == new.runs


async def find_halted_push(job_space: JobSpace, series: Series, new: Schedule) -> LastPush | None:
    """Return the partly sent run that a new run of the single push `new` should complete."""
    push = await _read_unfinished_push(job_space, series, new)
    return push if push and _is_halted(series, new, push) else None


async def decide_next_send(
    job_space: JobSpace, series: Series, new: Schedule, *, again: bool | None
) -> NextSend | None:
    """Decide who gets a push at the time that an edit gives it; None if it is not partly sent.

    `again` is the editor's choice of everybody; None keeps the choice of an earlier edit.
    """
    if (push := await _read_unfinished_push(job_space, series, new)) is None:
        return None
    pending = series.state._next_send_for(due_of_single_push(series.schedule))
    if again is None:
        again = pending is not None and pending.to == "everybody"
    due = due_of_single_push(new)
    if again:
        return NextSend(due, "everybody")
    if _is_halted(series, new, push):
        return NextSend(due, "rest")
    is_known = not await why_recipients_unknown(job_space, new.name, push.fired)
    return NextSend(due, "rest_if_stopped") if is_known else None


async def _read_unfinished_push(
    job_space: JobSpace, series: Series, new: Schedule
) -> LastPush | None:
    """Return the last run of a single push if it is stopped or sending, or its rest is planned."""
    old = series.schedule
    if not (series.fired_runs and is_same_push(old, new)) or is_called_by_run_of(new.name):
        return None
    old_due = due_of_single_push(old)
    if old_due > series.now_unix_ms and not series.state._next_send_for(old_due):
        return None  # the upcoming run is not related to the last one
    push = await read_last_push(job_space, new.name)
    if push and (_is_halted(series, new, push) or (push.progress and push.progress.waiting)):
        return push
    return None


def _is_halted(series: Series, new: Schedule, push: LastPush) -> bool:
    """Tell whether a person has stopped or paused a push, which may have been continued since."""
    now = series.now_unix_ms
    pending = series.state._next_send
    if push.is_stopped or (pending and pending.to == "rest" and pending.due_unix_ms > now):
        return True
    is_sending = bool(push.progress and push.progress.waiting)
    return is_sending and (is_paused(series.schedule, now) or is_paused(new, now))


async def describe_rest(job_space: JobSpace, name: str, push: LastPush, remedy: str) -> str:
    """Return the warning that a run goes only to the rest; `remedy` says how to reach everybody.

    Raises:
        UnknownRecipients: the rest cannot be selected.
    """
    reached = await count_reached(job_space, name, push.fired)
    if why := await why_recipients_unknown(job_space, name, push.fired):
        reason = (
            f"the push has already reached {reached:,} recipients, and cannot be sent only to the "
            f"rest: {why}"
        )
        error = UnknownRecipients(
            f"{reason}. Nothing was changed. Continue its last run instead, or {remedy}"
        )
        error.reason = reason
        raise error
    return _REST.format(reached)


async def describe_next_send(job_space: JobSpace, schedule: Schedule) -> list[str]:
    """Return a warning that says who gets the upcoming run of a partly sent push, if it is one."""
    series = await read_series(job_space, schedule)
    next_send = series.state._next_send_for(due_of_single_push(schedule))
    is_for_rest = next_send is not None and next_send.to != "everybody"
    if is_for_rest and (push := await find_halted_push(job_space, series, schedule)):
        return [_REST.format(await count_reached(job_space, schedule.name, push.fired))]
    runs = await find_repeated_runs(job_space, series, schedule, series.identities.latest.values())
    return [*starmap(describe_repeat, runs)]


def describe_repeat(run: RunRecord, progress: RunProgress) -> str:
    """Return a warning that a new run repeats what the spawned jobs of a run have done."""
    return (
        f"{progress.done:,} of the {progress.total:,} jobs of the run of {due_text(run.due)} are "
        "already done, and a new run sends to their recipients a second time"
    )


async def find_repeated_runs(
    job_space: JobSpace, series: Series, schedule: Schedule, occurrences: Iterable[Occurrence]
) -> list[tuple[RunRecord, RunProgress]]:
    """Return the partly sent runs of those `occurrences` that `schedule` will run again.

    A pause makes no difference, because people pause a schedule to stop its run, and resume it.
    """
    fired_runs = [
        fired
        for occurrence in occurrences
        if occurrence.status == "scheduled" and occurrence.due_unix_ms > series.now_unix_ms
        if not is_skipped(schedule.rule, occurrence.due_unix_ms)
        for fired in series.runs_of(occurrence.ran_unix_ms)[-1:]
    ]
    runs = await read_runs_of(job_space, schedule.name, series.schedule.rule.zone, fired_runs)
    progresses = [
        (run, await with_corrected_runs(job_space, schedule.name, run.number, run.progress))
        for run in await with_progress(job_space, schedule.name, runs)
        if run.progress
    ]
    # A pause alone lets a push finish, which the person who has paused it may not expect.
    seems_halted = due_of_single_push(schedule) and is_paused(series.schedule, series.now_unix_ms)
    return [
        (run, progress)
        for run, progress in progresses
        if progress.done and (progress.done < progress.total or seems_halted)
    ]


async def read_repeated_runs(
    job_space: JobSpace, schedule: Schedule
) -> list[tuple[RunRecord, RunProgress]]:
    """Return the partly sent runs whose occurrences an earlier edit has scheduled again."""
    series = await read_series(job_space, schedule)
    if (next_send := series.state._next_send) and next_send.to != "everybody":
        return []
    return await find_repeated_runs(job_space, series, schedule, series.identities.latest.values())


async def is_planned_for_everybody(job_space: JobSpace, name: str) -> bool:
    """Tell whether a person has chosen to send a partly sent push to everybody at a new time."""
    snapshot = await read_schedule(job_space.client, SchedulePlaces(job_space.places), name)
    next_send = snapshot.state._next_send if snapshot and snapshot.state else None
    if snapshot is None or next_send is None or next_send.to != "everybody":
        return False
    is_upcoming = next_send.due_unix_ms > job_space.timer.now_unix_ms()
    return is_upcoming and not is_skipped(snapshot.schedule.rule, next_send.due_unix_ms)


async def find_rescheduled_run(job_space: JobSpace, name: str, fired: Fired) -> Fired | None:
    """Return a later run for all recipients of the same occurrence, at a new time; or None."""
    own_unix_ms = fired.firing.occurrence_unix_ms
    later_runs = await read_fired(job_space.client, job_space.places, name, fired.number)
    if not (own_unix_ms and later_runs):
        return None
    places = SchedulePlaces(job_space.places)
    identities = Identities(await read_last_edits(job_space.client, places, name, EDITS_READ))
    for later in later_runs:
        due = 0 if later.firing._corrects else later.firing.occurrence_unix_ms
        if due and identities.of_run(due).id == identities.of_run(own_unix_ms).id:
            return later
    return None
