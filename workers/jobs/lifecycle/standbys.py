"""A *standby* is a `keep` call that waits for the failing job that holds its unique key. No I/O.

The invariant: a key has at most one standby, which does not start while the key is held. It becomes
a duplicate if the holder succeeds or a newer call takes its place. Otherwise it gets the key when
that is free, however the holder has ended. `steward.standbys` carries that out.

A standby is an ordinary delayed job, so it can be found, moved and cancelled, and can expire. It is
never due, and its unique key is that of the call with the prefix STANDBY_KEYS. The header STANDBY
has the holder that it has found, and the time at which the call is really due.

A job that never fails pays nothing for this:

- A holder's fifth failure rewrites the entry of its key. A call looks at the holder only if that
  entry's version is above 1.
- A holder that succeeds after a failure tells its standby, because its outcome may not be kept.
"""

from msgspec.structs import replace

from coord.client import ops
from coord.protocol.requests import Compare, TxnOp
from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.fields.fillings import digest_in
from coord.workers.jobs.fields.headers import SCHEDULE_RULE, STANDBY
from coord.workers.jobs.fields.names import DEBOUNCE_LIMITS, STANDBY_KEYS
from coord.workers.jobs.fields.owners import new_entry
from coord.workers.jobs.job import Job, JobId, enqueued_revision
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.retry_time import is_beyond_plain_attempts
from coord.workers.jobs.states import State

SUCCEEDED = ".succeeded"  # after a standby's unique key; the value is the holder's ID


def as_standby(job: Job, holder: JobId) -> Job:
    """Return the job with which a call waits for the holder of its key."""
    headers = job.headers | {STANDBY: f"{holder} {job.due_unix_ms}"}
    return replace(job, unique=STANDBY_KEYS + job.unique, due_unix_ms=UNIX_MS_MAX, headers=headers)


def as_called(standby: Job) -> Job:
    """Undo `as_standby`."""
    headers = dict(standby.headers)
    due_unix_ms = int(headers.pop(STANDBY).partition(" ")[2])
    unique = standby.unique.removeprefix(STANDBY_KEYS)
    return replace(standby, unique=unique, due_unix_ms=due_unix_ms, headers=headers)


def is_standby(job: Job) -> bool:
    """Tell whether a job waits for the holder of its key."""
    return job.unique.startswith(STANDBY_KEYS) and job.due_unix_ms == UNIX_MS_MAX


def awaited_holder(standby: Job) -> JobId:
    """Return the job that held the key when a standby was enqueued."""
    return JobId.parse(standby.headers[STANDBY].partition(" ")[0])


def standbys_prefix(places: Places) -> bytes:
    """Return the prefix of the entries of all standbys, and of their `success_key`."""
    return places.uniques + STANDBY_KEYS.encode()


def success_key(places: Places, unique: str) -> bytes:
    """Return the key by which the holder of a unique key tells the standby of its success."""
    return standbys_prefix(places) + (unique + SUCCEEDED).encode()


def is_failing_holder(job: Job, failures: int) -> bool:
    """Tell whether `keep` calls may wait for a job that has failed so many times in a row."""
    return _may_have_standby(job) and is_beyond_plain_attempts(job, failures)


def _may_have_standby(job: Job) -> bool:
    if job.unique.startswith(STANDBY_KEYS):  # an older program has woken it
        return False
    is_held_until_end = bool(job.unique) and not job.unique_until_unix_ms
    has_other_policy = SCHEDULE_RULE in job.headers or DEBOUNCE_LIMITS + job.unique in job.limits
    return is_held_until_end and job.backoff.patient and not (has_other_policy or job.is_durable)


def require_no_failing_holder(places: Places, unique: str) -> Compare:
    """Return a condition that fails if a `keep` call may have to wait for the key's holder."""
    prefix = places.unique(unique)
    return replace(ops.version(prefix, "<", 2), range_end=ops.prefix_end(prefix))


def build_failure_ops(places: Places, job_id: JobId, job: Job, failures: int) -> list[TxnOp]:
    """Build the operations with which a failing job makes calls look at it."""
    if not is_failing_holder(job, failures):
        return []
    entry = places.unique(job.unique) + job_id.encode()
    # Without the revision of the job's call, a pending spawn would mistake this write for a later
    # call; see `ownership.last_call`. The entry of a spawned job has that revision already.
    plain_value = new_entry(digest_in(job.key_filling), job.group, is_spawned=job._has_owners)
    rewrite = ops.txn(
        [ops.value(entry, "==", plain_value)],
        [ops.put(entry, b"%d %b" % (enqueued_revision(job_id.item.encode()), plain_value))],
        [ops.put(entry, ignore_value=True)],
    )
    return [ops.txn([ops.version(entry, "==", 1)], [rewrite])]


def build_success_ops(places: Places, job_id: JobId, job: Job, state: State) -> list[TxnOp]:
    """Build the operations with which a job tells its standby if its final state is DONE."""
    if not (state is State.DONE and job.history and _may_have_standby(job)):
        return []
    has_standby = ops.count(places.unique(STANDBY_KEYS + job.unique), ">", 0)
    return [ops.txn([has_standby], [ops.put(success_key(places, job.unique), job_id.encode())])]
