"""Decides which jobs need a new child, and which children will do for them. No I/O."""

from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.children.effort import Effort, loop_time_s
from coord.workers.worker.children.failure_streaks import (
    FAILURES_AFTER_SUCCESS,
    Streak,
)
from coord.workers.worker.held_call import jobs_of
from coord.workers.worker.held_job import HeldJob

NEW_S_MIN = 30.0
NEW_S_MAX = 3600.0
NEW_FACTOR = 3  # so a lasting failure costs fewer and fewer processes


def find_doubts(held: HeldJob, ready: list[ChildProcess], effort: Effort | None) -> list[Streak]:
    """Return the failure streaks because of which a job or batch call needs another child."""
    function = held.job.name
    # A child that has exited to make room counts until its successor is ready.
    children = dict.fromkeys([*ready, effort.suspect.child]) if effort else ready
    streaks = [streak for child in children if (streak := child.record.streaks.get(function))]
    if not streaks:
        return []
    jobs = jobs_of(held)
    # If no child starts, single attempts must run, or nothing could show that the function works.
    spares_single = effort is None or effort.is_starting
    is_exposed = any(_is_retry(job) or (spares_single and job.is_last_attempt) for job in jobs)
    if is_exposed and effort and effort.condemns_for(function):
        return [streak for streak in streaks if streak is effort.suspect.streak]
    if effort and effort.is_overdue:
        return []
    if any(child.record.blocks_successor and child.is_busy_shared for child in ready):
        return []  # the function has shown that it works in no other child while this one lives
    if not any(_is_at_risk(job, streaks, spares_single=spares_single) for job in jobs):
        return []
    job_ids = {job.id for job in jobs}
    return [
        streak
        for streak in streaks
        if streak.is_suspect or not streak.jobs.keys().isdisjoint(job_ids)
    ]


def choose_safe(
    function: str,
    doubts: list[Streak],
    ready: list[ChildProcess],
    effort: Effort | None,
    failing_since_s: float,
) -> list[ChildProcess]:
    """Return the children that are new, or in which the function has worked despite `doubts`.

    `failing_since_s` is the function's first failure since its last success in any child.
    """
    doubts_since_s = [streak.since_s for streak in doubts]
    failing_since_s = min(failing_since_s, *doubts_since_s)
    condemned = effort.suspect.child if effort and effort.condemns_for(function) else None
    safe = [
        child
        for child in ready
        if child is not condemned
        and (_has_worked(child, function, max(doubts_since_s)) or _is_new(child, failing_since_s))
    ]
    if effort and (trial := effort.trial) and can_run(trial, effort.suspect.child, function):
        is_usable = trial.is_ready and (trial.assigned or _is_new(trial, failing_since_s))
        safe += [trial] if is_usable else []
    # If new children fail too, queueing for them would only make a mass of failures slow.
    is_futile = all(function in child.record.streaks for child in safe)
    if safe and is_futile and all(child.assigned and not child.concurrent for child in safe):
        return ready
    return safe


def can_run(trial: ChildProcess, old_child: ChildProcess, function: str) -> bool:
    """Return whether a trial child, which may have newer code, declares a function alike."""
    old = old_child.application
    new = trial.application
    return (
        new.parameters.get(function) == old.parameters.get(function)
        and new.functions.get(function) == old.functions.get(function)
        and new.batches.get(function) == old.batches.get(function)
    )


def _is_at_risk(held: HeldJob, streaks: list[Streak], *, spares_single: bool) -> bool:
    """Return whether a job has failed too often, or cannot afford to fail again."""
    own_failures = sum(streak.jobs[held.id] for streak in streaks)
    if own_failures >= FAILURES_AFTER_SUCCESS:
        return True
    is_suspect = any(streak.is_suspect for streak in streaks)
    if held.job.failed_step is not None:  # the worker does not know a step's last attempt
        return is_suspect
    if not held.is_last_attempt:
        return False
    if held.attempt == 1:
        return is_suspect and spares_single
    return is_suspect or (own_failures > 0 and held.attempt >= FAILURES_AFTER_SUCCESS)


def _has_worked(child: ChildProcess, function: str, since_s: float) -> bool:
    """Return whether a function has succeeded in a child since then, and still seems to work."""
    record = child.record
    return record.succeeded_s.get(function, 0.0) > since_s and record.failures_left[function] > 0


def _is_new(child: ChildProcess, failing_since_s: float) -> bool:
    """Return whether a child was started after a function began to fail, and not long ago."""
    record = child.record
    new_for_s = min(max(NEW_S_MIN, NEW_FACTOR * (record.ready_s - failing_since_s)), NEW_S_MAX)
    return record.started_s >= failing_since_s and loop_time_s() - record.ready_s < new_for_s


def _is_retry(held: HeldJob) -> bool:
    """Return whether a job, or a step of a durable function, has failed before."""
    return held.attempt > 1 or held.job.failed_step is not None
