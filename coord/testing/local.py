"""An in-process replacement for the asyncio client and its cluster, with a manual clock.

For tests of code that uses the client. It has the semantics of the real store, but no leader,
network, disk or concurrency.

    @in_loop
    async def test_a_key_goes_with_its_lease() -> None:
        cluster = LocalCluster()
        client = cluster.client()
        async with client.session(ttl=1) as session:
            await client.put("a", "1", lease=session.lease)
            session.stall()
            cluster.advance(by=1)
            assert (await client.get("a")).count == 0
"""

import asyncio
import functools
import itertools
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Iterable
from contextlib import AbstractAsyncContextManager
from typing import Any, Self, cast

from coord.aliases import Duration, milliseconds, refuses_bare_ms, to_ms
from coord.client import locks, ops
from coord.client.locks import Held
from coord.client.ops import Text
from coord.client.sans_io.claims import ClaimSink
from coord.client.waiting_claim import Carrier
from coord.client.watch import WatchBatch
from coord.errors import CoordError, ErrorCode, MaybeDone, error_from
from coord.protocol.folders import in_subfolder
from coord.protocol.frames import Batch, WriteFrame
from coord.protocol.ids import LogIndex
from coord.protocol.model import Event, EventKind
from coord.protocol.requests import (
    ClaimReply,
    Compare,
    DeleteReply,
    ErrorReply,
    GiveBackReply,
    LeaseGrant,
    LeaseGrantReply,
    LeaseKeepAlive,
    LeaseKeepAliveReply,
    LeaseRevoke,
    LeaseRevokeReply,
    LeaseTimeToLive,
    LeaseTimeToLiveReply,
    PutReply,
    RangeReply,
    ReadOp,
    Reply,
    TxnOp,
    TxnReply,
    WriteOp,
)
from coord.store.state_machine import Store
from coord.testing.local_claims import Link, LocalCarrier, LocalClaims

_UNRECORDED_WRITER = 1


def in_loop[**P](test: Callable[P, Coroutine[Any, Any, None]]) -> Callable[P, None]:
    """Run a test that is a coroutine function in its own event loop."""

    @functools.wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        asyncio.run(test(*args, **kwargs))

    return run


async def settle(turns: int = 50) -> None:
    """Let all tasks of this loop run until every one of them waits."""
    for _ in range(turns):
        await asyncio.sleep(0)


class LocalCluster:
    """An in-process store for tests, with a manual clock and any number of clients."""

    _numbers = itertools.count(1)

    def __init__(self) -> None:
        self.number = next(self._numbers)
        """Tells it from the others of this process."""
        self.store = Store()
        self.applied: list[WriteOp] = []
        """Every write since the start, in order, to measure the cost of a recipe."""
        self._time_ms = 0
        self._watches: list[LocalWatch] = []
        self._cut: list[LocalWatch] = []
        self._sessions: list[LocalSession] = []
        self._claims = LocalClaims()

    def client(self) -> LocalClient:
        """Return a new client of this store."""
        return LocalClient(self)

    def write(self, op: WriteOp) -> Reply:
        """Apply one write at the current time and notify the watches."""
        self.applied.append(op)
        frame = WriteFrame(_UNRECORDED_WRITER, 0, len(self.applied), (op,))
        reply = self._apply((frame,))[0][0]
        self._claims.serve(self.store)
        return reply

    @refuses_bare_ms("by")
    def advance(self, *, by: Duration) -> None:
        """Advance time: sessions renew unless stalled, and expired leases end."""
        by_ms = milliseconds("by", by)
        end_ms = self._time_ms + by_ms
        while self._time_ms < end_ms:
            awake = [session for session in self._sessions if not session.stalled]
            step_ms = min([session.ttl_ms // 3 for session in awake], default=by_ms)
            self._time_ms = min(end_ms, self._time_ms + max(step_ms, 1))
            for session in awake:
                self.write(LeaseKeepAlive(session.lease))
            self._apply(())
            self._claims.serve(self.store)
        self.notice_lost_sessions()

    def notice_lost_sessions(self) -> None:
        """Notify every session that is not stalled if its lease has ended."""
        for session in list(self._sessions):
            if session.stalled:
                continue
            left = self.store.read(LeaseTimeToLive(session.lease))
            if isinstance(left, LeaseTimeToLiveReply) and left.remaining_ms < 0:
                self._sessions.remove(session)
                session.lost.set()

    @property
    def sessions(self) -> tuple[LocalSession, ...]:
        """The open sessions, in order of creation."""
        return tuple(self._sessions)

    def follow(self, watch: LocalWatch) -> None:
        """Start delivering events to a watch."""
        self._watches.append(watch)

    def forget(self, watch: LocalWatch) -> None:
        """Stop delivering events to a watch."""
        if watch in self._watches:
            self._watches.remove(watch)

    def cut_watches(self) -> None:
        """Hide changes from the current watches, as a partition does."""
        self._cut = self._watches
        self._watches = []

    def fail_cut_watches(self) -> None:
        """End the hidden watches with the error that their revision was compacted."""
        for watch in self._cut:
            watch.fail(error_from(ErrorCode.COMPACTED))
        self._cut = []

    def join(self, session: LocalSession) -> None:
        """Renew this session's lease from now on."""
        self._sessions.append(session)

    def leave(self, session: LocalSession) -> None:
        """Stop renewing the lease of this session."""
        if session in self._sessions:
            self._sessions.remove(session)

    def _carrier(self, link: Link, claim: tuple[bytes, int, bytes], sink: ClaimSink) -> Carrier:
        return LocalCarrier(self._claims, lambda: self.store, link, claim, sink)

    def _apply(self, frames: tuple[WriteFrame, ...]) -> tuple[tuple[Reply, ...], ...]:
        index = LogIndex(self.store.applied_index + 1)
        applied = self.store.apply(index, Batch(self._time_ms, frames))
        if applied.first_revision <= applied.last_revision:
            for events in self.store.events(applied.first_revision, applied.last_revision):
                for watch in list(self._watches):
                    watch.feed(events)
        return applied.replies


class LocalSession:
    """A lease renewed by `LocalCluster.advance` until stalled; starts when awaited or entered."""

    def __init__(self, cluster: LocalCluster, ttl_ms: int) -> None:
        self.lease = 0
        self.ttl_ms = ttl_ms
        self.lost = asyncio.Event()
        self.shares: dict[bytes, Any] = {}
        self.stalled = False
        self._cluster = cluster

    def __await__(self) -> Generator[object, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        granted = _expect(self._cluster.write(LeaseGrant(self.ttl_ms)), LeaseGrantReply)
        self.lease = granted.lease
        self.ttl_ms = granted.ttl_ms
        self._cluster.join(self)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def stall(self) -> None:
        """Stop renewing and receiving notifications, like a frozen process."""
        self.stalled = True

    def wake(self) -> None:
        """Notice again."""
        self.stalled = False
        self._cluster.notice_lost_sessions()

    def suspend(self) -> None:
        """Stop renewing without revoking the lease."""
        self._cluster.leave(self)

    async def close(self) -> None:
        """Revoke the lease."""
        self._cluster.leave(self)
        self._cluster.write(LeaseRevoke(self.lease))


class LocalWatch:
    """Events of a range from a revision on."""

    def __init__(
        self,
        cluster: LocalCluster,
        key: bytes,
        end: bytes,
        start_revision: int,
        no_delete: bool,
        subfolder: bytes = b"",
    ) -> None:
        self._subfolder = subfolder
        self._cluster = cluster
        self._start_revision = start_revision
        self._no_delete = no_delete
        self._key = key
        self._end = end
        self._waiting: deque[WatchBatch] = deque()
        self._arrived = asyncio.Event()
        self._error: CoordError | None = None
        self._cancelled = False
        if start_revision:
            self._catch_up(start_revision)
        cluster.follow(self)

    def feed(self, events: Iterable[Event]) -> None:
        """Add the events of one revision, without those outside the range."""
        matching_events = tuple(event for event in events if self._wants(event))
        if matching_events:
            self._waiting.append(WatchBatch(matching_events, matching_events[-1].kv.mod_revision))
            self._arrived.set()

    def fail(self, error: CoordError) -> None:
        """End with an error after the waiting events were read."""
        self._error = error
        self._arrived.set()

    async def cancel(self) -> None:
        """Stop; a current iteration ends."""
        self._cluster.forget(self)
        self._cancelled = True
        self._arrived.set()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchBatch:
        while not self._waiting:
            if self._error is not None:
                raise self._error
            if self._cancelled:
                raise StopAsyncIteration
            self._arrived.clear()
            await self._arrived.wait()
        return self._waiting.popleft()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.cancel()

    def _catch_up(self, start_revision: int) -> None:
        store = self._cluster.store
        if start_revision < store.compact_revision:
            self._error = error_from(ErrorCode.COMPACTED)
        elif start_revision <= store.revision:
            for events in store.events(start_revision, store.revision):
                self.feed(events)

    def _wants(self, event: Event) -> bool:
        if event.kv.mod_revision < self._start_revision:
            return False
        if self._no_delete and event.kind is EventKind.DELETE:
            return False
        key = event.kv.key
        if self._subfolder and not in_subfolder(key, self._key, self._subfolder):
            return False
        if not self._end:
            return key == self._key
        return self._key <= key and (self._end == ops.FROM_KEY_END or key < self._end)


class LocalClient:
    """A client of `LocalCluster`. It has the methods that recipes use, and responds immediately."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        self._answers_to_lose = 0
        self._requests_to_lose = 0

    def lose_answers(self, count: int = 1) -> None:
        """Apply the next `count` writes, but report each as MaybeDone."""
        self._answers_to_lose = count

    def lose_requests(self, count: int = 1) -> None:
        """Drop the next `count` writes, and report each as MaybeDone."""
        self._requests_to_lose = count

    async def put(self, key: Text, value: Text = b"", **options: Any) -> PutReply:
        """See Client.put."""
        return self._write(ops.put(key, value, **options), PutReply)

    async def get(self, key: Text, **options: Any) -> RangeReply:
        """See Client.get."""
        options.pop("serializable", None)
        return self._read(ops.get(key, **options), RangeReply)

    async def delete(self, key: Text, **options: Any) -> DeleteReply:
        """See Client.delete."""
        return self._write(ops.delete(key, **options), DeleteReply)

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        """See Client.txn."""
        request = ops.txn(compare, success, failure)
        ask = self._read if ops.is_read_only(request) else self._write
        return ask(request, TxnReply)

    async def claim(self, source: Text, target: Text, lease: int, limit: int = 1) -> ClaimReply:
        """See Client.claim."""
        return self._write(ops.claim(source, target, lease, limit), ClaimReply)

    async def give_back(self, key: Text, create_revision: int) -> GiveBackReply:
        """See Client.give_back."""
        return self._write(ops.give_back(key, create_revision), GiveBackReply)

    @refuses_bare_ms("ttl")
    async def grant(self, *, ttl: Duration, lease: int = 0) -> LeaseGrantReply:
        """See Client.grant."""
        ttl_ms = milliseconds("ttl", ttl)
        return self._write(LeaseGrant(ttl_ms, lease), LeaseGrantReply)

    async def revoke(self, lease: int) -> LeaseRevokeReply:
        """See Client.revoke."""
        return self._write(LeaseRevoke(lease), LeaseRevokeReply)

    async def time_to_live(self, lease: int, keys: bool = False) -> LeaseTimeToLiveReply:
        """See Client.time_to_live."""
        return self._read(LeaseTimeToLive(lease, keys), LeaseTimeToLiveReply)

    async def keep_alive(self, lease: int) -> LeaseKeepAliveReply:
        """See Client.keep_alive."""
        return self._write(LeaseKeepAlive(lease), LeaseKeepAliveReply)

    @refuses_bare_ms("ttl")
    def session(
        self,
        *,
        ttl: Duration | None = None,
        max_blocked: Duration | None = None,
        patient: bool = False,
    ) -> LocalSession:
        """See Client.session. Time is manual here, so a blocked loop never loses a lease."""
        ttl_ms = to_ms("ttl", ttl, 10_000)
        to_ms("max_blocked", max_blocked)  # only to refuse what the real client refuses
        return LocalSession(self.cluster, ttl_ms)

    def lock(
        self, name: Text, *, timeout: Duration | None = None, ttl: Duration = 10, value: Text = b""
    ) -> AbstractAsyncContextManager[Held]:
        """See Client.lock."""
        return locks.TaskLock(cast("Any", self), name, timeout, ttl, value)

    def watch(
        self,
        key: Text,
        *,
        range_end: Text | None = None,
        prefix: bool = False,
        from_key: bool = False,
        start_revision: int = 0,
        no_delete: bool = False,
        subfolder: Text = b"",
    ) -> LocalWatch:
        """See Client.watch."""
        start, end = ops.key_range(key, range_end, prefix, from_key)
        return LocalWatch(
            self.cluster, start, end, start_revision, no_delete, ops.text_bytes(subfolder)
        )

    def _carry_claims(self, sources: bytes, lease: int, target: bytes, sink: ClaimSink) -> Carrier:
        link = Link(lambda txn: self._write(txn, TxnReply))
        return self.cluster._carrier(link, (sources, lease, target), sink)

    def _write[R](self, op: WriteOp, kind: type[R]) -> R:
        if self._requests_to_lose:
            self._requests_to_lose -= 1
            raise MaybeDone("the request was lost", ErrorCode.LOST_ANSWER)
        reply = self.cluster.write(op)
        if self._answers_to_lose:
            self._answers_to_lose -= 1
            raise MaybeDone("the answer was lost", ErrorCode.LOST_ANSWER)
        return _expect(reply, kind)

    def _read[R](self, op: ReadOp, kind: type[R]) -> R:
        return _expect(self.cluster.store.read(op), kind)


def _expect[R](reply: Reply, kind: type[R]) -> R:
    if isinstance(reply, ErrorReply):
        raise error_from(ErrorCode(reply.code), reply.detail)
    assert isinstance(reply, kind), reply
    return reply
