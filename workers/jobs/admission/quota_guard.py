"""Enforces quotas on the jobs of one producer.

The producer enforces them, so they hold while no worker runs, and need no permission to write. For
a queue without a quota, one transaction a second has the condition that no quota was set since.
With a quota, the producer measures the usage, and may take a small part of the room that is left
before it measures again. One producer thus never exceeds a quota, and several only by little.

With `quota_wait`:

- A job that is larger than the whole quota is rejected immediately.
- A job's delay and expiry are measured from the call, not from the end of the wait.
- Waiting producers are served in no particular order.
- In the test kit, the clock does not advance by itself, so a call that would wait raises `Stuck`.

When a quota is full:

- a call whose unique key is taken: the policy of the unique key applies as usual.
- `signal_or_start`: a signal to an existing job is delivered. Starting a new job is rejected
  immediately.
- Django, after a commit and without the outbox: the job is enqueued, and counts towards the quota.
  Rejecting it would lose it.
"""

import asyncio
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar

import msgspec
from attrs import define

from coord.client import ops
from coord.errors import CoordError, ErrorCode
from coord.protocol.requests import Compare, RangeReply, TxnOp, TxnReply
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.admission.quota_usage import measure, read_quotas
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.errors import QuotaExceeded
from coord.workers.jobs.job import encode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.jobs.quota import Quota, Usage, quotas_over
from coord.workers.jobs.role_fallback import if_permitted

FRESH_MS = 1_000  # how long cached quotas and their usage are trusted
_ROOM_PARTS = 16  # 1/16 of the remaining room may be used without measuring again
DUTY_PARTS = 10  # a slow measurement is trusted for so many times its duration
_NESTED_OPS_MAX = 64  # a separate read is cheaper than sending a larger transaction twice
_ITEM_BYTES = 21  # the end of a job's key
_PAUSE_MS_MIN = 20

_is_accepted = ContextVar("coord_accepted_work", default=False)


@contextmanager
def accepted_work() -> Iterator[None]:
    """Let the jobs of a block pass all quotas, because a refusal would lose or stall work."""
    token = _is_accepted.set(True)
    try:
        yield
    finally:
        _is_accepted.reset(token)


class _Demand(msgspec.Struct, frozen=True):
    """The room that one new job needs in its queue."""

    queue: str
    usage: Usage
    unique: str = ""


class _Measurement(msgspec.Struct):
    """The usage of a quota, and what this producer has added since."""

    usage: Usage
    number: int
    fresh_ms: range
    added: Usage = msgspec.field(default_factory=Usage)

    def is_ample(self, quota: Quota, extra: Usage) -> bool:
        """Tell whether so much room is left that `extra` fits without a new measurement."""
        return _ROOM_PARTS * (self.added + extra).share_of(quota) + self.usage.share_of(quota) <= 1


class QuotaGuard:
    """Checks one producer's new jobs against cached quotas and usage measurements."""

    def __init__(self, client: KeyStore, places: Places, timer: Timer) -> None:
        self._client = client
        self._places = places
        self._timer = timer
        self._quotas: dict[str, Quota] = {}
        self._revision = 0
        # The period in which no quota is assumed to have been added or changed.
        self._fresh_ms = range(0)
        # The period in which the last full read is trusted. Only a read notices a removed quota.
        self._read_ms = range(0)
        self._measured: dict[str, _Measurement] = {}
        self._measurement_count = 0
        self._reserve_lock = asyncio.Lock()
        self._in_flight = 0
        self._settled = asyncio.Event()

    def invalidate(self) -> None:
        """Expire the cached quotas, so that the next enqueue checks them again."""
        self._fresh_ms = self._read_ms = range(0)

    async def txn(
        self,
        new_jobs: Sequence[NewJob],
        compare: Collection[Compare],
        success: Sequence[TxnOp],
        failure: Sequence[TxnOp],
    ) -> TxnReply:
        """Send a transaction that enqueues the jobs in `new_jobs`, if the quotas have room.

        Raises:
            QuotaExceeded: a job does not fit. Nothing was enqueued.
            Refused: the user may not read the quotas. Nothing was enqueued.
        """
        if not (self._quotas and self._is_any_under_quota(new_jobs)):
            if self._timer.now_unix_ms() in self._fresh_ms or _is_accepted.get():
                return await self._client.txn(compare, success, failure)
            # No quota is known to apply, but the cache has expired. Check it in the same
            # transaction if possible, to save a round trip.
            enqueue_txn = ops.txn(compare, success, failure)
            if len(success) <= _NESTED_OPS_MAX and (
                reply := await self._send_if_quotas_unchanged(enqueue_txn)
            ):
                return reply
            await self._read_quotas()
            if not self._is_any_under_quota(new_jobs):
                return await self._client.txn(compare, success, failure)
        await self._reserve_room([self._compute_demand(new_job) for new_job in new_jobs])
        self._in_flight += 1
        try:
            return await self._client.txn(compare, success, failure)
        finally:
            self._in_flight -= 1
            if not self._in_flight:
                self._settled.set()

    async def require_room(self, new: NewJob) -> None:
        """Reserve room for a job that the caller enqueues itself, or raise QuotaExceeded."""
        if self._timer.now_unix_ms() not in self._fresh_ms and not _is_accepted.get():
            await self._read_quotas()
        if self._is_any_under_quota([new]):
            await self._reserve_room([self._compute_demand(new)])

    def _is_any_under_quota(self, new_jobs: Sequence[NewJob]) -> bool:
        """Tell whether a cached quota applies to any of the jobs; never in `accepted_work`."""
        return not _is_accepted.get() and any(
            quotas_over(new_job.queue, self._quotas) for new_job in new_jobs
        )

    def _compute_demand(self, new_job: NewJob) -> _Demand | None:
        """Return the room that a job needs; None if no quota applies to it."""
        if not self._is_any_under_quota([new_job]):
            return None
        key_bytes = len(self._places.queue(new_job.queue).parked) + _ITEM_BYTES
        return _Demand(
            new_job.queue, Usage(1, key_bytes + len(encode_job(new_job.job))), new_job.job.unique
        )

    async def _send_if_quotas_unchanged(self, txn: TxnOp) -> TxnReply | None:
        """Send `txn` on the condition that no quota was set since the last read.

        Return its reply, or None if that condition failed or permission was denied.
        """
        now_ms = self._timer.now_unix_ms()
        unchanged = unchanged_since(self._places.quota(""), self._revision)
        reply = None
        with if_permitted():  # the caller then sends both parts, and learns which one is refused
            reply = await self._client.txn([unchanged], [txn])
        if reply is None or not reply.succeeded:
            return None
        self._fresh_ms = range(now_ms, now_ms + FRESH_MS)
        assert isinstance(reply.replies[0], TxnReply)
        return reply.replies[0]

    async def _read_quotas(self) -> None:
        now_ms = self._timer.now_unix_ms()
        quotas, self._revision = await read_quotas(self._client, self._places)
        if quotas != self._quotas:
            self._quotas = quotas
            self._measured = {}
        self._fresh_ms = self._read_ms = range(now_ms, now_ms + FRESH_MS)

    async def _reserve_room(self, demands: list[_Demand | None]) -> None:
        """Add new jobs to the cached usage, measuring it again where necessary.

        None in `demands` stands for a job that needs no room.

        Raises:
            QuotaExceeded: a job does not fit, so none was added.
        """
        measurements_before_call = self._measurement_count
        async with self._reserve_lock:
            if self._timer.now_unix_ms() not in self._read_ms:
                await self._read_quotas()
            # Keep references: another task may replace both dicts while this one awaits.
            quotas = self._quotas
            measured = self._measured
            for name, extra in _sum_by_quota(demands, quotas).items():
                measurement = measured.get(name)
                is_fresh = measurement and self._timer.now_unix_ms() in measurement.fresh_ms
                # Tasks that waited for the lock share a measurement that began after their call.
                if (
                    measurement
                    and is_fresh
                    and (
                        measurement.number > measurements_before_call
                        or measurement.is_ample(quotas[name], extra)
                    )
                ):
                    continue
                measured[name] = await self._measure(name, quotas[name])
            if _find_quota_error(demands, quotas, measured):
                demands = await self._without_duplicates(demands)
                if error := _find_quota_error(demands, quotas, measured):
                    raise error
            for name, extra in _sum_by_quota(demands, quotas).items():
                measured[name].added += extra

    async def _measure(self, name: str, quota: Quota) -> _Measurement:
        """Measure a quota's usage, after this producer's pending enqueues have finished."""
        if self._in_flight:  # those jobs would be counted twice, or not at all
            self._settled.clear()
            await self._settled.wait()
        self._measurement_count += 1
        began_ms = self._timer.now_unix_ms()
        usage = await measure(self._client, self._places, name, quota)
        until_ms = trusted_until(began_ms, self._timer.now_unix_ms())
        return _Measurement(usage, self._measurement_count, range(began_ms, until_ms))

    async def _without_duplicates(self, demands: list[_Demand | None]) -> list[_Demand | None]:
        """Replace the demand of each job whose unique key is taken with None.

        Such a job needs no room: it is dropped, or it replaces the key's holder.
        """
        unique_keys = [demand.unique for demand in demands if demand and demand.unique]
        if not unique_keys:
            return demands
        reads = [
            ops.get(self._places.unique(key), prefix=True, count_only=True) for key in unique_keys
        ]
        replies = zip(unique_keys, (await self._client.txn(success=reads)).replies, strict=True)
        taken_keys = {
            key for key, reply in replies if isinstance(reply, RangeReply) and reply.count
        }
        return [None if demand and demand.unique in taken_keys else demand for demand in demands]


def trusted_until(began_ms: int, ended_ms: int) -> int:
    """Return when a measurement of the usage is to be repeated."""
    return began_ms + max(FRESH_MS, DUTY_PARTS * (ended_ms - began_ms))


def _sum_by_quota(demands: Sequence[_Demand | None], quotas: dict[str, Quota]) -> dict[str, Usage]:
    """Return the total demand on each quota, by quota name."""
    sums: dict[str, Usage] = {}
    for demand in filter(None, demands):
        for name in quotas_over(demand.queue, quotas):
            sums[name] = sums.get(name, Usage()) + demand.usage
    return sums


def _find_quota_error(
    demands: Sequence[_Demand | None], quotas: dict[str, Quota], measured: dict[str, _Measurement]
) -> QuotaExceeded | None:
    """Return the error for the first job that exceeds a quota; None if all jobs fit."""
    used: dict[str, Usage] = {}
    for position, demand in enumerate(demands):
        if demand is None:
            continue
        for name in quotas_over(demand.queue, quotas):
            used[name] = used.get(name, measured[name].usage + measured[name].added) + demand.usage
            if used[name].share_of(quotas[name]) > 1:
                is_too_large = demand.usage.share_of(quotas[name]) > 1
                return QuotaExceeded(name, quotas[name], position, is_too_large)
    return None


@define
class RoomWait:
    """Paces the retries of one enqueue that waits for room in a quota.

    The enqueue polls, because a watch would receive every change of every job.
    """

    _timer: Timer
    _began_ms: int | None = None

    async def pause(self, error: CoordError, wait_ms: int) -> None:
        """Return when it is time to try again; raise `error` if waiting is over or cannot help."""
        now_ms = self._timer.now_unix_ms()
        if self._began_ms is None:
            self._began_ms = now_ms
        waited_ms = now_ms - self._began_ms
        is_full = isinstance(error, QuotaExceeded) and not error.is_too_large
        if waited_ms >= wait_ms or not (is_full or error.code is ErrorCode.NO_SPACE):
            raise error
        pause_ms = min(max(waited_ms, _PAUSE_MS_MIN), FRESH_MS, wait_ms - waited_ms)
        await self._timer.until(now_ms + pause_ms)
