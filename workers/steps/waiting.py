"""Steps of waiting jobs: they fall due, are admitted by their limits, or are replayed."""

from collections.abc import Iterable, Mapping

import msgspec

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.workers.model.job import Job, JobId, encode_job
from coord.workers.model.places import Places
from coord.workers.model.states import Move
from coord.workers.steps.due import Due
from coord.workers.steps.enqueue import queue_limit


def into_line(
    places: Places, job_id: JobId, job: Job, *, queue_limited: bool, value: bytes | None = None
) -> list[TxnOp]:
    """Return the operations that put a job into its queue: ready, or parked behind its limits.

    Args:
        places: the keys of the space.
        job_id: the id of the job.
        job: the job.
        queue_limited: whether the whole queue is under a limit.
        value: the encoded job, if the caller has it.
    """
    at, item = places.queue(job_id.queue), job_id.item.encode()
    limits = limits_of(job, job_id.queue, queue_limited=queue_limited)
    if limits != job.limits:
        job, value = msgspec.structs.replace(job, limits=limits), None
    place = at.parked if limits else at.ready
    steps: list[TxnOp] = [ops.put(place + item, encode_job(job) if value is None else value)]
    steps += [ops.put(places.waiting(limit) + str(job_id).encode()) for limit in limits]
    return steps


def limits_of(job: Job, queue: str, *, queue_limited: bool) -> tuple[str, ...]:
    """Return the limits of a job, depending on whether its whole queue is under a limit now."""
    own = tuple(limit for limit in job.limits if limit != queue_limit(queue))
    return (*own, queue_limit(queue)) if queue_limited else own


def fall_due(places: Places, due: Due, kv: KeyValue, job: Job, *, queue_limited: bool) -> Move:
    """Return the step of a job that has fallen due.

    Args:
        places: the keys of the space.
        due: its entry.
        kv: its key under later/, as read.
        job: its decoded value.
        queue_limited: whether the whole queue is under a limit. If False, the step fails if the
            queue has come under one since.
    """
    steps = into_line(places, due.job, job, queue_limited=queue_limited, value=kv.value)
    return Move(
        (
            ops.modified(kv.key, "==", kv.mod_revision),
            *still_unlimited(places, due.job.queue, queue_limited=queue_limited),
        ),
        (ops.delete(kv.key), ops.delete(due.key), *steps),
    )


def admit(places: Places, job_id: JobId, kv: KeyValue, job: Job, rules: Mapping[str, int]) -> Move:
    """Return the step of a parked job that its limits admit.

    Args:
        places: the keys of the space.
        job_id: the id of the job.
        kv: its key, as read.
        job: its decoded value.
        rules: for each limit, the revision of the rule that admits the job, 0 if there is no rule.
            The step fails if a rule was changed since.
    """
    unchanged = [ops.modified(places.rule(limit), "==", rules[limit]) for limit in job.limits]
    return admit_if(places, job_id, kv, job, unchanged)


def admit_if(
    places: Places, job_id: JobId, kv: KeyValue, job: Job, unchanged: Iterable[Compare]
) -> Move:
    """Return the step of `admit`, given the conditions on which the decision is based."""
    at, name = places.queue(job_id.queue), str(job_id).encode()
    steps: list[TxnOp] = [ops.delete(kv.key), ops.put(at.ready + job_id.item.encode(), kv.value)]
    for limit in job.limits:
        steps += [ops.delete(places.waiting(limit) + name), ops.put(places.admitted(limit) + name)]
    return Move((ops.modified(kv.key, "==", kv.mod_revision), *unchanged), tuple(steps))


def park(places: Places, job_id: JobId, kv: KeyValue, job: Job) -> Move:
    """Return the step that parks a ready job (`kv`) whose queue has come under a limit.

    All its limits must admit it again. The job itself now counts the attempts lost with workers,
    because the store counts them only for the old key.
    """
    name = str(job_id).encode()
    counted = msgspec.structs.replace(job, tries=job.tries + kv.claims)
    return Move(
        (ops.modified(kv.key, "==", kv.mod_revision), ops.exists(places.queue(job_id.queue).limit)),
        (
            ops.delete(kv.key),
            *(ops.delete(places.admitted(limit) + name) for limit in job.limits),
            *into_line(places, job_id, counted, queue_limited=True),
        ),
    )


def replay(places: Places, job_id: JobId, kv: KeyValue, job: Job, *, queue_limited: bool) -> Move:
    """Return the step that puts a dead job back into the queue, with its attempts counted from 0.

    Args:
        places: the keys of the space.
        job_id: the id of the job.
        kv: its key, under dead/ or under kept/ of its group.
        job: its decoded value.
        queue_limited: whether the whole queue is under a limit.
    """
    at, item = places.queue(job_id.queue), job_id.item.encode()
    fresh = msgspec.structs.replace(
        job, tries=0, snoozes=0, started_unix_ms=0, due_unix_ms=0, expires_unix_ms=0
    )
    steps = into_line(places, job_id, fresh, queue_limited=queue_limited)
    if job.group:
        name = str(job_id).encode()
        steps += [
            ops.put(places.group_open(job.group) + name),
            ops.delete(places.group_ended(job.group) + name),
        ]
    return Move(
        (
            ops.modified(kv.key, "==", kv.mod_revision),
            *still_unlimited(places, job_id.queue, queue_limited=queue_limited),
        ),
        (ops.delete(kv.key), ops.delete(at.done + item), *steps),
    )


def still_unlimited(places: Places, queue: str, *, queue_limited: bool) -> tuple[Compare, ...]:
    """Return the condition that a queue without a limit has not come under one."""
    return () if queue_limited else (ops.missing(places.queue(queue).limit),)
