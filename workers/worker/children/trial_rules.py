"""Decides which jobs need a new child, and which children will do for them. No I/O."""

from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.children.effort import Effort, loop_time_s
from coord.workers.worker.children.failure_streaks import (
    FAILURES_AFTER_SUCCESS,
    Streak,
)
from coord.workers.worker.children.start_errors import StartObstacle, read_obstacle
from coord.workers.worker.held_call import jobs_of
from coord.workers.worker.held_job import HeldJob

NEW_S_MIN = 30.0
NEW_S_MAX = 3600.0
NEW_FACTOR = 3  # so a lasting failure costs fewer and fewer processes


def find_doubts(
    held: HeldJob, ready: list[ChildProcess], effort: Effort | None, now_unix_ms: int
) -> list[Streak]:
    """Return the failure streaks because of which a job or batch call needs another child."""
    function = held.job.name
    # A child that has exited to make room counts until its successor is ready.
    children = dict.fromkeys([*ready, effort.suspect.child]) if effort else ready
    streaks = [streak for child in children if (streak := child.record.streaks.get(function))]
    if not streaks:
        return []
    jobs = jobs_of(held)
    if effort and not effort.is_starting and any(_is_late(job, now_unix_ms) for job in jobs):
        return []
    # If no child starts, single attempts must run, or nothing could show that the function works.
    spares_single = effort is None or effort.is_starting or _stays_for_others(effort, held, ready)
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


def must_avoid_siblings(
    held: HeldJob, streak: Streak, ready: list[ChildProcess], now_unix_ms: int
) -> bool:
    """Return whether a last attempt must avoid the siblings of a replaced child with `streak`.

    The jobs that have waited for the successor return together, and would spill over into siblings
    that are probably broken too. This holds only while a child is new, which limits their wait.
    """
    jobs = jobs_of(held)
    if not any(job.is_last_attempt and _is_retry(job) for job in jobs):
        return False
    if any(_is_late(job, now_unix_ms) for job in jobs):
        return False
    siblings = [child for child in ready if child.record.started_s < streak.since_s]
    if all(_has_worked(child, held.job.name, streak.since_s) for child in siblings):
        return False
    return any(_is_new(child, streak.since_s) for child in ready)


def choose_safe(
    held: HeldJob,
    doubts: list[Streak],
    ready: list[ChildProcess],
    effort: Effort | None,
    failing_since_s: float,
) -> list[ChildProcess]:
    """Return the children that are new, or in which the function has worked despite `doubts`.

    `failing_since_s` is the function's first failure since its last success in any child. While
    a successor is starting, a child in which several jobs have failed no longer counts as new.
    """
    function = held.job.name
    doubts_since_s = [streak.since_s for streak in doubts]
    failing_since_s = min(failing_since_s, *doubts_since_s)
    condemned = effort.suspect.child if effort and effort.condemns_for(function) else None
    awaits_successor = effort is not None and condemned is not None and effort.is_starting

    def is_safe(child: ChildProcess) -> bool:
        if _has_worked(child, function, max(doubts_since_s)):
            return True
        streak = child.record.streaks.get(function)
        if awaits_successor and streak is not None and streak.has_several_jobs:
            return False
        return _is_new(child, failing_since_s) and not _may_have_lost_connection(child, held)

    safe = [child for child in ready if child is not condemned and is_safe(child)]
    if effort and (trial := effort.trial) and can_run(trial, effort.suspect.child, function):
        is_usable = trial.is_ready and (trial.assigned or is_safe(trial))
        safe += [trial] if is_usable else []
    if not safe or any(child.concurrent or not child.assigned for child in safe):
        return safe
    # All are busy, perhaps for hours. Only a job that cannot afford a failure waits for them, and
    # only if the function does not fail there too.
    is_futile = all(function in child.record.streaks for child in safe)
    if is_futile:
        return ready
    if any(job.is_last_attempt or job.job.failed_step for job in jobs_of(held)):
        return safe
    return [*safe, *(child for child in ready if function not in child.record.streaks)]


def can_run(trial: ChildProcess, old_child: ChildProcess, function: str) -> bool:
    """Return whether a trial child, which may have newer code, declares a function alike."""
    old = old_child.application
    new = trial.application
    return (
        new.parameters.get(function) == old.parameters.get(function)
        and new.functions.get(function) == old.functions.get(function)
        and new.batches.get(function) == old.batches.get(function)
    )


def _stays_for_others(effort: Effort, held: HeldJob, ready: list[ChildProcess]) -> bool:
    """Return whether the only child would have exited by now, but for the code on disk.

    It stays for its other functions. The failing one waits, as it would without any child.
    """
    return effort.exits_first and effort.condemns_for(held.job.name) and len(ready) == 1


def _is_at_risk(held: HeldJob, streaks: list[Streak], *, spares_single: bool) -> bool:
    """Return whether a job has failed too often, or cannot afford to fail again."""
    own_failures = sum(streak.jobs[held.id] for streak in streaks)
    has_failed_often = own_failures >= FAILURES_AFTER_SUCCESS
    is_suspect = any(streak.is_suspect for streak in streaks)
    if held.job.failed_step is not None:  # the worker does not know a step's last attempt
        return is_suspect or has_failed_often
    if not held.is_last_attempt:
        return has_failed_often and any(streak.is_long for streak in streaks)
    if held.attempt == 1:
        return is_suspect and spares_single
    return is_suspect or (own_failures > 0 and held.attempt >= FAILURES_AFTER_SUCCESS)


def _is_late(held: HeldJob, now_unix_ms: int) -> bool:
    """Return whether half of a job's total limit has passed, so that waiting could end it."""
    job = held.job
    left_ms = job.overdue_unix_ms(now_unix_ms) - now_unix_ms
    return job.total_limit_ms > 0 and left_ms < job.total_limit_ms / 2


def _has_worked(child: ChildProcess, function: str, since_s: float) -> bool:
    """Return whether a function has succeeded in a child since then, and still seems to work."""
    record = child.record
    return record.succeeded_s.get(function, 0.0) > since_s and record.failures_left[function] > 0


def _is_new(child: ChildProcess, failing_since_s: float) -> bool:
    """Return whether a child was started after a function began to fail, and not long ago."""
    record = child.record
    new_for_s = min(max(NEW_S_MIN, NEW_FACTOR * (record.ready_s - failing_since_s)), NEW_S_MAX)
    return record.started_s >= failing_since_s and loop_time_s() - record.ready_s < new_for_s


def _may_have_lost_connection(child: ChildProcess, held: HeldJob) -> bool:
    """Return whether an outage that has since ended could make a last attempt fail in a child."""
    streak = child.record.streaks.get(held.job.name)
    if streak is None or not any(job.is_last_attempt and _is_retry(job) for job in jobs_of(held)):
        return False
    is_outage = read_obstacle(streak.last_failure.error) is StartObstacle.OUTAGE
    return is_outage and not streak.has_several_jobs


def _is_retry(held: HeldJob) -> bool:
    """Return whether a job, or a step of a durable function, has failed before."""
    return held.attempt > 1 or held.job.failed_step is not None
