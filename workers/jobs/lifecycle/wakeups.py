"""Lets the next success of its function end the wait of a job with default retries. No I/O.

That success may be the end of an outage, and so may a new `keep` call with the job's key. Both may
also be unrelated, so a job is woken only once, and its backoff stays in force otherwise. A wait
that the job has chosen itself is never shortened.
"""

from contextlib import suppress

from msgspec.structs import replace

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.workers.jobs.fields.failing import Failing, Wakeup
from coord.workers.jobs.job import Job, JobId, decode_job, encode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import attempts, retry_time
from coord.workers.jobs.lifecycle.error_kinds import last_failure
from coord.workers.jobs.lifecycle.transitions import DueKind, PendingTxn, due_delete, due_put

WAIT_MS_MIN = 180_000  # a shorter wait is not worth the only wakeup


def note_failure(job: Job, now_unix_ms: int, backoff_due_unix_ms: int) -> Job:
    """Return a job that has just failed, and is retried at the time that its backoff has chosen.

    That time is 0 if the job has chosen its own.
    """
    wakeup: Wakeup = "wanted" if backoff_due_unix_ms >= now_unix_ms + WAIT_MS_MIN else ""
    if job._failing and job._failing.wakeup == "used":
        wakeup = "used"
    failing = Failing(
        since_unix_ms=job.retry_until_unix_ms,
        has_used_key=True,
        backoff_due_unix_ms=backoff_due_unix_ms,
        wakeup=wakeup,
    )
    return replace(job, _failing=failing)


def wants_wakeup(job: Job) -> bool:
    """Tell whether the next success of a job's function ends the job's wait."""
    return job._failing is not None and job._failing.wakeup == "wanted"


def plan_wakeup(job: Job, success_unix_ms: int, now_unix_ms: int) -> Job | None:
    """Return a delayed job with an earlier due time; None if the success does not wake it."""
    failing = job._failing
    if failing is None or not wants_wakeup(job) or failing.backoff_due_unix_ms != job.due_unix_ms:
        return None
    failed_unix_ms = last_failure(job).ended_unix_ms
    due_unix_ms = max(now_unix_ms, failed_unix_ms + retry_time.EARLY_WAIT_MS_MIN)
    if failed_unix_ms >= success_unix_ms or due_unix_ms >= job.due_unix_ms:
        return None
    # If this was to be the last attempt, the job would lose the rest of its six hours.
    job = retry_time.after_failure(job, attempts.used(job), now_unix_ms, due_unix_ms)
    return replace(job, due_unix_ms=due_unix_ms, _failing=replace(failing, wakeup="used"))


def build_wakeup_txn(
    places: Places, job_id: JobId, kv: KeyValue, success_unix_ms: int, now_unix_ms: int
) -> PendingTxn | None:
    """Build the transaction that applies `plan_wakeup` to a delayed job (`kv`), if it is woken."""
    job = decode_job(kv.value)
    if job and (woken := plan_wakeup(job, success_unix_ms, now_unix_ms)):
        with suppress(Misuse):  # a job of the maximum size keeps its time
            operations = (
                ops.put(kv.key, encode_job(woken)),
                due_delete(places, job.due_unix_ms, job_id, DueKind.RUN),
                due_put(places, woken.due_unix_ms, job_id, DueKind.RUN),
            )
            return PendingTxn((ops.modified(kv.key, "==", kv.mod_revision),), operations)
    return None
