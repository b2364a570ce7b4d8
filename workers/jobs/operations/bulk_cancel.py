"""Cancels many waiting jobs in few transactions, with the same steps as `cancellation.cancel`.

It takes only the jobs whose order of cancellation does not matter. The caller cancels the others
one by one, and also those that have changed or were refused here, so that each gets its own error.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import batched, chain, compress, groupby
from operator import attrgetter

from coord.client import ops
from coord.errors import Misuse, Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnReply
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.jobs.calls.order import order_limit
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import Job, JobId, encode_record
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle import bulk_transitions
from coord.workers.jobs.lifecycle.events import EventType
from coord.workers.jobs.operations.cancellation import WAITING, build_outcome, cancelled
from coord.workers.jobs.operations.purge import CHUNK_JOBS
from coord.workers.jobs.queries.listing import place_of
from coord.workers.jobs.queries.lookup import range_replies, status_from_key
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted, send
from coord.workers.jobs.states import State

JOBS_MIN = 8  # for fewer, the additional reads cost more than they save
_READ_JOBS = 4 * CHUNK_JOBS
_CHUNK_BYTES = 400_000  # of stored jobs; an outcome can have a job's arguments twice

type _Found = tuple[JobStatus, Job]


async def cancel_waiting(
    job_space: JobSpace, job_ids: Iterable[JobId], reason: str
) -> AsyncIterator[JobId]:
    """Cancel those of some jobs that can be cancelled together, and yield their IDs."""
    for _, group in groupby(sorted(set(job_ids)), attrgetter("queue")):
        for batch in batched(group, _READ_JOBS, strict=False):
            if len(batch) < JOBS_MIN:
                continue
            with if_permitted():
                jobs = await _read_independent(job_space, batch)
                needs_events = await _needs_events(job_space)
                cancel = partial(_cancel, job_space, reason=reason, needs_events=needs_events)
                for job_id in chain.from_iterable(await with_each(list(_split(jobs)), cancel)):
                    yield job_id


async def _read_independent(job_space: JobSpace, job_ids: Sequence[JobId]) -> list[_Found]:
    """Read sorted jobs of one queue; return those that wait without undos, group or order key."""
    ids_by_item = {job_id.item.encode(): job_id for job_id in job_ids}
    first, *_, last = ids_by_item
    prefixes = [place_of(job_space, job_ids[0].queue, state) for state in WAITING]
    spans = [(prefix + first, ops.key_after(prefix + last)) for prefix in prefixes]
    reads = [ops.get(start, range_end=end, count_only=True) for start, end in spans]
    counts = [reply.count for reply in range_replies(await job_space.client.txn(success=reads))]
    jobs: list[_Found] = []
    for state, prefix, (start, end), count in zip(WAITING, prefixes, spans, counts, strict=True):
        kvs: list[KeyValue] = []
        if count > 2 * len(job_ids):  # most jobs in this range are others
            keys = [prefix + item for item in ids_by_item]
            kvs += filter(None, await read_keys(job_space.client, keys))
        elif count:
            async for page in Pages(job_space.client, start, end, limit=count):
                kvs += page.kvs
        for kv in kvs:
            if job_id := ids_by_item.get(kv.key.removeprefix(prefix)):
                status = status_from_key(job_id, state, kv)
                if (job := status.job) and not (job.is_durable or job.group or order_limit(job)):
                    jobs.append((status, job))
    return jobs


async def _needs_events(job_space: JobSpace) -> bool:
    """Tell whether somebody may subscribe to the events of cancelled jobs."""
    subscriptions = job_space.places.subscriptions_to(EventType.JOB_CANCELLED)
    with if_permitted():
        return bool((await job_space.client.get(subscriptions, prefix=True, count_only=True)).count)
    return True


def _split(jobs: Iterable[_Found]) -> Iterator[list[_Found]]:
    """Divide jobs into chunks that fit into a transaction."""
    chunk: list[_Found] = []
    size_bytes = 0
    for status, job in jobs:
        size_bytes += len(status.kv.value)
        if chunk and (len(chunk) == CHUNK_JOBS or size_bytes > _CHUNK_BYTES):
            yield chunk
            chunk = []
            size_bytes = len(status.kv.value)
        chunk.append((status, job))
    if chunk:
        yield chunk


async def _cancel(
    job_space: JobSpace, chunk: Sequence[_Found], reason: str, *, needs_events: bool
) -> list[JobId]:
    """Cancel jobs in one transaction, and return those that were still as they had been read."""
    singles: list[JobStatus] = []
    groups = defaultdict[tuple[int | None, int], list[_Found]](list)
    for status, job in chunk:
        if (
            needs_events
            or status.state is State.PARKED
            or not bulk_transitions.can_cancel_many(job)
        ):
            singles.append(status)
        else:
            due_unix_ms = job.due_unix_ms if status.state is State.LATER else None
            groups[due_unix_ms, job.kept_ms].append((status, job))
    cancelled_ids: list[JobId] = []
    with suppress(Refused, Misuse):
        txns = [await cancelled(job_space, status, reason, is_requested=True) for status in singles]
        bulk_ops = [
            await _build_rows(job_space, jobs, reason, *key) for key, jobs in groups.items()
        ]
        operations = [*bulk_ops, *(txn.nested() for txn in txns)]
        replies = iter((await send(job_space.client, job_space.places, (), operations)).replies)
        for op, jobs in zip(bulk_ops, groups.values(), strict=True):
            ids = (status.id for status, _ in jobs)
            cancelled_ids += compress(ids, bulk_transitions.moved(op, next(replies)))
        for status, reply in zip(singles, replies, strict=True):
            if isinstance(reply, TxnReply) and reply.succeeded:
                cancelled_ids.append(status.id)
    return cancelled_ids


async def _build_rows(
    job_space: JobSpace, jobs: Sequence[_Found], reason: str, due_unix_ms: int | None, kept_ms: int
) -> bulk_transitions.Bulk:
    """Build one operation that cancels similar jobs."""
    lease = await job_space.leases.lease_for(kept_ms, len(jobs)) if kept_ms else 0
    now_unix_ms = job_space.timer.now_unix_ms()
    records = [
        encode_record(build_outcome(status, job, reason, now_unix_ms), job) for status, job in jobs
    ]
    waiting = [status.kv for status, _ in jobs]
    queue = jobs[0][0].id.queue
    return bulk_transitions.cancel_many(
        job_space.places, queue, due_unix_ms, waiting, records, lease
    )
