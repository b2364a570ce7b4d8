"""The index of the jobs that have stepped aside; see `lone_failures`. No I/O.

    group/@aside/Q/ITEM   the job has stepped aside, and has not ended

- `Drained` ignores a delayed job whose entry was written in the same transaction as the job.
- `NoneDead` is false while the job of an entry has not ended.
- A scheduled job gives up its schedule's turn while it waits, and takes it again for each attempt.

Both conditions check an entry against its job. So an entry does no harm if 0.12.0, a purge or a
restricted role leaves it behind, and the steward deletes it later.
"""

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.workers.jobs.fields.headers import SCHEDULE_RULE
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.keys import Places


def is_aside(job: Job) -> bool:
    """Tell whether a job has stepped aside at its last failure."""
    return job._failing is not None and job._failing.verdict == "aside"


def gives_up_turn(job: Job) -> bool:
    """Tell whether a job lets later runs start. If they replace it, its retries end instead."""
    is_run = SCHEDULE_RULE in job.headers and bool(job.unique)
    return is_aside(job) and is_run and not job._patience_end_unix_ms


def entry_key(places: Places, job_id: JobId) -> bytes:
    """Return the key of a job's entry."""
    return places.aside(job_id.queue) + job_id.item.encode()


def job_of_entry(places: Places, key: bytes) -> JobId:
    """Return the ID of the job that an entry stands for."""
    queue, _, item = key.removeprefix(places.aside()).decode(errors="replace").rpartition("/")
    return JobId(queue, item)


def build_wait_ops(places: Places, job_id: JobId, job: Job) -> list[TxnOp]:
    """Build the operations for a job that is being delayed."""
    if not is_aside(job):
        return []
    turn_key = places.unique(job.unique) + job_id.encode()
    turn_ops = [ops.delete(turn_key)] if gives_up_turn(job) else []
    return [ops.put(entry_key(places, job_id)), *turn_ops]


def build_end_ops(places: Places, job_id: JobId, job: Job) -> list[TxnOp]:
    """Build the operations for a job that ends."""
    may_have_entry = job._failing is not None and job._failing.verdict
    return [ops.delete(entry_key(places, job_id))] if may_have_entry else []
