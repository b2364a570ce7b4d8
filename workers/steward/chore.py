"""Building blocks for the steward's chores: interfaces, fenced transactions, and timers.

Chores run while the steward is in office. Every transaction of a chore contains `Tenure.guard()`,
so that a steward that was replaced without noticing changes nothing.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from typing import Protocol

from attrs import field, frozen

from coord.client.concurrency.tasks import first_of
from coord.protocol.limits import TXN_OPS_MAX
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, Put, Txn, TxnOp, TxnReply
from coord.recipes.errors import NotLeader
from coord.recipes.mirror import Mirror, read_all
from coord.recipes.parts.interfaces import KeyStore, UntilCompacted, next_batch
from coord.recipes.parts.timer import Timer
from coord.recipes.parts.waits import until_changed, until_set
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.bulk_transitions import Bulk, moved
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.role_fallback import send

TXNS_MAX = 32  # per transaction, whose cost grows faster than their number
MERGED_MAX = 48  # per merged step
TXNS_BYTES = 256 * 1024  # per transaction; one more step always fits
ON_THEIR_WAY = 16  # requests that one call of `commit_txns` has in flight
_KEY_BYTES = 150  # assumed for each condition and operation
LONG_AGO = 0  # a time in Unix milliseconds that is always due


class Office(Protocol):
    """The leadership on which a term is based."""

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once this leadership has ended."""
        ...


@frozen
class Tenure:
    """The period during which one worker is the steward.

    Attributes:
        job_space: the connection, keys and leases that all chores share.
        office: the leadership, won in an election.
        lost: set when this process learns that it is no longer the steward. That can be late, so
            use `guard()` to protect writes.
    """

    job_space: JobSpace
    office: Office
    lost: asyncio.Event = field(factory=asyncio.Event)

    @property
    def client(self) -> JobClient:
        """The connection to the store."""
        return self.job_space.client

    @property
    def places(self) -> Places:
        """The keys of the space."""
        return self.job_space.places

    def guard(self) -> Compare:
        """Return the condition that every transaction must contain."""
        return self.office.guard()


class Chore(Protocol):
    """Background work that must run in exactly one process at a time."""

    @property
    def name(self) -> str:
        """The name of the chore in log lines."""
        ...

    async def run(self, tenure: Tenure) -> None:
        """Do the work until cancelled at the end of the term.

        If this raises an exception, the steward logs it and runs the chore again after a pause.
        Keep all state in the store. If this returns, it is not called again in this term.
        """
        ...


# --- steps of many jobs ---------------------------------------------------------------------------


async def follow_requests(
    tenure: Tenure, prefix: bytes, answer: Callable[[list[KeyValue]], Awaitable[object]]
) -> None:
    """Pass the keys under a prefix to `answer`, which deletes them, and repeat after each write.

    The keys are read each time. A mirror would show the answered ones again until it had received
    all their deletions.
    """
    while True:
        requests, revision = await read_all(tenure.client, prefix, prefix=True)
        await answer([*requests.values()])
        await until_changed(tenure.client, prefix, revision, prefix=True, no_delete=True)


async def follow_job_requests(
    tenure: Tenure, suffix: bytes, answer: Callable[[KeyValue], Awaitable[object]]
) -> None:
    """Pass each request under ``cancel/`` that ends with a suffix to `answer`, until cancelled.

    The requests come from a mirror, so `answer` may get one that has been deleted since.
    """
    async with Mirror(tenure.client, tenure.places.cancels) as mirror:
        changed_keys = {*mirror.keys}
        while True:
            requests = [
                mirror.keys[key]
                for key in sorted(changed_keys)
                if key.endswith(suffix) and key in mirror.keys
            ]
            await with_each(requests, answer)
            changed_keys = {event.kv.key for event in await mirror.change()}


async def commit_txns(tenure: Tenure, moves: Sequence[PendingTxn], *beside: TxnOp) -> list[bool]:
    """Commit independent transactions, but only while this worker is the steward.

    Several transactions are nested in each request, and several requests are sent concurrently. A
    hundred thousand jobs that are due at the same time thus take seconds. All conditions of a
    request are checked before it changes anything, so no job may be in it twice.

    Args:
        tenure: the current tenure.
        moves: transactions for different jobs.
        beside: operations to send with the first transaction, whether or not that succeeds.

    Returns:
        Whether each transaction succeeded, in the order given.

    Raises:
        NotLeader: the tenure is over; some transactions may have been committed.
        MaybeDone: the outcome of some transactions is unknown; read the jobs again.
    """
    slots = asyncio.Semaphore(ON_THEIR_WAY)
    batches = list(_split_into_batches(moves)) or ([()] if beside else [])

    async def send(batch: Sequence[PendingTxn], extra_ops: tuple[TxnOp, ...]) -> list[bool]:
        async with slots:
            return await _send_batch(tenure, batch, extra_ops)

    requests = [send(batch, beside if number == 0 else ()) for number, batch in enumerate(batches)]
    return await _gather_successes(requests)


async def _gather_successes(requests: Sequence[Awaitable[list[bool]]]) -> list[bool]:
    """Await all requests and concatenate their success flags, or raise the first error."""
    # All are awaited, so that none is still being sent when the caller hears of an error.
    answers = await asyncio.gather(*requests, return_exceptions=True)
    successes: list[bool] = []
    for answer in answers:
        if isinstance(answer, BaseException):
            raise answer
        successes += answer
    return successes


async def commit_txns_after(
    tenure: Tenure, first: Sequence[PendingTxn], txns: Sequence[PendingTxn]
) -> list[bool]:
    """Commit `first` and then `txns`, like `commit_txns`; return which `txns` succeeded."""
    together = [*first, *txns]
    # Their order is certain only within one transaction; several may overtake each other.
    if first and len(next(_split_into_batches(together))) < len(together):
        await commit_txns(tenure, first)
        return await commit_txns(tenure, txns)
    return (await commit_txns(tenure, together))[len(first) :]


async def commit_likely_txns(
    tenure: Tenure, first: Sequence[PendingTxn], txns: Sequence[PendingTxn]
) -> list[bool]:
    """Like `commit_txns_after`, but cheaper if all conditions hold.

    Several transactions are merged into one. If that fails, they are sent again separately.
    """
    groups = list(_group_for_merging(txns))
    group_successes = await commit_txns_after(
        tenure, first, [_merge_txns(group) for group in groups]
    )
    failed_groups = [
        group for group, is_done in zip(groups, group_successes, strict=True) if not is_done
    ]
    retries = [*group for group in failed_groups if len(group) > 1]
    retry_successes = iter(await commit_txns(tenure, retries))
    return [
        is_done or (len(group) > 1 and next(retry_successes))
        for group, is_done in zip(groups, group_successes, strict=True)
        for _ in group
    ]


async def commit_bulk_txns(
    tenure: Tenure, bulks: Sequence[tuple[tuple[Compare, ...], Bulk, int]]
) -> list[bool]:
    """Commit bulk operations as the steward, and return whether each of their jobs moved.

    Each element of `bulks` has the conditions, the operation, and its number of jobs.
    """

    async def send_rows(compare: tuple[Compare, ...], op: Bulk, size: int) -> list[bool]:
        reply = await tenure.client.txn([tenure.guard()], [Txn(compare, (op,))])
        if not reply.succeeded:
            raise NotLeader
        (inner,) = reply.replies
        assert isinstance(inner, TxnReply)
        return moved(op, inner.replies[0]) if inner.succeeded else [False] * size

    return await _gather_successes([send_rows(*bulk) for bulk in bulks])


def _group_for_merging(txns: Sequence[PendingTxn]) -> Iterator[Sequence[PendingTxn]]:
    """Yield groups of transactions that are small enough to merge into one."""
    for batch in _split_into_batches(txns, MERGED_MAX):
        count = sum(len(txn.compare) + len(txn.ops) for txn in batch)
        if count <= TXN_OPS_MAX and _estimate_size_bytes(batch[-1]) <= TXNS_BYTES:
            yield batch
        else:
            yield from ([txn] for txn in batch)


def _merge_txns(txns: Sequence[PendingTxn]) -> PendingTxn:
    compare = dict.fromkeys(*txn.compare for txn in txns)
    return PendingTxn(tuple(compare), tuple(*txn.ops for txn in txns))


async def _send_batch(
    tenure: Tenure, batch: Sequence[PendingTxn], extra_ops: tuple[TxnOp, ...]
) -> list[bool]:
    """Send transactions nested under the steward's guard; return which ones succeeded."""
    nested = [txn.nested() for txn in batch]
    reply = await send(tenure.client, tenure.places, [tenure.guard()], [*nested, *extra_ops])
    if not reply.succeeded:
        raise NotLeader
    successes = []
    for answer in reply.replies[: len(nested)]:
        assert isinstance(answer, TxnReply)
        successes.append(answer.succeeded)
    return successes


def _split_into_batches(
    txns: Sequence[PendingTxn], count_max: int = TXNS_MAX
) -> Iterator[Sequence[PendingTxn]]:
    first = 0
    size_bytes = 0
    for index, txn in enumerate(txns):
        size_bytes += _estimate_size_bytes(txn)
        if index + 1 - first >= count_max or size_bytes > TXNS_BYTES:
            yield txns[first : index + 1]
            first = index + 1
            size_bytes = 0
    if first < len(txns):
        yield txns[first:]


def _estimate_size_bytes(txn: PendingTxn) -> int:
    value_sizes = [len(op.value) for op in txn.ops if type(op) is Put]
    value_sizes += [
        _estimate_size_bytes(PendingTxn(op.compare, op.success))
        for op in txn.ops
        if type(op) is Txn
    ]
    return sum(value_sizes) + _KEY_BYTES * (len(txn.compare) + len(txn.ops))


# --- sleeping until the next entry is due ---------------------------------------------------------


class EarliestDueWatch:
    """Tracks the earliest time among new entries, so that a chore can sleep until then.

    The work given to `run` calls `clear` before reading the entries, and `sleep` afterwards. This
    stores a single number, however many entries there are. Entries from before the start of the
    watch must be read; only later ones are reported here.
    """

    def __init__(self, client: KeyStore, prefix: bytes, when: Callable[[KeyValue], int]) -> None:
        """Create the watch. This sends no request.

        Args:
            client: the client for the watch.
            prefix: the prefix of the entries.
            when: returns the time of an entry in Unix milliseconds.
        """
        self._client = client
        self._prefix = prefix
        self._get_time = when
        self._soonest_unix_ms: int | None = None
        self._wakeup = asyncio.Event()

    async def run(self, work: Callable[[], Coroutine[object, object, None]]) -> None:
        """Run `work` concurrently with the watch."""
        # Fix the revision before `work` starts, so that every entry is either read or reported.
        revision = (await self._client.get(self._prefix)).revision
        await first_of(self.follow(revision), work())

    async def follow(self, revision: int) -> None:
        """Watch entries written after `revision`, until cancelled.

        Raises:
            Unavailable: the cluster cannot be reached.
        """
        while True:
            with UntilCompacted():
                async with self._client.watch(
                    self._prefix, prefix=True, start_revision=revision + 1, no_delete=True
                ) as watch:
                    while True:
                        batch = await next_batch(watch)
                        for event in batch.events:
                            self._report_time(self._get_time(event.kv))
                        revision = batch.revision
            revision = (await self._client.get(self._prefix)).revision
            self._report_time(LONG_AGO)  # wake the sleeper to read all entries up to here

    def clear(self) -> None:
        """Forget the reported times; a read that starts now includes their entries."""
        self._soonest_unix_ms = None
        self._wakeup.clear()

    async def sleep(self, until_unix_ms: int | None, timer: Timer) -> None:
        """Return at `until_unix_ms` (None: never), or at an earlier time reported since `clear`."""
        while True:
            soonest = self._soonest_unix_ms
            if until_unix_ms is not None:
                soonest = until_unix_ms if soonest is None else min(soonest, until_unix_ms)
            if soonest is not None and timer.now_unix_ms() >= soonest:
                return
            self._wakeup.clear()
            await until_set(self._wakeup, timer, soonest)

    def _report_time(self, unix_ms: int) -> None:
        if self._soonest_unix_ms is None or unix_ms < self._soonest_unix_ms:
            self._soonest_unix_ms = unix_ms
            self._wakeup.set()
