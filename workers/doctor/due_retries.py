"""Counts the retries that are ready or parked, which the error index does not list.

Only the queues that show a sign of failures are searched. A job that has kept its first key has
never run, so only the others are read. If those are many, their number is estimated from a sample.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable

from attrs import Factory, define

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.parts.paging import Pages, read_each, read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import Job, JobId, decode_job, enqueued_revision
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.error_kinds import is_retrying
from coord.workers.jobs.states import State
from coord.workers.overview.values import Overview

FRONT_JOBS = 10  # parked jobs of each queue that are examined for a sign of failures
PAGE_KEYS = 5_000
KEYS_MAX = 200_000  # of a queue in one state
READ_MAX = 500  # jobs of a queue in one state


@define
class DueRetries:
    """The ready and parked retries of one function in one queue.

    Attributes:
        count: their number.
        is_estimate: whether not all of them were read, and those that were read differ.
        sample: those that were read.
        parked: the part of `sample` that is parked.
    """

    count: int = 0
    is_estimate: bool = False
    sample: dict[JobId, Job] = Factory(dict)
    parked: list[Job] = Factory(list)


async def read_due_retries(
    job_space: JobSpace, overview: Overview
) -> dict[tuple[str, str], DueRetries]:
    """Return the due retries by queue and function."""
    retries = defaultdict[tuple[str, str], DueRetries](DueRetries)

    async def count(queue_and_state: tuple[str, State]) -> None:
        queue, state = queue_and_state
        queue_keys = job_space.places.queue(queue)
        prefix = queue_keys.ready if state is State.READY else queue_keys.parked
        keys, is_complete = await _list_returned_keys(job_space, prefix)
        read_count = min(len(keys), READ_MAX)
        sample_keys = [keys[index * len(keys) // read_count] for index in range(read_count)]
        names = Counter[str]()
        for kv in await read_keys(job_space.client, sample_keys):
            if kv and (job := decode_job(kv.value)) and is_retrying(job):
                names[job.name] += 1
                found = retries[queue, job.name]
                found.sample[JobId(queue, kv.key.removeprefix(prefix).decode())] = job
                found.parked += [job] if state is State.PARKED else []
        for name, sampled in names.items():
            retries[queue, name].count += round(sampled * len(keys) / read_count)
            retries[queue, name].is_estimate |= not is_complete or sampled < read_count < len(keys)

    failing_queues = await _find_failing_queues(job_space, overview)
    await with_each(
        [
            (view.name, state)
            for view in overview.queues
            for state in (State.READY, State.PARKED)
            if view.name in failing_queues and view.counts[state]
        ],
        count,
    )
    return dict(retries)


async def _find_failing_queues(job_space: JobSpace, overview: Overview) -> set[str]:
    """Return the queues with a delayed retry, or with one in front, where older jobs are."""
    queues = {group.queue for group in overview.errors if group.retrying}
    queues |= {view.name for view in overview.queues if _has_retry(view.heads)}
    others = [
        view.name
        for view in overview.queues
        if view.counts[State.PARKED] and view.name not in queues
    ]
    reads = [
        ops.get(job_space.places.queue(queue).parked, prefix=True, limit=FRONT_JOBS)
        for queue in others
    ]
    replies = zip(others, await read_each(job_space.client, reads), strict=True)
    return queues | {queue for queue, reply in replies if _has_retry(reply.kvs)}


def _has_retry(kvs: Iterable[KeyValue]) -> bool:
    return any(map(is_retrying, filter(None, (decode_job(kv.value) for kv in kvs))))


async def _list_returned_keys(job_space: JobSpace, prefix: bytes) -> tuple[list[bytes], bool]:
    """Return the keys that were created after their job's enqueuing, and whether that is all."""
    keys = []
    listed_count = 0
    async for page in Pages(job_space.client, prefix, limit=PAGE_KEYS, keys_only=True):
        keys += [
            kv.key
            for kv in page.kvs
            if kv.create_revision != enqueued_revision(kv.key.removeprefix(prefix))
        ]
        listed_count += len(page.kvs)
        if page.more and listed_count >= KEYS_MAX:
            return keys, False
    return keys, True
