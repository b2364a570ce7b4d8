"""The local store in virtual time, and clients that reach it over links with delays and losses.

A link keeps the order of its requests, and of its answers. Each watch has a delay of its own, so
an answer can come before or after the events of the same revision.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable
from functools import partial
from random import Random
from typing import Any

from attrs import frozen

from coord.client import ops
from coord.client.ops import Text
from coord.client.sans_io.claims import ClaimSink
from coord.client.session import Lost
from coord.client.waiting_claim import Carrier
from coord.errors import CoordError, ErrorCode, MaybeDone, Unavailable, error_from
from coord.protocol.frames import WriteFrame
from coord.protocol.model import Event
from coord.protocol.requests import (
    ClaimReply,
    Compare,
    DeleteReply,
    ErrorReply,
    GiveBackReply,
    LeaseGrantReply,
    LeaseKeepAlive,
    LeaseKeepAliveReply,
    LeaseRevoke,
    LeaseRevokeReply,
    PutReply,
    RangeReply,
    ReadOp,
    Reply,
    Txn,
    TxnOp,
    TxnReply,
    WriteOp,
)
from coord.testing.local import LocalCluster, LocalWatch
from coord.testing.local_claims import Link
from simulation.cluster.actors.loop_process import LoopProcess
from simulation.cluster.schedule import Alarm, Schedule

DELAY_MS_MAX = 3.0  # of a message on a healthy link
_TIMEOUT_MS_MAX = 200.0  # until a client gives up on an answer
_RENEWALS = 3  # per time to live
_LOSES_REQUEST = 0.4  # the share of losses; the others are of answers


class TimedCluster(LocalCluster):
    """A local store whose time is that of a schedule, and which keeps its log.

    Attributes:
        log: the events of each revision.
        seen_ms: the time of each revision.
        writers: the process that has written each revision; not for the ends of leases.
    """

    def __init__(self, schedule: Schedule, on_events: Callable[[tuple[Event, ...]], None]) -> None:
        super().__init__()
        self.log: dict[int, tuple[Event, ...]] = {}
        self.seen_ms: dict[int, float] = {}
        self.writers: dict[int, str] = {}
        self._schedule = schedule
        self._told = on_events
        self._expiry: Alarm | None = None
        self._writer = ""

    def write_for(self, process: str, op: WriteOp) -> Reply:
        """Apply a write of a process."""
        self._writer = process
        return self.write(op)

    def keys(self, prefix: bytes) -> list[bytes]:
        """Return the keys under a prefix, in order."""
        reply = self.store.read(ops.get(prefix, prefix=True))
        assert isinstance(reply, RangeReply), reply
        return [kv.key for kv in reply.kvs]

    def _apply(self, frames: tuple[WriteFrame, ...]) -> tuple[tuple[Reply, ...], ...]:
        self._time_ms = int(self._schedule.now_ms)
        before = self.store.revision
        writer = self._writer
        self._writer = ""
        replies = super()._apply(frames)
        if self.store.revision > before:
            for events in map(tuple, self.store.events(before + 1, self.store.revision)):
                revision = events[0].kv.mod_revision
                self.log[revision] = events
                self.seen_ms[revision] = self._schedule.now_ms
                self._told(events)
            if writer:
                self.writers[self.store.revision] = writer
        deadline_ms = self.store.next_deadline_ms()
        alarm = self._expiry
        if deadline_ms is not None and not (
            alarm and alarm.pending and alarm.due_ms <= deadline_ms + 1
        ):
            if alarm is not None:
                alarm.cancel()
            self._expiry = self._schedule.at(deadline_ms + 1, self._expire)
        return replies

    def _expire(self) -> None:
        self._apply(())
        self._claims.serve(self.store)


@frozen
class LinkedSession:
    """See `KeptLease`."""

    lease: int
    lost: asyncio.Event
    shares: dict[bytes, Any]


class LinkedClient:
    """The client of one process; see `JobClient`.

    Attributes:
        stalled_until_ms: no message arrives before this time, in either direction.
        lossy_until_ms: until this time, the share `loss` of requests or their answers is lost.
        losses: how many were.
    """

    def __init__(
        self, cluster: TimedCluster, schedule: Schedule, process: LoopProcess, rng: Random
    ) -> None:
        self.stalled_until_ms = self.lossy_until_ms = self.loss = 0.0
        self.losses = 0
        self._cluster = cluster
        self._schedule = schedule
        self._process = process
        self._rng = rng
        self._asked_ms = self._answered_ms = 0.0
        self._unanswered: dict[asyncio.Future[Reply | None], None] = {}
        self._is_closed = False

    def close(self) -> None:
        """Fail the requests that are under way, and all later ones."""
        self._is_closed = True
        for answer in self._unanswered:
            if not answer.done():
                answer.set_result(None)

    async def put(self, key: Text, value: Text = b"", **options: Any) -> PutReply:
        """See Client.put."""
        return await self._write(ops.put(key, value, **options), PutReply)

    async def get(self, key: Text, **options: Any) -> RangeReply:
        """See Client.get."""
        return await self._read(ops.get(key, **options), RangeReply)

    async def delete(self, key: Text, **options: Any) -> DeleteReply:
        """See Client.delete."""
        return await self._write(ops.delete(key, **options), DeleteReply)

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        """See Client.txn."""
        request = ops.txn(compare, success, failure)
        if ops.is_read_only(request):
            return await self._read(request, TxnReply)
        return await self._write(request, TxnReply)

    async def claim(self, source: Text, target: Text, lease: int, limit: int = 1) -> ClaimReply:
        """See Client.claim."""
        return await self._write(ops.claim(source, target, lease, limit), ClaimReply)

    async def give_back(self, key: Text, create_revision: int) -> GiveBackReply:
        """See Client.give_back."""
        return await self._write(ops.give_back(key, create_revision), GiveBackReply)

    async def grant(self, *, ttl: float, lease: int = 0) -> LeaseGrantReply:
        """See Client.grant."""
        return await self._write(ops.grant(ttl=ttl, lease=lease), LeaseGrantReply)

    async def revoke(self, lease: int) -> LeaseRevokeReply:
        """See Client.revoke."""
        return await self._write(LeaseRevoke(lease), LeaseRevokeReply)

    def watch(
        self,
        key: Text,
        *,
        range_end: Text | None = None,
        prefix: bool = False,
        start_revision: int = 0,
        no_delete: bool = False,
        subfolder: Text = b"",
    ) -> LocalWatch:
        """See Client.watch."""
        start, end = ops.key_range(key, range_end, prefix, False)
        return _LinkedWatch(
            self, self._cluster, start, end, start_revision, no_delete, ops.text_bytes(subfolder)
        )

    def _carry_claims(self, sources: bytes, lease: int, target: bytes, sink: ClaimSink) -> Carrier:
        def write(txn: Txn) -> TxnReply:
            reply = self._cluster.write_for(self._process.name, txn)
            if self._schedule.now_ms < self.lossy_until_ms and self._rng.random() < self.loss:
                self.losses += 1
                raise _maybe_done()
            if isinstance(reply, ErrorReply):
                raise error_from(ErrorCode(reply.code), reply.detail)
            assert isinstance(reply, TxnReply), reply
            return reply

        def to_store(message: Callable[[], None]) -> None:
            if not (self._process.ended or self._is_closed):
                self._asked_ms = self._arrival_ms(self._asked_ms)
                self._schedule.at(self._asked_ms, message)

        def to_claimer(message: Callable[[], None]) -> None:
            self._answered_ms = self.deliver(self._answered_ms, message)

        # A member does not always know that a process has ended.
        link = Link(
            write,
            to_store,
            to_claimer,
            lambda: not self._process.ended or self._rng.random() < 0.5,
        )
        return self._cluster._carrier(link, (sources, lease, target), sink)

    @contextlib.asynccontextmanager
    async def session(self, *, ttl: float = 10) -> AsyncIterator[LinkedSession]:
        """See Client.session; it is lost a time to live after its last renewal was sent."""
        loop = asyncio.get_running_loop()
        until_s = loop.time() + ttl
        lost = Lost(lambda: loop.time() >= until_s)
        lease = (await self.grant(ttl=ttl)).lease

        async def renew() -> None:
            nonlocal until_s
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(until_s) as trusted:
                    await asyncio.sleep(ttl / _RENEWALS)
                    while not lost.is_set():
                        sent_s = loop.time()
                        with contextlib.suppress(MaybeDone):
                            kept = await self._write(LeaseKeepAlive(lease), LeaseKeepAliveReply)
                            if kept.ttl_ms <= 0 or lost.is_set():
                                break
                            until_s = sent_s + ttl
                            trusted.reschedule(until_s)
                            await asyncio.sleep(ttl / _RENEWALS)
            lost.set()

        renewing = asyncio.create_task(renew(), name="renew the lease")
        try:
            yield LinkedSession(lease, lost, {})
        finally:
            renewing.cancel()
            if not lost.is_set():
                with contextlib.suppress(CoordError):  # it then ends by itself
                    await self.revoke(lease)

    def deliver(self, after_ms: float, callback: Callable[[], object]) -> float:
        """Have the process make a call once a message arrives, not before a time; return when."""
        due_ms = self._arrival_ms(after_ms)
        self._schedule.at(due_ms, partial(self._process.call_soon, callback))
        return due_ms

    def _arrival_ms(self, after_ms: float) -> float:
        sent_ms = max(self._schedule.now_ms, self.stalled_until_ms)
        return max(after_ms, sent_ms + self._rng.random() * DELAY_MS_MAX)

    async def _write[R](self, op: WriteOp, kind: type[R]) -> R:
        writing = partial(self._cluster.write_for, self._process.name, op)
        return await self._ask(writing, kind, _maybe_done)

    async def _read[R](self, op: ReadOp, kind: type[R]) -> R:
        return await self._ask(partial(self._cluster.store.read, op), kind, _unavailable)

    async def _ask[R](
        self, carry_out: Callable[[], Reply], kind: type[R], error: Callable[[], CoordError]
    ) -> R:
        if self._process.ended:
            raise asyncio.CancelledError  # a killed process has no effect, and must not try again
        if self._is_closed:
            raise Unavailable("the client is closed", ErrorCode.STOPPING)
        rng = self._rng
        answer: asyncio.Future[Reply | None] = asyncio.get_running_loop().create_future()

        def hear(reply: Reply | None) -> None:
            if not answer.done():
                answer.set_result(reply)

        def arrive() -> None:
            self._answered_ms = self.deliver(self._answered_ms, partial(hear, carry_out()))

        self._asked_ms = self._arrival_ms(self._asked_ms)
        if self._schedule.now_ms < self.lossy_until_ms and rng.random() < self.loss:
            self.losses += 1
            if rng.random() >= _LOSES_REQUEST:
                self._schedule.at(self._asked_ms, partial(_unheard, carry_out))
            given_up = partial(self._process.call_soon, hear, None)
            self._schedule.after(rng.random() * _TIMEOUT_MS_MAX, given_up)
        else:
            self._schedule.at(self._asked_ms, arrive)
        self._unanswered[answer] = None
        try:
            reply = await answer
        finally:
            del self._unanswered[answer]
        if reply is None:
            raise error()
        if isinstance(reply, ErrorReply):
            raise error_from(ErrorCode(reply.code), reply.detail)
        assert isinstance(reply, kind), reply
        return reply


def _unheard(carry_out: Callable[[], Reply]) -> None:
    carry_out()


def _maybe_done() -> CoordError:
    return MaybeDone("no answer came", ErrorCode.LOST_ANSWER)


def _unavailable() -> CoordError:
    return Unavailable("no answer came")


class _LinkedWatch(LocalWatch):
    """A watch whose events travel over the link of a client."""

    def __init__(
        self,
        client: LinkedClient,
        cluster: LocalCluster,
        key: bytes,
        end: bytes,
        start_revision: int,
        no_delete: bool,
        subfolder: bytes,
    ) -> None:
        self._client = client
        self._fed_ms = 0.0
        self._beyond = end or key + b"\0"
        super().__init__(cluster, key, end, start_revision, no_delete, subfolder)

    def feed(self, events: Iterable[Event]) -> None:
        """Send the events of one revision, if any of them is in the range."""
        first = self._key
        beyond = self._beyond
        for event in events:
            if first <= event.kv.key < beyond:
                self._fed_ms = self._client.deliver(self._fed_ms, partial(super().feed, events))
                return
