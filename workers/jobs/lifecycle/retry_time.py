"""Turns the time of `retry_for` into attempts, one failure at a time. No I/O.

Everything else asks only `attempts_max`, so a job knows its last attempt before that begins. It
starts as the number of attempts that fill the time with the waits of the backoff. Each failure
corrects it by the clock, and each crash lowers it, because crashes follow without any wait.
"""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from coord.workers.jobs.calls.checks import ATTEMPTS_MAX
from coord.workers.jobs.fleet.functions import Parameters
from coord.workers.jobs.job import Job, attempts_within
from coord.workers.jobs.run_info import run_of

CRASHES_MAX = 5  # in a row
EXTRA_WAIT_MS = 1_000


def by_backoff(job: Job) -> int:
    """Return the attempts of a job before any correction."""
    if not job.retry_for_ms:
        return job.attempts_max
    return min(attempts_within(job.retry_for_ms, job.backoff), ATTEMPTS_MAX)


def wait_ms_min(job: Job, attempt: int) -> int:
    """Return the least wait that a job may choose after a failed attempt.

    Only waits use up the time. Without any, a job would fail at full speed for all of it.
    """
    is_extra = job.retry_for_ms and attempt >= by_backoff(job)
    return min(job.backoff.base_ms, EXTRA_WAIT_MS) if is_extra else 0


def after_failure(job: Job, attempt: int, now_unix_ms: int, due_unix_ms: int) -> Job:
    """Return a job whose next attempt is the last exactly if it is due after the time."""
    if not job.retry_for_ms:
        return job
    until_unix_ms = (attempt > 1 and job.retry_until_unix_ms) or now_unix_ms + job.retry_for_ms
    with_crashes = max(attempt + CRASHES_MAX, by_backoff(job))  # nothing adds attempts for those
    most = attempt + 1 if due_unix_ms >= until_unix_ms else with_crashes
    return replace(job, attempts_max=min(most, ATTEMPTS_MAX), retry_until_unix_ms=until_unix_ms)


def after_crash(job: Job, attempt: int) -> Job:
    """Return a job that is dead after CRASHES_MAX crashes in a row, counted from the first."""
    if not job.retry_for_ms:
        return job
    job = anew(job) if attempt == 1 else job  # an older program may have retried the dead job
    return replace(job, attempts_max=min(job.attempts_max, attempt + CRASHES_MAX - 1))


def anew(job: Job) -> Job:
    """Return a job that has all its time again, because its attempts are counted anew."""
    if not job.retry_for_ms:
        return job
    return replace(job, attempts_max=by_backoff(job), retry_until_unix_ms=0)


def with_time(job: Job, retry_for_ms: int) -> Job:
    """Give an untried job a time if it has the attempts of that, and else none."""
    timed = replace(job, retry_for_ms=retry_for_ms)
    return timed if by_backoff(timed) == job.attempts_max else replace(job, retry_for_ms=0)


def may_be_declared(job: Job) -> bool:
    """Tell whether a job has no time of its own, and a schedule or pipeline has made it."""
    return not job.retry_for_ms and bool(job.is_staged or run_of(job))


def as_declared(job: Job, functions: Mapping[str, Parameters]) -> Job:
    """Give a job of a schedule or pipeline the declared time, if it has the attempts of that."""
    declared = functions.get(job.name)
    if not (declared and declared.options and may_be_declared(job)):
        return job
    return with_time(job, msgspec.json.decode(declared.options).get("retry_for_ms", 0))
