"""Steps of a claimed job, fenced by its claim: a worker that has lost the claim changes nothing.

The token of a claim is the create revision of the claimed key.
"""

from collections.abc import Iterable

import msgspec

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.workers.model.functions import Wanted, wanted_by
from coord.workers.model.job import (
    Attempt,
    Ending,
    Job,
    JobId,
    encode_ending,
    encode_job,
    encode_record,
)
from coord.workers.model.places import Places, QueuePlaces
from coord.workers.model.states import Move, State
from coord.workers.steps.due import DueKind, due_delete, due_put
from coord.workers.steps.enqueue import queue_limit
from coord.workers.steps.waiting import into_line

AGAIN_MS_MIN = 1_000
AGAIN_MS_MAX = 60_000
AGAIN_SHARE = 10  # the wait is a tenth of the job's age
LIMITED = b"limited"  # marks a left job that must wait for its limits before it runs


def end_held(
    places: Places, job_id: JobId, job: Job, worker: str, ending: Ending, lease: int = 0
) -> Move:
    """Return the step that ends a held job: done, dead, cancelled or expired.

    Args:
        places: the keys of the space.
        job_id: the id of the job.
        job: the job as claimed; if its last attempt failed, with that in its history.
        worker: the worker that holds it.
        ending: the ending to store; `ending.token` is the token of the claim.
        lease: the lease for stored data, which is kept for `job.kept_ms`; the data of a dead job is
            kept until it is replayed or purged.
    """
    key = places.queue(job_id.queue).held_by(worker) + job_id.item.encode()
    guard = ops.created(key, "==", ending.token)
    return Move(
        (guard,),
        (
            ops.delete(key),
            ops.delete(places.cancel(job_id)),
            *end_steps(places, job_id, job, ending, lease),
        ),
    )


def end_steps(
    places: Places, job_id: JobId, job: Job, ending: Ending, lease: int = 0
) -> list[TxnOp]:
    """Return the operations that end a job; the caller must delete it from its current place."""
    at, item, name = places.queue(job_id.queue), job_id.item.encode(), str(job_id).encode()
    steps: list[TxnOp] = []
    if ending.state is State.DEAD:
        steps.append(ops.put(at.done + item, encode_ending(ending)))
        steps.append(ops.put(at.dead + item, encode_job(job)))
    elif job.result_ttl_ms:
        steps.append(ops.put(at.done + item, encode_record(ending, job), lease=lease))
    for limit in job.limits:
        steps += [ops.delete(places.admitted(limit) + name)]
    if job.unique and not job.unique_until_unix_ms:
        steps.append(ops.delete(places.unique(job.unique) + name))
    if job.expires_unix_ms:
        steps.append(due_delete(places, job.expires_unix_ms, job_id, DueKind.EXPIRE))
    if job.group:
        # Endings of pipeline jobs are deleted with the pipeline, those of dead jobs when they are
        # replayed or purged.
        own = 0 if job.is_staged or ending.state is State.DEAD else lease
        steps.append(ops.delete(places.group_open(job.group) + name))
        steps.append(
            ops.put(places.group_ended(job.group) + name, encode_ending(ending), lease=own)
        )
        if ending.state in (State.CANCELLED, State.EXPIRED):
            steps.append(ops.put(places.group_kept(job.group) + name, encode_job(job), lease=own))
    return steps


def retry(
    places: Places, job_id: JobId, job: Job, worker: str, token: int, attempt: Attempt, due_ms: int
) -> Move:
    """Return the step that records a failed attempt and lets the job wait until `due_ms` (Unix).

    As with a stale claim, the step fails if cancellation was requested; then cancel the job.
    """
    return put_off(places, job_id, job.with_attempt(attempt), worker, token, due_ms)


def snooze(
    places: Places, job_id: JobId, job: Job, worker: str, token: int, attempt: int, due_ms: int
) -> Move:
    """Return the step that lets a job wait until `due_ms` (Unix); no attempt is counted."""
    snoozed = msgspec.structs.replace(job, tries=attempt - 1, snoozes=job.snoozes + 1)
    return put_off(places, job_id, snoozed, worker, token, due_ms)


def put_back(
    places: Places, job_id: JobId, job: Job, worker: str, token: int, attempt: int
) -> Move:
    """Return the step that returns a claimed job to its place in the queue; no attempt is counted.

    For jobs that were not started, or were stopped for reasons unrelated to them.
    """
    at, item = places.queue(job_id.queue), job_id.item.encode()
    key = at.held_by(worker) + item
    back = job if job.tries == attempt - 1 else msgspec.structs.replace(job, tries=attempt - 1)
    steps: tuple[TxnOp, ...] = (ops.delete(key), ops.put(at.ready + item, encode_job(back)))
    return Move((ops.created(key, "==", token),), steps)


def put_off(places: Places, job_id: JobId, job: Job, worker: str, token: int, due_ms: int) -> Move:
    """Return the step that lets a held job wait until `due_ms` (Unix), with the value `job`."""
    at, item, name = places.queue(job_id.queue), job_id.item.encode(), str(job_id).encode()
    key = at.held_by(worker) + item
    waiting = msgspec.structs.replace(job, due_unix_ms=due_ms)
    guards: tuple[Compare, ...] = (
        ops.created(key, "==", token),
        ops.missing(places.cancel(job_id)),
    )
    freed = [ops.delete(places.admitted(limit) + name) for limit in job.limits]
    return Move(
        guards,
        (
            ops.delete(key),
            ops.put(at.later + item, encode_job(waiting)),
            due_put(places, due_ms, job_id, DueKind.RUN),
            *freed,
        ),
    )


# Leaving a job to workers that can run it, and taking a job that was left.
#
# A left job is parked, so that it is found like any other waiting job. An entry under
# ``left/KIND/jobs/`` stands for it, and workers that can run the kind claim that entry. If such a
# worker is lost, entry and job return to their places. ``wanted/KIND`` announces that there may be
# jobs of a kind.
#
# A job under limits does not count towards them while it waits for a worker. Once a worker has room
# for it, it waits for its limits again, and then returns to the queue.
def leave(
    places: Places,
    job_id: JobId,
    job: Job,
    worker: str,
    token: int,
    attempt: int,
    kind: str,
    now_unix_ms: int,
) -> Move:
    """Return the step that leaves a held job to other workers; no attempt is counted.

    Without a `kind`, the job returns to the queue after a while, for workers that do not publish
    their functions. The wait grows with the age of the job, from a second to a minute.

    As with a stale claim, the step fails if cancellation was requested; then cancel the job. The
    same transaction must also contain the operations of `tell`.
    """
    back = msgspec.structs.replace(job, tries=attempt - 1)
    if not kind:
        age_ms = now_unix_ms - max(job.created_unix_ms, 0)
        after_ms = min(max(age_ms // AGAIN_SHARE, AGAIN_MS_MIN), AGAIN_MS_MAX)
        return put_off(places, job_id, back, worker, token, now_unix_ms + after_ms)
    at, item, name = places.queue(job_id.queue), job_id.item.encode(), str(job_id).encode()
    key = at.held_by(worker) + item
    return Move(
        (ops.created(key, "==", token), ops.missing(places.cancel(job_id))),
        (
            ops.delete(key),
            ops.put(at.parked + item, encode_job(back)),
            ops.put(at.left(kind) + item, LIMITED if job.limits else b""),
            *(ops.delete(places.admitted(limit) + name) for limit in job.limits),
        ),
    )


def line_up(places: Places, job_id: JobId, entry: bytes, kv: KeyValue, job: Job) -> Move:
    """Return the step that lets a left job wait for its limits, once a worker has room for it.

    Args:
        places: the keys of the space.
        job_id: the id of the job.
        entry: the key that marks it as left, as claimed by that worker.
        kv: the key of the parked job, as read.
        job: its decoded value.
    """
    limited = queue_limit(job_id.queue) in job.limits
    steps = into_line(places, job_id, job, queue_limited=limited, value=kv.value)
    return Move((ops.modified(kv.key, "==", kv.mod_revision),), (ops.delete(entry), *steps))


def tell(places: Places, left: Iterable[tuple[str, Wanted]]) -> list[TxnOp]:
    """Return the operations that announce the kinds of left jobs, unless they are announced."""
    wanted = {places.queue(queue).wanted + each.kind.encode(): each for queue, each in left}
    return [
        ops.txn([ops.missing(key)], [ops.put(key, msgspec.json.encode(each))])
        for key, each in wanted.items()
    ]


def forget_left(places: Places, job_id: JobId, kv: KeyValue, job: Job) -> list[TxnOp]:
    """Return the operations that delete the entry of a left job that ends while it waits (`kv`).

    With the last entry of a kind, its announcement is deleted. If an entry remains, as when the
    arguments had been refused, workers that can run the kind delete it.
    """
    at = places.queue(job_id.queue)
    if not kv.key.startswith(at.parked):
        return []
    kind = wanted_by(job).kind
    entry = at.left(kind) + job_id.item.encode()
    others = (
        _none(at.left(kind), entry),
        _none(entry + b"\0", ops.prefix_end(at.left(kind))),
        ops.missing(at.taken(kind), prefix=True),
    )
    return [ops.delete(entry), ops.txn(others, [ops.delete(at.wanted + kind.encode())])]


def tell_no_more(at: QueuePlaces, kind: str) -> Move:
    """Return the step that deletes the announcement of a kind if no job is left or claimed."""
    none = (ops.missing(at.left(kind), prefix=True), ops.missing(at.taken(kind), prefix=True))
    return Move(none, (ops.delete(at.wanted + kind.encode()),))


def _none(start: bytes, end: bytes) -> Compare:
    return msgspec.structs.replace(ops.missing(start), range_end=end)
