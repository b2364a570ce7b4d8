"""The jobs that a batch gate has released, and how they pass while its queue is closed to others.

Two kinds of jobs are released. Members of a batch were waiting at the revision at which the gate
found its condition true. Returned jobs were claimed before: they were prefetched and given back,
lost with their worker, or are due for a retry.

Workers cannot claim from a closed queue in order. The steward therefore writes an entry under the
queue's `left` prefix for each released job that is ready, and workers claim through those entries.

Members of a batch:

- A member can stay parked for a long time, because of a low rate limit or an older job with the
  same order key. The next batch neither waits for that member nor counts it.
- While a batch is in progress, the next batch can be delayed by one second for every 2,000 waiting
  jobs.
- Unclaimed members have to wait again after `shut`, after a change of `queue` or `rearm`, and after
  a change with `keep=False` or `coord gate set`.
- With several workers, members start only approximately in priority order. The workers share the
  members, so a function that takes jobs in batches may get them in several calls.

Returned jobs:

- Once the gate has opened for the first time, every job that has been claimed before can pass it,
  even after `shut`. A pause, or a gate with a different `rearm`, does block returned jobs.
- A dead job that is replayed waits for the next batch, and the jobs behind it in its order key wait
  for it.
- Returned jobs, and jobs behind a dead one, do not count for `QueueSize` and `Waited` of the next
  batch.

A debounced call that merges with a waiting member still changes that member's arguments. With
`hold_returned`, a job without limits still passes if its worker did not know its function.
"""

import itertools
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence
from contextlib import aclosing

import msgspec
from attrs import frozen

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.parts.interfaces import KeyStore, UntilCompacted, next_batch
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.gates.gate import Gate, GatePlaces, GateState, decode
from coord.workers.jobs.calls.order import dead_heads, order_limit
from coord.workers.jobs.fleet.functions import RELEASED
from coord.workers.jobs.job import PRIORITY_MAX, Job, JobId, decode_job, enqueued_revision
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.transitions import (
    IN_READY,
    PendingTxn,
    in_line_since,
    unchanged_since,
)
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.steward.chore import Tenure, commit_txns

PAGE_JOBS = 256
FIRST_PAGE_JOBS = 4  # the first job usually decides
EVERY_REVISION = 2**63
_GATE = b"gate-"
_Span = tuple[bytes, bytes]
_Pages = AsyncGenerator[tuple[list[Job], int]]


def is_returned(kv: KeyValue, job: Job) -> bool:
    """Tell whether a waiting job with the key `kv` was claimed since its enqueuing or replay."""
    return kv.claims > 0 or attempts.was_claimed(job)


@frozen
class Release:
    """The jobs that may pass one gate or other blocker of their queue; by default, none.

    Attributes:
        batch_revision: jobs that were already waiting at this revision pass.
        returned: whether jobs that were claimed before pass.
        first: the key suffixes of awaited jobs. If there are any, only these jobs pass.
    """

    batch_revision: int = 0
    returned: bool = False
    first: tuple[bytes, ...] = ()

    @classmethod
    def of(cls, gate: Gate, state: GateState) -> Release:
        """Describe the jobs that a gate in the given state has released."""
        first = tuple(b"/" + JobId.parse(job).item.encode() for job in state.first)
        if gate.rearm != "empty":
            return cls(first=first)
        return cls(state.batch_revision, not gate.hold_returned and state.openings > 0, first)

    def covers(self, kv: KeyValue, job: Job) -> bool:
        """Tell whether the waiting job stored in `kv` is released."""
        if self.first:
            return kv.key.endswith(self.first)
        return self.covers_returned(kv, job) or in_line_since(kv, job) <= self.batch_revision

    def covers_returned(self, kv: KeyValue, job: Job) -> bool:
        """Tell whether a waiting job passes because it was claimed before."""
        return self.returned and is_returned(kv, job)


class Access(msgspec.Struct, frozen=True):
    """Which jobs of a queue may start.

    Attributes:
        revision: when this was read.
        enqueued_before: only jobs enqueued before this revision may; 0 for none at all.
        releases: one for each thing that closes the queue.
    """

    revision: int
    enqueued_before: int
    releases: tuple[Release, ...] = ()

    @property
    def is_open(self) -> bool:
        """Whether every job may start; otherwise at most released ones."""
        return self.enqueued_before == EVERY_REVISION

    def lets_start(self, kv: KeyValue, job: Job) -> bool:
        """Tell whether a waiting job with the key `kv` may start."""
        return self.enqueued_before > 0 and all(
            release.covers(kv, job) for release in self.releases
        )


async def read_access(client: KeyStore, places: Places, queue: str) -> Access:
    """Read which jobs of a queue may start; valid until a key under `shut` changes."""
    closed_prefix = places.queue(queue).shut
    reply = await client.get(closed_prefix, prefix=True)
    releases = [
        await read_release(client, places, kv.key.removeprefix(closed_prefix)) for kv in reply.kvs
    ]
    if Release() in releases:
        return Access(reply.revision, 0)
    closed_revision = min((kv.mod_revision for kv in reply.kvs), default=EVERY_REVISION)
    return Access(reply.revision, closed_revision, tuple(releases))


async def read_release(client: KeyStore, places: Places, reason: bytes) -> Release:
    """Read which jobs may pass a queue's blocker. `reason` is its key under `shut`."""
    if not reason.startswith(_GATE):
        return Release()
    gates = GatePlaces(places)
    name = reason.removeprefix(_GATE).decode(errors="replace")
    spec_kv, state_kv = await read_keys(client, [gates.spec(name), gates.state(name)])
    gate = decode(spec_kv.value, Gate) if spec_kv else None
    state = decode(state_kv.value, GateState) if state_kv else None
    return Release.of(gate, state) if gate and state else Release()


# --- for the steward ------------------------------------------------------------------------------


def iter_held_back_jobs(
    client: KeyStore, places: Places, gate: Gate, state: GateState, revision: int = 0
) -> _Pages:
    """Yield pages of the jobs that a batch gate holds back, each with a count of the rest.

    Released jobs are excluded, because they pass anyway. So are jobs behind a dead job with the
    same order key, which cannot start until that job is replayed. A `revision` of 0 reads the
    present.
    """
    queue_keys = places.queue(gate.queue)
    release = Release.of(gate, state)
    spans = [(place, ops.prefix_end(place)) for place in (queue_keys.ready, queue_keys.parked)]
    return _iter_unblocked_jobs(
        client, places, spans, lambda kv, job: not release.covers(kv, job), revision
    )


async def has_held_back_jobs(
    client: KeyStore, places: Places, gate: Gate, state: GateState, revision: int
) -> bool:
    """Tell whether any job is waiting for a batch gate to open."""
    return await _has_any_job(iter_held_back_jobs(client, places, gate, state, revision))


async def has_members(client: KeyStore, places: Places, gate: Gate, state: GateState) -> bool:
    """Tell whether a member of a batch has yet to be claimed, and is not behind a dead job."""
    queue_keys = places.queue(gate.queue)
    release = Release.of(gate, state)

    def is_member(kv: KeyValue, job: Job) -> bool:
        return release.covers(kv, job) and not release.covers_returned(kv, job)

    while True:
        with UntilCompacted():
            spans, revision = await _find_job_ranges(
                client, (queue_keys.ready, queue_keys.parked), state.batch_revision + 1
            )
            return await _has_any_job(
                _iter_unblocked_jobs(client, places, spans, is_member, revision)
            )


async def _iter_unblocked_jobs(
    client: KeyStore,
    places: Places,
    spans: Sequence[_Span],
    is_wanted: Callable[[KeyValue, Job], bool],
    revision: int,
) -> _Pages:
    """Yield the wanted jobs that are not behind a dead one, and the number of all others."""
    is_blocked = {"": False}
    for start, end in spans:
        pages = Pages(client, start, end, limit=FIRST_PAGE_JOBS, most=PAGE_JOBS, revision=revision)
        async for page in pages:
            jobs = ((kv, decode_job(kv.value) or Job("")) for kv in page.kvs)
            wanted_jobs = [job for kv, job in jobs if is_wanted(kv, job)]
            keys = set(map(order_limit, wanted_jobs)) - is_blocked.keys()
            blocked_keys = await dead_heads(client, places, keys)
            is_blocked.update({key: key in blocked_keys for key in keys})
            unblocked_jobs = [job for job in wanted_jobs if not is_blocked[order_limit(job)]]
            yield unblocked_jobs, len(page.kvs) - len(unblocked_jobs)


async def _has_any_job(pages: _Pages) -> bool:
    async with aclosing(pages):
        async for jobs, _ in pages:
            if jobs:
                return True
    return False


def build_no_arrival_guards(places: Places, queue: str, revision: int) -> list[Compare]:
    """Build the conditions that no job became ready or parked in a queue after `revision`."""
    queue_keys = places.queue(queue)
    return [unchanged_since(place, revision) for place in (queue_keys.ready, queue_keys.parked)]


async def pass_released(tenure: Tenure, queue: str) -> None:
    """Write an entry for each released job that is ready in a closed queue, until cancelled."""
    client = tenure.client
    closed_prefix = tenure.places.queue(queue).shut
    while True:
        access = await read_access(client, tenure.places, queue)
        async with client.watch(
            closed_prefix, prefix=True, start_revision=access.revision + 1
        ) as watch:
            followers = [_follow_released_jobs(tenure, queue, access)] if access.releases else []
            await first_of(next_batch(watch), *followers)


async def _follow_released_jobs(tenure: Tenure, queue: str, access: Access) -> None:
    """Write entries for released jobs that are ready now or later, until cancelled."""
    client = tenure.client
    ready_prefix = tenure.places.queue(queue).ready
    spans, revision = await _find_job_ranges(client, [ready_prefix], access.enqueued_before)
    for start, end in spans:
        async for page in Pages(client, start, end, limit=PAGE_JOBS):
            await _write_entries(tenure, queue, access, page.kvs)
    # Watch from before the scan, so that a job that becomes ready during it is not missed.
    start_revision = revision + 1
    async with client.watch(
        ready_prefix, prefix=True, start_revision=start_revision, no_delete=True
    ) as watch:
        while True:
            arrivals = {event.kv.key: event.kv for event in (await next_batch(watch)).events}
            candidates = (
                kv
                for key, kv in arrivals.items()
                if enqueued_revision(key.removeprefix(ready_prefix)) < access.enqueued_before
            )
            await _write_entries(tenure, queue, access, candidates)


async def _write_entries(
    tenure: Tenure, queue: str, access: Access, kvs: Iterable[KeyValue]
) -> None:
    """Write the entries through which workers claim the released jobs among `kvs`."""
    queue_keys = tenure.places.queue(queue)
    entry_prefix = queue_keys.left(RELEASED.kind)
    # A job may be claimed or cancelled after the read, and must not get a dangling entry.
    entries = (
        ops.txn(
            [ops.exists(kv.key)],
            [ops.put(entry_prefix + kv.key.removeprefix(queue_keys.ready), IN_READY)],
        )
        for kv in kvs
        if access.lets_start(kv, decode_job(kv.value) or Job(""))
    )
    # The value is empty, so that the key is not mistaken for a function that no worker knows.
    announcement_key = queue_keys.wanted + RELEASED.kind.encode()
    announce_op: TxnOp = ops.txn([ops.missing(announcement_key)], [ops.put(announcement_key)])
    while chunk := tuple(itertools.islice(entries, PAGE_JOBS)):
        await commit_txns(tenure, [PendingTxn((), (*chunk, announce_op))])


async def _find_job_ranges(
    client: KeyStore, prefixes: Sequence[bytes], enqueued_before: int
) -> tuple[list[_Span], int]:
    """Return the key ranges with jobs enqueued before a revision, and the read's revision."""
    starts = [prefix + b"%d" % rank for prefix in prefixes for rank in range(PRIORITY_MAX + 1)]
    spans = [(start, start + b"%016x" % enqueued_before) for start in starts]
    count_reads = [ops.get(start, range_end=end, count_only=True) for start, end in spans]
    reply = await client.txn(success=count_reads)
    span_counts = zip(spans, range_replies(reply), strict=True)
    return [span for span, count_reply in span_counts if count_reply.count], reply.revision
