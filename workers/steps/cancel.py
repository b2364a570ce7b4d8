"""Cancelling and expiring jobs that wait, and requesting the cancellation of running ones."""

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.workers.model.job import Ending, Job, JobId
from coord.workers.model.places import Places
from coord.workers.model.states import Move
from coord.workers.steps.due import DueKind, due_delete
from coord.workers.steps.held import end_steps, forget_left


def end_waiting(
    places: Places, job_id: JobId, kv: KeyValue, job: Job, ending: Ending, lease: int = 0
) -> Move:
    """Return the step that ends a job that is ready, parked or waits for its time.

    Args:
        places: the keys of the space.
        job_id: the id of the job.
        kv: its key, as read.
        job: its decoded value.
        ending: the ending to store.
        lease: the lease for stored data, which is kept for `job.kept_ms`.
    """
    name = str(job_id).encode()
    steps: list[TxnOp] = [ops.delete(kv.key)]
    if kv.key.startswith(places.queue(job_id.queue).later):
        steps.append(due_delete(places, job.due_unix_ms, job_id, DueKind.RUN))
    steps += [ops.delete(places.waiting(limit) + name) for limit in job.limits]
    steps += forget_left(places, job_id, kv, job)
    steps.append(ops.delete(places.cancel(job_id)))
    steps += end_steps(places, job_id, job, ending, lease)
    return Move((ops.modified(kv.key, "==", kv.mod_revision),), tuple(steps))


def ask_to_end(places: Places, job_id: JobId, held: KeyValue, reason: str) -> Move:
    """Return the step that requests the cancellation of a running job with the key `held`.

    The request is stored. The job's worker sees it by watch; if that worker is lost, the next one
    that claims the job does.
    """
    return Move(
        (ops.created(held.key, "==", held.create_revision),),
        (ops.put(places.cancel(job_id), reason),),
    )
