"""Jobs that a batch gate has released, and that come back to their queue after it has closed.

A batch gate closes only when all jobs of its batch have been claimed. So a waiting job that was
claimed before belongs to an earlier batch: it was prefetched and returned, lost with its worker, or
is due for a retry. Such a job passes the closed gate. Workers cannot claim from a closed queue in
order, so the steward writes an entry for each, and workers claim them one by one like left jobs.
"""

import itertools
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Sequence
from contextlib import aclosing

from attrs import frozen

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, RangeReply, TxnOp
from coord.recipes.parts.interfaces import KeyStore, next_batch
from coord.workers.gates.gate import Gate, GatePlaces, GateState, decode
from coord.workers.jobs.functions import RELEASED
from coord.workers.jobs.job import PRIORITY_MAX, Job, decode_job, enqueued_revision
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lookup import range_replies
from coord.workers.jobs.order import dead_heads, order_limit
from coord.workers.jobs.transitions import IN_READY, Move, unchanged_since
from coord.workers.steward.bulk_reads import read_keys
from coord.workers.steward.chore import Tenure, make_moves

PAGE_JOBS = 256
FIRST_PAGE_JOBS = 4  # the first job usually decides
EVERY_REVISION = 2**63
_GATE = b"gate-"


def is_released(kv: KeyValue, job: Job) -> bool:
    """Tell whether a waiting job with the key `kv` was claimed since its enqueuing or replay."""
    return kv.claims > 0 or job.was_claimed or job.was_started


def lets_released_pass(gate: Gate, state: GateState) -> bool:
    """Tell whether a gate lets released jobs pass while it is closed."""
    return gate.rearm == "empty" and not gate.hold_returned and state.openings > 0


@frozen
class Access:
    """Which jobs of a queue may start.

    Attributes:
        revision: when this was read.
        enqueued_before: only jobs enqueued before this revision may; 0 for none at all.
    """

    revision: int
    enqueued_before: int

    @property
    def is_open(self) -> bool:
        """Whether every job may start; otherwise at most released ones."""
        return self.enqueued_before == EVERY_REVISION

    def lets_start(self, kv: KeyValue, job: Job) -> bool:
        """Tell whether a waiting job with the key `kv` may start."""
        return self.is_open or (self.enqueued_before > 0 and is_released(kv, job))


async def read_access(client: KeyStore, places: Places, queue: str) -> Access:
    """Return which jobs of a queue may start; it holds until a key under `shut` changes."""
    shut = places.queue(queue).shut
    reply = await client.get(shut, prefix=True)
    for kv in reply.kvs:
        if not await is_passable(client, places, kv.key.removeprefix(shut)):
            return Access(reply.revision, 0)
    since = min((kv.create_revision for kv in reply.kvs), default=EVERY_REVISION)
    return Access(reply.revision, since)


async def is_passable(client: KeyStore, places: Places, reason: bytes) -> bool:
    """Tell whether released jobs pass what closes a queue, named as under `shut`."""
    if not reason.startswith(_GATE):
        return False
    gates, name = GatePlaces(places), reason.removeprefix(_GATE).decode(errors="replace")
    spec, kept = await read_keys(client, [gates.spec(name), gates.state(name)])
    gate = decode(spec.value, Gate) if spec else None
    state = decode(kept.value, GateState) if kept else None
    return gate is not None and state is not None and lets_released_pass(gate, state)


# --- for the steward ------------------------------------------------------------------------------


async def held_back(
    client: KeyStore, places: Places, gate: Gate, state: GateState, revision: int = 0
) -> AsyncGenerator[tuple[list[Job], int], None]:
    """Yield page by page the waiting jobs that need a batch gate to be open, and how many do not.

    Released jobs do not, as they pass anyway. Nor do jobs behind a dead one of their order key:
    they cannot start until somebody replays that. The jobs are read at `revision`; 0 for now.
    """
    at, may_pass = places.queue(gate.queue), lets_released_pass(gate, state)
    is_blocked = {"": False}
    for place in (at.ready, at.parked):
        async for kvs in _pages(client, place, ops.prefix_end(place), FIRST_PAGE_JOBS, revision):
            jobs = ((kv, decode_job(kv.value) or Job("")) for kv in kvs)
            new = [job for kv, job in jobs if not (may_pass and is_released(kv, job))]
            keys = set(map(order_limit, new)) - is_blocked.keys()
            blocked = await dead_heads(client, places, keys)
            is_blocked.update({key: key in blocked for key in keys})
            counted = [job for job in new if not is_blocked[order_limit(job)]]
            yield counted, len(kvs) - len(counted)


async def is_held_back(client: KeyStore, places: Places, gate: Gate, state: GateState) -> bool:
    """Tell whether `held_back` has any job."""
    async with aclosing(held_back(client, places, gate, state)) as pages:
        async for jobs, _ in pages:
            if jobs:
                return True
    return False


def nothing_arrived(places: Places, queue: str, revision: int) -> list[Compare]:
    """Return the conditions that no job has got in line in a queue after a revision."""
    at = places.queue(queue)
    return [unchanged_since(place, revision) for place in (at.ready, at.parked)]


async def pass_released(term: Tenure, queue: str, closed_revision: int) -> None:
    """Write an entry for each released job that is ready in a closed queue, until cancelled.

    Args:
        term: the current term of the steward.
        queue: the name of the queue.
        closed_revision: a revision since which it is closed.
    """
    client, ready = term.client, term.places.queue(queue).ready
    starts = [ready + b"%d" % rank for rank in range(PRIORITY_MAX + 1)]
    spans = [(start, start + b"%016x" % closed_revision) for start in starts]
    counting = [ops.get(start, range_end=end, count_only=True) for start, end in spans]
    reply = await client.txn(success=counting)
    for (start, end), counted in zip(spans, reply.replies, strict=True):
        assert isinstance(counted, RangeReply)
        if counted.count:
            async for kvs in _pages(client, start, end, PAGE_JOBS):
                await _write_entries(term, queue, kvs)
    after = reply.revision + 1
    async with client.watch(ready, prefix=True, start_revision=after, no_delete=True) as watch:
        while True:
            arrived = {event.kv.key: event.kv for event in (await next_batch(watch)).events}
            older = (
                kv
                for key, kv in arrived.items()
                if enqueued_revision(key.removeprefix(ready)) < closed_revision
            )
            await _write_entries(term, queue, older)


async def _write_entries(term: Tenure, queue: str, kvs: Iterable[KeyValue]) -> None:
    at = term.places.queue(queue)
    entries = (
        ops.put(at.left(RELEASED.kind) + kv.key.removeprefix(at.ready), IN_READY)
        for kv in kvs
        if (job := decode_job(kv.value)) is not None and is_released(kv, job)
    )
    # Without a value, so that nobody takes it for a function that no worker knows.
    announced = at.wanted + RELEASED.kind.encode()
    announcing: TxnOp = ops.txn([ops.missing(announced)], [ops.put(announced)])
    while some := tuple(itertools.islice(entries, PAGE_JOBS)):
        await make_moves(term, [Move((), (*some, announcing))])


async def _pages(
    client: KeyStore, start: bytes, end: bytes, count: int, revision: int = 0
) -> AsyncIterator[Sequence[KeyValue]]:
    """Yield the keys of a range, `count` at first."""
    while True:
        read = ops.get(start, range_end=end, limit=count, revision=revision)
        (page,) = range_replies(await client.txn(success=[read]))
        yield page.kvs
        if not page.more:
            return
        start, count = ops.key_after(page.kvs[-1].key), PAGE_JOBS
