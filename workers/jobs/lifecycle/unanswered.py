"""Keeps a job from repeating a request whose idempotency key its provider has forgotten. No I/O.

A request is *unanswered* if its attempt timed out, lost an open connection, crashed or was
interrupted. It may have taken effect. Providers remember a key for about a day, and after that a
repetition would take effect again.

A job with default retries stores the time of its first such attempt. A crash does not tell whether
the key was read, so the decision falls when an attempt reads it: more than a day after that time,
the attempt stops at that line, and the job waits for a person. It stays unfinished meanwhile, so
nothing that depends on it continues.

A checkpoint and a person's retry clear the time; a `Snooze` does not. The steps of durable
functions have their own keys; see `key_expiry`.
"""

from msgspec.structs import replace

from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.job import DAY_MS, Job

KEY_LIFETIME_MS = DAY_MS
CAUSE = (
    "not repeated, because an attempt of over a day ago may have taken effect, and its provider"
    " may have forgotten ctx.key; check there, then retry or cancel this job"
)


def noted(job: Job, now_unix_ms: int) -> Job:
    """Return the job after an attempt that may have left a request unanswered."""
    if job._unanswered_unix_ms or not job.backoff.patient or job.is_durable:
        return job
    return replace(job, _unanswered_unix_ms=now_unix_ms)


def cleared(job: Job) -> Job:
    """Return the job without an unanswered request."""
    return replace(job, _unanswered_unix_ms=0) if job._unanswered_unix_ms else job


def is_key_expired(job: Job, now_unix_ms: int) -> bool:
    """Tell whether an attempt that starts now must not use the job's key."""
    return 0 < job._unanswered_unix_ms < now_unix_ms - KEY_LIFETIME_MS and not job.is_durable


def needs_person(job: Job) -> bool:
    """Tell whether the job's last attempt was stopped, and nobody has allowed another one."""
    if not (job._unanswered_unix_ms and job.history):
        return False
    return job.history[-1].cause_code == cause_codes.KEY_EXPIRED
