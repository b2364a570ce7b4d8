"""Counts the attempts of a job. No I/O, and no other module reads or writes these fields of `Job`.

    attempts used = tries + started_claim

Starting a job uses an attempt; merely claiming it does not. When a lease ends, the store returns a
job with its last value, so a worker writes a start into that value first (`started`). The store
also numbers the claims of a key, and `started_claim` is the number of the claim that was started.

    tries               the attempts used, minus `started_claim`; may be negative if that is set
    started_claim       0, unless a start is recorded that has no outcome yet
    started_in_company  whether a crash of that run may be the fault of other jobs
    lost                how many used attempts were lost with workers, and are not in the history
    was_lost            whether a claim was lost since the last run that had an outcome
    crashes             how many runs in a row have ended with their worker or a shared process
    lost_at             revisions of lost claims that count for now; see `needs_proof`

The events are `claimed`, `started`, `progressed`, `lost`, `crashed` and `ended`. Each returns the
job as it has to be stored afterwards.
"""

import msgspec
from msgspec.structs import replace

from coord.protocol.limits import VALUE_BYTES_MAX
from coord.protocol.model import KeyValue
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.job import Attempt, Job
from coord.workers.jobs.lifecycle import retry_time, unanswered

RECORD_BYTES = 256  # what the record of a start adds to a job, at most
LOST = "its worker was lost"
LOST_IN_COMPANY = f"{LOST} with other jobs in it; not counted"
CRASHED_IN_COMPANY = "its process crashed with other jobs in it; not counted"
MAY_HAVE_BEGUN = "a worker that was lost may have begun it"


class Claimed(msgspec.Struct, frozen=True):
    """A job that was just claimed.

    Attributes:
        job: the job, with its lost attempts in its history.
        attempt: the number of the attempt that it may start.
        losses: how many attempts were lost since a worker last wrote it.
    """

    job: Job
    attempt: int
    losses: int


# --- the state ---


def used(job: Job) -> int:
    """Return how many attempts a job has started since its last progress."""
    return job.tries + job.started_claim


def finished(job: Job) -> int:
    """Return how many of those attempts have an outcome."""
    return job.tries


def current(job: Job) -> int:
    """Return the number of the attempt that a held job makes, or is about to."""
    return used(job) + (not job.started_claim)


def is_started(job: Job) -> bool:
    """Tell whether a job has a recorded start that has no outcome yet."""
    return job.started_claim > 0


def was_claimed(job: Job) -> bool:
    """Tell whether a waiting job shows a claim since its enqueuing or replay, started or not."""
    return job.was_claimed or job.was_started or job.was_lost


def may_have_started(job: Job) -> bool:
    """Tell whether a job shows a start, or a lost claim that may have had one."""
    is_lost = job.was_lost or job.lost > 0
    return is_lost or is_started(job) or job.was_started or job.is_durable or bool(job.history)


def is_in_company(job: Job) -> bool:
    """Tell whether a crash cannot be blamed on this job: it is not recorded as running alone."""
    return job.started_in_company or not job.started_claim


def crashes(job: Job) -> int:
    """Return how many runs in a row have ended with their worker, or with a shared process."""
    return job.crashes


def spared(job: Job) -> int:
    """Return how often the last attempt of a job was repeated, as far as its history shows."""
    last_runs = (run for run in job.history if run.number == job.attempts_max)
    return sum(cause_codes.code_of(run) in cause_codes.UNCOUNTED for run in last_runs)


def has_losses(job: Job, claims: int) -> bool:
    """Tell whether `claimed` has anything to count for the claim number `claims`."""
    return claims > 1 or job.lost > 0 or job.started_claim > 0


def has_lost_claim(job: Job, claims: int) -> bool:
    """Tell whether a claim before number `claims` was lost since the job's last outcome."""
    return job.was_lost or claims > 1


def must_record(job: Job, attempt: int) -> bool:
    """Tell whether even a short run must not begin before its start is recorded."""
    return attempt >= job.attempts_max or job.was_lost or job.crashes > 0


def has_room_for_record(kv: KeyValue) -> bool:
    """Tell whether the start of a job can be recorded; if not, each of its claims counts."""
    return len(kv.value) + RECORD_BYTES <= VALUE_BYTES_MAX


def needs_proof(job: Job, lost_claims: int) -> bool:
    """Tell whether a job would run twice if its lost worker was too old to record starts.

    Such a job has a single attempt and a lost claim. It may run only with proof that the lost
    worker would have recorded a start.
    """
    return job.attempts_max == 1 and (bool(job.lost_at) or (lost_claims == 1 and not used(job)))


def unproven_loss(job: Job) -> int:
    """Return the revision of a lost claim that was noted on parking the job; 0 for none."""
    return min(job.lost_at, default=0)


def expiry_cause(job: Job, cause: str) -> str:
    """Return an expiry's `cause`, adding that a lost worker may have begun the job, if so.

    A short run leaves no record if its worker is lost.
    """
    return f"{cause}, but {MAY_HAVE_BEGUN}" if job.was_lost or job.lost_at else cause


# --- the events ---


def claimed(job: Job, claims: int, *, trusts_records: bool = True) -> Claimed:
    """Add a newly claimed job's lost attempts to its history, and number its next attempt.

    The last of several attempts is repeated if another job may have killed the worker.

    Args:
        job: the value of the claimed key.
        claims: the store's count for that key, with this claim.
        trusts_records: whether a lost claim without a record is known not to have started.
    """
    job = lost(job, claims - 1, trusts_records=trusts_records)
    # `parked` counted the claims in `lost_at` provisionally. If records are trusted, those claims
    # never started, so give their attempts back.
    unstarted_claims = len(job.lost_at) if trusts_records else 0
    used_attempts = max(0, job.tries - unstarted_claims)
    losses = min(max(0, job.lost - unstarted_claims), used_attempts)
    is_spared = losses > 0 and job.started_in_company and 1 < job.attempts_max == used_attempts
    for number in range(used_attempts - losses + 1, used_attempts + 1):
        if is_spared and number == used_attempts:
            run = Attempt(number, LOST_IN_COMPANY, cause_code=cause_codes.WORKER_LOST_UNCOUNTED)
        else:
            run = Attempt(number, LOST, cause_code=cause_codes.WORKER_LOST)
        job = job.with_run(run)
    if losses:
        job = retry_time.after_crash(job, used_attempts - losses + 1)
    used_attempts -= is_spared
    job = replace(
        job,
        tries=used_attempts,
        lost=0,
        lost_at=(),
        started_in_company=False,
        crashes=job.crashes + losses,
    )
    return Claimed(job, used_attempts + 1, losses)


def started(job: Job, claims: int, attempt: int, *, in_company: bool) -> Job:
    """Return the job with the start of `attempt` recorded under the claim number `claims`.

    `in_company` means that other jobs run alongside it, and may be the cause of a crash.
    """
    return replace(job, tries=attempt - claims, started_claim=claims, started_in_company=in_company)


def progressed(job: Job) -> Job:
    """Return the job with its running attempt counted as the first, after it made progress."""
    job = unanswered.cleared(job)
    return replace(
        retry_time.restart_retry_window(job), tries=is_started(job) - job.started_claim, crashes=0
    )


def lost(job: Job, claims: int, *, trusts_records: bool = True) -> Job:
    """Return the job with `claims` lost claims added to its own counters.

    The store counts claims per key, so this is needed before the job moves to a new key.
    """
    if not (claims or job.started_claim):
        return job
    unrecorded = 0 if trusts_records else max(0, claims - job.started_claim)
    return replace(
        job, tries=max(0, used(job)) + unrecorded, lost=job.lost + is_started(job) + unrecorded,
        started_claim=0, was_lost=True,
    )  # fmt: skip


def parked(job: Job, kv: KeyValue) -> Job:
    """Return a ready job (`kv`) with its lost claims counted, so that it can be parked.

    If a loss `needs_proof`, it counts for now, and the next worker decides.
    """
    has_room = has_room_for_record(kv)
    if has_room and kv.claims and not job.lost_at and needs_proof(job, kv.claims):
        return replace(lost(job, kv.claims, trusts_records=False), lost_at=(kv.create_revision,))
    return lost(job, kv.claims, trusts_records=has_room)


def crashed(job: Job) -> Job:
    """Return the job with one more crash of a process that it shared with other jobs."""
    return replace(job, crashes=job.crashes + 1, was_lost=False)


def ended(job: Job) -> Job:
    """Return the job with its crash count cleared, after a run succeeded or failed normally."""
    return replace(job, crashes=0, was_lost=False) if job.crashes or job.was_lost else job


def released(job: Job) -> Job:
    """Return the job without its recorded start; the outcome decides if the attempt counts."""
    if not job.started_claim:
        return job
    return replace(job, tries=used(job) - 1, started_claim=0, started_in_company=False)


def waiting_for(job: Job, attempt: int) -> Job:
    """Return the job set up to make `attempt` next. It must have no recorded start."""
    return replace(retry_time.restart_retry_window(job) if attempt == 1 else job, tries=attempt - 1)


def with_record_of(job: Job, other: Job) -> Job:
    """Copy only the attempt count from `other`, for a job that is near the size limit."""
    return replace(job, tries=other.tries, started_claim=other.started_claim)


def reset(job: Job) -> Job:
    """Return the job with all attempt counters cleared, for a replay."""
    if job.has_parent:  # a parent that still has a deadline ends the retries again
        job = replace(job, _patience_end_unix_ms=0)
    return replace(
        retry_time.restart_retry_window(unanswered.cleared(job)),
        tries=0,
        started_claim=0,
        started_in_company=False,
        lost=0,
        was_lost=False,
        crashes=0,
        lost_at=(),
        _is_stopped=False,
    )
