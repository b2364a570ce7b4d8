"""Keeps an instance listed while any process that has registered its address lives.

The workers of a web server all register one address. The key is under the session of one of them,
the holder, and its value lists the sessions of all. The key changes its holder without ever being
deleted:

- A process that is not in the list takes the key, so the newest registration wins.
- A holder that stops moves the key to the session of another process.
- The others take the key when the holder has missed a renewal, before its lease expires.
- A process whose health check passes takes the key from an unhealthy holder.

The holder keeps the marks in the value up to date. Every write is conditional on the key as it was
read, so no process overwrites a concurrent change.
"""

import asyncio
import logging
from types import TracebackType
from typing import Protocol, Self, cast

from attrs import frozen
from msgspec.structs import replace

from coord.aliases import Duration
from coord.client import ops
from coord.client.concurrency.tasks import first_of, first_result
from coord.client.ops import Text
from coord.client.retrying import RETRY_S, pause_before_retry
from coord.errors import CoordError, ErrorCode, MaybeDone, Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import LeaseTimeToLiveReply
from coord.recipes.errors import SessionLost, session_ends
from coord.recipes.parts.closing import before_close
from coord.recipes.parts.declarations import Declaration
from coord.recipes.parts.interfaces import KeptLease, SessionStore, only
from coord.recipes.parts.timer import WallTimer
from coord.recipes.parts.waits import until_changed, while_kept
from coord.recipes.presence import Presence
from coord.recipes.services.health import HealthCheck
from coord.recipes.services.records import Drain, Marks, decoded, marks_of, with_marks

HAND_OVER_S = 2.0  # the longest that an outage delays the exit of a process
DENIED_RETRY_S = 60.0  # members log and count each denied request

log = logging.getLogger("coord")


class _LeaseReader(Protocol):
    async def time_to_live(self, lease: int) -> LeaseTimeToLiveReply: ...


@frozen
class _Stored:
    """The key and the drain of an instance, both current at `revision` or later."""

    kv: KeyValue | None
    marks: Marks
    drain: Drain | None
    is_drainable: bool
    revision: int


class Registration(Presence):
    """The presence of one process of an instance. Created by `Registry.register`."""

    def __init__(
        self,
        client: SessionStore,
        key: bytes,
        value: bytes,
        *,
        ttl: Duration | None,
        drain_key: bytes,
        health: HealthCheck | None,
        declaration: Declaration,
    ) -> None:
        super().__init__(client, key, value, ttl=ttl)
        self._leases = cast("_LeaseReader", client)
        self._drain_key = drain_key
        self._health = health
        self._health_changed = asyncio.Event()
        self._declaration = declaration
        self._joined_lease = 0  # the last session under which this process has written the key
        self._is_shared = False

    async def __aenter__(self) -> Self:
        await super().__aenter__()
        await self._declaration.__aenter__()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        try:
            await super().__aexit__(kind, error, trace)
        finally:
            await self._declaration.__aexit__(kind, error, trace)

    async def update(self, value: Text) -> bool:
        """Change the value; see `Presence.update`. The marks of health and drains are kept."""
        if not self.lease or self.lease != self._joined_lease:
            return await super().update(value)
        assert self._session is not None
        self._value = ops.put(self.key, value).value
        try:
            stored = await self._reconcile(self._session)
        except MaybeDone, SessionLost:
            return False
        return stored.kv is not None and stored.kv.lease == self.lease

    async def _stay(self) -> None:
        if self._health is None:
            await super()._stay()
        else:
            await first_of(super()._stay(), self._health.run(self._health_changed.set))

    async def _keep(self, session: KeptLease) -> None:
        self._session = session
        try:
            with before_close(session, self._leave_if_shared):
                await while_kept(session, self._maintain(session))
        except asyncio.CancelledError:
            self._here.clear()
            await self._hand_over(session.lease)
            raise
        except Refused as error:
            if error.code is not ErrorCode.PERMISSION_DENIED:
                raise
            if self._health is not None:
                log.warning("the health check of %r has no effect: %s", self.key, error)
            await super()._keep(session)  # which only needs the permission to write

    async def _leave_if_shared(self) -> None:
        if self._is_shared:
            await self._leave()

    async def _maintain(self, session: KeptLease) -> None:
        late_lease = None
        while True:
            self._health_changed.clear()
            try:
                stored = await self._reconcile(session, late_lease)
                late_lease = await self._until_needed(stored, session.lease)
            except CoordError as error:
                may_be_listed = self._here.is_set() or isinstance(error, MaybeDone)
                if isinstance(error, SessionLost) or not may_be_listed:
                    raise
                # The key does not depend on this loop, so the session must not end with it.
                is_denied = error.code is ErrorCode.PERMISSION_DENIED
                await pause_before_retry(error, self._ttl_ms / 1000 if is_denied else RETRY_S)

    async def _reconcile(self, session: KeptLease, late_lease: int | None = None) -> _Stored:
        """Write the key until it is as it should be, and return it."""
        lease = session.lease
        stored = await self._read()
        remaining_ms = {} if self._joined_lease == lease else await self._remaining(stored.marks)
        ended = {other for other, left_ms in remaining_ms.items() if left_ms < 0}
        # The store can keep a session that this process has given up, as after an outage.
        ended |= {self._joined_lease} - {lease}
        while True:
            value = with_marks(self._value, self._own_marks(stored, lease, ended))
            if stored.kv is None:
                self._here.clear()
            elif not self._should_write(stored.kv, stored.marks, value, lease, late_lease):
                self._note_listed(lease)
                return stored
            with session_ends(session):
                if await self._replace(stored.kv, value, lease):
                    self._note_listed(lease)
            stored = await self._read()

    def _should_write(
        self, kv: KeyValue, marks: Marks, value: bytes, lease: int, late_lease: int | None
    ) -> bool:
        if kv.lease == lease:
            return kv.value != value
        can_be_listed = value != self._value  # else two processes would take the key in turns
        return (
            self._joined_lease != lease
            or kv.lease == late_lease
            or (can_be_listed and lease not in marks.leases)
            or (marks.unhealthy is not None and self._is_passing)
        )

    def _own_marks(self, stored: _Stored, lease: int, ended: set[int]) -> Marks:
        # Until its own check decides, a process keeps the verdict of the previous holder.
        unhealthy = None
        if self._health is not None and not self._health.is_passing:
            unhealthy = stored.marks.unhealthy or self._health.unhealthy
        leases = tuple(sorted({lease, *stored.marks.leases} - ended))
        since_unix_ms = stored.marks.healthy_since_unix_ms or WallTimer().now_unix_ms()
        return Marks(
            leases, stored.is_drainable, unhealthy, stored.drain, 0 if unhealthy else since_unix_ms
        )

    @property
    def _is_passing(self) -> bool:
        return self._health is None or self._health.is_passing

    def _note_listed(self, lease: int) -> None:
        self._joined_lease = lease
        if not self._here.is_set():
            self._note_here()

    def _note_here(self) -> None:
        super()._note_here()
        self._declaration.note_joined()

    async def _read(self) -> _Stored:
        # The drain is read last. A drain in between also changes the key, which fails the write.
        reply = await self._client.get(self.key)
        kv = only(reply)
        marks = marks_of(kv)
        self._is_shared = any(lease != self._joined_lease for lease in marks.leases)
        try:
            drain = decoded(only(await self._client.get(self._drain_key)), Drain)
        except Refused as error:
            if error.code is not ErrorCode.PERMISSION_DENIED:
                raise
            return _Stored(kv, marks, None, False, reply.revision)  # `drain` then refuses
        return _Stored(kv, marks, drain, True, reply.revision)

    async def _replace(self, kv: KeyValue | None, value: bytes, lease: int) -> bool:
        unchanged = ops.modified(self.key, "==", kv.mod_revision if kv else 0)
        reply = await self._client.txn([unchanged], [ops.put(self.key, value, lease=lease)])
        return reply.succeeded

    async def _until_needed(self, stored: _Stored, lease: int) -> int | None:
        """Wait until the key may need a write. Return the holder's lease if it is late."""
        assert stored.kv is not None
        changed = first_of(
            self._health_changed.wait(),
            until_changed(self._client, self.key, stored.revision),
            until_changed(self._client, self._drain_key, stored.revision)
            if stored.is_drainable
            else asyncio.sleep(DENIED_RETRY_S),
        )
        if stored.kv.lease == lease:
            await changed
            return None
        return await first_result(changed, self._until_late(stored.kv.lease))

    async def _until_late(self, lease: int) -> int:
        """Return `lease` once half of its time is left. A live session keeps two thirds."""
        while lease:
            reply = await self._leases.time_to_live(lease)
            spare_ms = reply.remaining_ms - reply.granted_ms / 2
            if spare_ms <= 0:
                break
            await asyncio.sleep(max(spare_ms, reply.granted_ms / 20) / 1000)
        return lease

    async def _remaining(self, marks: Marks) -> dict[int, int]:
        """Return the milliseconds that each lease has left; negative if it has ended."""
        replies = await asyncio.gather(*map(self._leases.time_to_live, marks.leases))
        return {
            lease: reply.remaining_ms for lease, reply in zip(marks.leases, replies, strict=True)
        }

    async def _hand_over(self, lease: int) -> None:
        """Leave the list. If that fails, the other processes write the key after its deletion."""
        if not self._is_shared:
            return
        try:
            async with asyncio.timeout(HAND_OVER_S):
                while not await self._try_to_leave(lease):
                    pass
        except (CoordError, TimeoutError) as error:
            log.info("could not hand %r over to another process: %r", self.key, error)

    async def _try_to_leave(self, lease: int) -> bool:
        kv = only(await self._client.get(self.key))
        marks = marks_of(kv)
        if kv is None or lease not in marks.leases:
            return True
        marks = replace(marks, leases=tuple(other for other in marks.leases if other != lease))
        holder = kv.lease
        if holder == lease:
            remaining_ms = await self._remaining(marks)
            holder = max(remaining_ms, key=remaining_ms.__getitem__, default=0)
            if remaining_ms.get(holder, 0) <= 0:
                return True  # the key ends with this session
        try:
            return await self._replace(kv, with_marks(kv.value, marks), holder)
        except Refused as error:
            if error.code is not ErrorCode.LEASE_NOT_FOUND:
                raise
            return False
