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
from coord.errors import ErrorCode, Misuse, Refused, Unavailable
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnReply
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.jobs.calls.order import order_limit
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import JobId, encode_record
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle import bulk_transitions
from coord.workers.jobs.lifecycle.attempts import used
from coord.workers.jobs.lifecycle.bulk_transitions import WaitingJob
from coord.workers.jobs.lifecycle.error_kinds import RetryKinds
from coord.workers.jobs.lifecycle.events import EventType
from coord.workers.jobs.operations.cancellation import WAITING, build_outcome, cancelled
from coord.workers.jobs.operations.purge import CHUNK_JOBS, REASON, delete_purged_records
from coord.workers.jobs.queries.listing import place_of
from coord.workers.jobs.queries.lookup import range_replies, status_from_key
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted, send
from coord.workers.jobs.states import State

JOBS_MIN = 8  # for fewer, the additional reads cost more than they save
_KINDS_MAX = 6  # with more, it is faster to compute the kind of each job
_KIND_READS_MAX = 24
_READ_JOBS = 4 * CHUNK_JOBS
_CHUNK_BYTES = 400_000  # of stored jobs; an outcome can have a job's arguments twice


async def cancel_waiting(
    job_space: JobSpace, job_ids: Iterable[JobId], reason: str
) -> AsyncIterator[JobId]:
    """Cancel those of some jobs that can be cancelled together, and yield their IDs."""
    for queue, group in groupby(sorted(set(job_ids)), attrgetter("queue")):
        retry_kinds = None
        for batch in batched(group, _READ_JOBS, strict=False):
            if len(batch) < JOBS_MIN:
                continue
            with if_permitted():
                jobs = await _read_independent(job_space, batch)
                needs_events = await _needs_events(job_space)
                retry_kinds = retry_kinds or await _read_retry_kinds(job_space, queue)
                cancel = partial(_cancel, job_space, reason, retry_kinds, needs_events=needs_events)
                for job_id in chain.from_iterable(await with_each(list(_split(jobs)), cancel)):
                    yield job_id


async def delete_waiting(job_space: JobSpace, job_ids: Iterable[JobId]) -> list[JobId]:
    """Delete those of some jobs that can be cancelled together, with their records; return them."""
    deleted_ids: list[JobId] = []
    try:
        async for job_id in cancel_waiting(job_space, job_ids, REASON):
            deleted_ids.append(job_id)
    except Unavailable as error:
        if error.code is not ErrorCode.NO_SPACE:  # `purge.delete` also works in a full store
            raise
    await delete_purged_records(job_space, deleted_ids)
    return deleted_ids


async def _read_independent(job_space: JobSpace, job_ids: Sequence[JobId]) -> list[JobStatus]:
    """Read sorted jobs of one queue; return those that wait without undos, group or order key."""
    ids_by_item = {job_id.item.encode(): job_id for job_id in job_ids}
    first, *_, last = ids_by_item
    prefixes = [place_of(job_space, job_ids[0].queue, state) for state in WAITING]
    spans = [(prefix + first, ops.key_after(prefix + last)) for prefix in prefixes]
    reads = [ops.get(start, range_end=end, count_only=True) for start, end in spans]
    counts = [reply.count for reply in range_replies(await job_space.client.txn(success=reads))]
    jobs: list[JobStatus] = []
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
                    jobs.append(status)
    return jobs


async def _needs_events(job_space: JobSpace) -> bool:
    """Tell whether somebody may subscribe to the events of cancelled jobs."""
    subscriptions = job_space.places.subscriptions_to(EventType.JOB_CANCELLED)
    with if_permitted():
        return bool((await job_space.client.get(subscriptions, prefix=True, count_only=True)).count)
    return True


async def _read_retry_kinds(job_space: JobSpace, queue: str) -> RetryKinds:
    """Find the kinds of a queue's retrying jobs, with one read for each, unless there are many."""
    prefix = job_space.places.errors + f"{queue}/".encode()
    later = f"{State.LATER.value}/".encode()
    start = prefix
    hashes: list[str] = []
    revision = 0
    with if_permitted():
        for _ in range(_KIND_READS_MAX):
            reply = await job_space.client.get(start, range_end=ops.prefix_end(prefix), limit=1)
            revision = revision or reply.revision
            if not reply.kvs:
                return RetryKinds(tuple(hashes), revision)
            key = reply.kvs[0].key
            kind_hash = key.removeprefix(prefix).partition(b"/")[0]
            start = b"%s%s/%s" % (prefix, kind_hash, later)
            if key.startswith(start):
                hashes.append(kind_hash.decode(errors="replace"))
            if key >= start:  # otherwise it is a dead job's, and the retrying ones follow
                start = ops.prefix_end(prefix + kind_hash + b"/")
            if len(hashes) > _KINDS_MAX:
                break
    return RetryKinds()


def _split(jobs: Iterable[JobStatus]) -> Iterator[list[JobStatus]]:
    """Divide jobs into chunks that fit into a transaction."""
    chunk: list[JobStatus] = []
    size_bytes = 0
    for status in jobs:
        size_bytes += len(status.kv.value)
        if chunk and (len(chunk) == CHUNK_JOBS or size_bytes > _CHUNK_BYTES):
            yield chunk
            chunk = []
            size_bytes = len(status.kv.value)
        chunk.append(status)
    if chunk:
        yield chunk


async def _cancel(
    job_space: JobSpace,
    reason: str,
    retry_kinds: RetryKinds,
    chunk: Sequence[JobStatus],
    *,
    needs_events: bool,
) -> list[JobId]:
    """Cancel jobs in few transactions, and return those that were still as they had been read."""
    groups = defaultdict[tuple[State, int], list[WaitingJob]](list)
    for status in () if needs_events else chunk:
        if (job := status.job) and bulk_transitions.can_cancel_many(job):
            groups[status.state, job.kept_ms].append((status.id, status.kv, job))
    cancelled_ids: list[JobId] = []
    for (state, kept_ms), waiting in groups.items():
        with suppress(Refused, Misuse):
            cancelled_ids += await _cancel_as_rows(
                job_space, waiting, reason, state, kept_ms, retry_kinds
            )
    finished_ids = set(cancelled_ids)
    if singles := [status for status in chunk if status.id not in finished_ids]:
        with suppress(Refused, Misuse):
            cancelled_ids += await _cancel_as_nested_txns(job_space, singles, reason)
    return cancelled_ids


async def _cancel_as_rows(
    job_space: JobSpace,
    waiting: Sequence[WaitingJob],
    reason: str,
    state: State,
    kept_ms: int,
    retry_kinds: RetryKinds,
) -> Iterable[JobId]:
    """Cancel similar jobs with one bulk operation, which may skip all if one has changed."""
    lease = await job_space.leases.lease_for(kept_ms, len(waiting)) if kept_ms else 0
    now_unix_ms = job_space.timer.now_unix_ms()
    records = [
        encode_record(build_outcome(kv, job, used(job), reason, now_unix_ms), job)
        for _, kv, job in waiting
    ]
    op = bulk_transitions.cancel_many(job_space.places, state, waiting, records, lease, retry_kinds)
    (reply,) = (await job_space.client.txn(success=[op])).replies
    return compress((job_id for job_id, _, _ in waiting), bulk_transitions.moved(op, reply))


async def _cancel_as_nested_txns(
    job_space: JobSpace, statuses: Sequence[JobStatus], reason: str
) -> list[JobId]:
    """Cancel any jobs with one nested transaction for each."""
    txns = [await cancelled(job_space, status, reason, is_requested=True) for status in statuses]
    reply = await send(job_space.client, job_space.places, (), [txn.nested() for txn in txns])
    return [
        status.id
        for status, nested_reply in zip(statuses, reply.replies, strict=True)
        if isinstance(nested_reply, TxnReply) and nested_reply.succeeded
    ]
