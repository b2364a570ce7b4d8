"""Queues as a whole: their names, number of jobs, limits, and why they are closed."""

from collections.abc import Mapping, Sequence

from attrs import field, frozen

from coord.client import ops
from coord.client.reserve import using_reserve
from coord.errors import ErrorCode, Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, TxnOp
from coord.recipes.parts.key_counts import count_by_folder
from coord.recipes.parts.paging import read_each
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.job import PRIORITY_DEFAULT, decode_job, rank
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import QueueKeys
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.queue_names import (
    permitted_queues,
    queue_of_key,
    served_queues,
    stored_queues,
)
from coord.workers.jobs.states import State

PAUSE = b"pause"


@frozen
class QueueView:
    """One queue at one revision.

    Attributes:
        name: its name.
        counts: number of jobs by state; see `JobStore.counts`.
        shut: why the queue is closed, with the given reasons, such as {"pause": "deploy"}; {} if it
            is open.
        limit: the name of the limit it is under; "" if none.
        oldest_item: the item that is claimed next; "" if no job is ready.
        revision: the revision at which all this was read.
        paused_by: the user who paused it; "" if unknown.
        suspended: how many of its jobs are durable functions that wait for a fix.
        heads: the first ready job of each priority, as stored; only `views` reads them.
    """

    name: str
    counts: dict[State, int]
    shut: dict[str, str]
    limit: str
    oldest_item: str
    revision: int
    paused_by: str = ""
    suspended: int = 0
    heads: tuple[KeyValue, ...] = field(default=(), eq=False, repr=False)


async def queues(job_space: JobSpace) -> list[str]:
    """Return the names of all queues with data or a worker, or those that the user's roles name."""
    try:
        stored = await stored_queues(job_space.client, job_space.places)
    except Refused as error:
        return await _list_permitted_queues(job_space, error)
    return sorted({*stored, *await served_queues(job_space.client, job_space.places)})


async def view(job_space: JobSpace, queue: str) -> QueueView:
    """Read one queue's job counts, limit and closed state, at one revision."""
    queue_keys = job_space.places.queue(check_name("queue", queue))
    counted_prefixes = (
        queue_keys.ready,
        queue_keys.held,
        queue_keys.later,
        queue_keys.parked,
        queue_keys.dead,
        queue_keys.done,
        queue_keys.suspended,
    )
    reads: list[TxnOp] = [
        ops.get(place, prefix=True, count_only=True) for place in counted_prefixes
    ]
    reply = await job_space.client.txn(success=[*reads, *_build_detail_reads(queue_keys).values()])
    answers = iter(range_replies(reply))
    counts = {place: next(answers).count for place in counted_prefixes}
    details = {
        place: answer.kvs
        for place, answer in zip(_build_detail_reads(queue_keys), answers, strict=True)
    }
    return _build_view(queue, queue_keys, counts, details, reply.revision)


async def views(job_space: JobSpace) -> list[QueueView]:
    """Read a view of every queue, in a few reads that may have different revisions."""
    client = job_space.client
    places = job_space.places
    try:
        counts = await count_by_folder(client, places.queues, depth=2)
        stored = {queue_of_key(places, folder) for folder in counts}
        names = sorted(stored | await served_queues(client, places))
    except Refused as error:
        names = await _list_permitted_queues(job_space, error)
        counts = {}
        for name in names:
            counts |= await count_by_folder(client, places.queue(name).prefix)
    keys = [places.queue(name) for name in names]
    heads = await read_heads(
        job_space,
        {
            queue_keys.ready: counts[queue_keys.ready]
            for queue_keys in keys
            if queue_keys.ready in counts
        },
    )
    reads = {
        place: ops.get(place, prefix=place is queue_keys.shut)
        for queue_keys in keys
        for place in (queue_keys.shut, queue_keys.limit, queue_keys.pauser)
        if place in counts
    }
    replies = zip(reads, await read_each(client, list(reads.values())), strict=True)
    details = heads | {place: reply.kvs for place, reply in replies}
    revision = (await client.txn()).revision
    return [
        _build_view(
            name=name,
            queue_keys=queue_keys,
            counts=counts,
            details=details,
            revision=revision,
            heads=heads.get(queue_keys.ready, ()),
        )
        for name, queue_keys in zip(names, keys, strict=True)
    ]


async def read_heads(
    job_space: JobSpace, counts: Mapping[bytes, int]
) -> dict[bytes, tuple[KeyValue, ...]]:
    """Read the first job of each priority under each prefix, given its number of jobs."""
    # Most queues use only the default priority, so one read is usually enough.
    default_rank = rank(PRIORITY_DEFAULT).encode()
    reads = [ops.get(place + default_rank, prefix=True, limit=1) for place in counts]
    replies = zip(counts, await read_each(job_space.client, reads), strict=True)
    heads = {place: reply.kvs for place, reply in replies if reply.count == counts[place]}
    starts = {place: place for place in counts if place not in heads}
    while starts:
        reads = [
            ops.get(starts[place], range_end=ops.prefix_end(place), limit=1) for place in starts
        ]
        replies = zip(starts, await read_each(job_space.client, reads), strict=True)
        starts = {}
        for place, reply in replies:
            heads[place] = heads.get(place, ()) + reply.kvs
            if reply.more:  # the first digit of an item is its rank
                starts[place] = ops.prefix_end(reply.kvs[0].key[: len(place) + 1])
    return heads


async def _list_permitted_queues(job_space: JobSpace, refusal: Refused) -> list[str]:
    """Return the queues in the user's roles after a denied listing; else raise `refusal`."""
    is_denied = refusal.code is ErrorCode.PERMISSION_DENIED
    if is_denied and (names := await permitted_queues(job_space.client, job_space.places)):
        return names
    raise refusal


def _build_detail_reads(queue_keys: QueueKeys) -> dict[bytes, Range]:
    """Build the reads of a queue's closing reasons, limit, pauser and first ready job."""
    return {
        queue_keys.shut: ops.get(queue_keys.shut, prefix=True),
        queue_keys.limit: ops.get(queue_keys.limit),
        queue_keys.pauser: ops.get(queue_keys.pauser),
        queue_keys.ready: ops.get(queue_keys.ready, prefix=True, limit=1, keys_only=True),
    }


def _build_view(
    name: str,
    queue_keys: QueueKeys,
    counts: Mapping[bytes, int],
    details: Mapping[bytes, Sequence[KeyValue]],
    revision: int,
    heads: tuple[KeyValue, ...] = (),
) -> QueueView:
    """Build a queue's view from key counts and read keys, both indexed by prefix."""

    def get_text(place: bytes) -> str:
        return _decode_text(kvs[0].value) if (kvs := details.get(place)) else ""

    dead_count = counts.get(queue_keys.dead, 0)
    closing_reasons = details.get(queue_keys.shut, ())
    ready_jobs = details.get(queue_keys.ready)
    return QueueView(
        name=name,
        counts={
            State.READY: counts.get(queue_keys.ready, 0),
            State.RUNNING: counts.get(queue_keys.held, 0),
            State.LATER: counts.get(queue_keys.later, 0),
            State.PARKED: counts.get(queue_keys.parked, 0),
            State.DEAD: dead_count,
            State.DONE: max(
                0, counts.get(queue_keys.done, 0) - dead_count
            ),  # done/ includes dead jobs
        },
        shut={
            _decode_text(kv.key.removeprefix(queue_keys.shut)): _decode_text(kv.value)
            for kv in closing_reasons
        },
        limit=get_text(queue_keys.limit),
        oldest_item=ready_jobs[0].key.removeprefix(queue_keys.ready).decode() if ready_jobs else "",
        revision=revision,
        paused_by=get_text(queue_keys.pauser),
        suspended=counts.get(queue_keys.suspended, 0),
        heads=heads,
    )


def waited_ms(queue: QueueView, now_unix_ms: int) -> int:
    """Return how long the oldest ready job of one of the `views` has waited; 0 if there is none."""
    jobs = (decode_job(kv.value) for kv in queue.heads)
    ready_times_ms = [max(job.created_unix_ms, job.due_unix_ms) for job in jobs if job]
    return max(0, now_unix_ms - min(filter(None, ready_times_ms), default=now_unix_ms))


async def pause(job_space: JobSpace, queue: str, reason: str) -> None:
    """Pause a queue; see `JobStore.pause`."""
    queue_keys = job_space.places.queue(check_name("queue", queue))
    user = await user_of(job_space.client)
    pauser_op = ops.put(queue_keys.pauser, user) if user else ops.delete(queue_keys.pauser)
    with using_reserve():
        await job_space.client.txn(success=[ops.put(queue_keys.shut + PAUSE, reason), pauser_op])


async def resume(job_space: JobSpace, queue: str) -> bool:
    """Resume a queue; return whether it was paused."""
    queue_keys = job_space.places.queue(check_name("queue", queue))
    key = queue_keys.shut + PAUSE
    reply = await job_space.client.txn(
        [ops.exists(key)], [ops.delete(key), ops.delete(queue_keys.pauser)]
    )
    return reply.succeeded


def _decode_text(value: bytes) -> str:
    return value.decode(errors="replace")
