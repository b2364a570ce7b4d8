"""Semaphore: at most N permits are held at the same time, in order of arrival.

docs/recipes/semaphore.md has the guarantees and caveats.

Cost: one round trip for a free permit, one more at the first use of an object, and one to release.
The first waiter watches the holders, and every other waiter watches only its predecessor. So a
release wakes two waiters, however many there are. Not for: N = 1, for which a lock is cheaper; rate
limits.

Keys: `NAME/limit`, and `NAME/permits/` + lease + `-` + a random number.
"""

import asyncio
import secrets

from msgspec.structs import replace

from coord.aliases import Duration, refuses_bare_ms, to_ms
from coord.client import ops
from coord.client.ops import Text
from coord.errors import MaybeDone, Misuse
from coord.protocol.model import Event, EventKind, KeyValue
from coord.protocol.requests import RangeReply, Reply, SortOrder, SortTarget, TxnOp
from coord.recipes.errors import LimitMismatch, SessionLost, session_lost
from coord.recipes.parts.hold import Hold, Holds
from coord.recipes.parts.interfaces import KeptLease, KeyStore, UntilCompacted, next_batch
from coord.recipes.parts.line import Entered, Place, lease_name, line_of
from coord.recipes.parts.paging import Pages
from coord.recipes.parts.waits import check_wait, while_kept, within

LIMIT_MAX = 10_000
HOLDS = b"holds"  # value of a place that had to wait and now has a permit


class Semaphore:
    """A distributed semaphore. Its keys are NAME/limit and NAME/permits/LEASE-NUMBER.

    Args:
        client: sends the requests.
        name: the name of the semaphore.
        limit: the number of permits, 1 to 10,000. All concurrent users must pass the same limit.

    Raises:
        Misuse: the limit is out of range, or the name is invalid (see `Lock`).
    """

    _outlives_fork = True

    def __init__(self, client: KeyStore, name: Text, limit: int) -> None:
        if not 1 <= limit <= LIMIT_MAX:
            raise Misuse(f"limit must be from 1 to {LIMIT_MAX}, got {limit}")
        self._client = client
        self.limit = limit
        folder = line_of(name)
        self._limit_key = folder + b"limit"
        self._folder = folder + b"permits/"
        self._holds = Holds(client)
        self._agreed = False
        self._wanted = str(limit)
        # Sent with every new place, since the limit may change whenever the line is empty. The
        # conditions see the line without that place.
        store = [ops.put(self._limit_key, self._wanted)]
        is_empty = replace(ops.missing(self._folder), range_end=ops.prefix_end(self._folder))
        change = ops.txn([is_empty], store, [ops.txn([ops.missing(self._limit_key)], store)])
        self._settling: list[TxnOp] = [
            ops.txn([ops.value(self._limit_key, "==", self._wanted)], [], [change]),
            ops.get(self._limit_key),
        ]

    @refuses_bare_ms("timeout")
    async def acquire(self, session: KeptLease, *, timeout: Duration | None = None) -> Hold:
        """Wait until a permit is free. If cancelled, the caller leaves the wait queue.

        Raises:
            StillHeld: others had all permits for `timeout`; the caller has left the wait queue.
            Unavailable: no member answered for `timeout`; the caller has left the wait queue.
            SessionLost: the session ended, which removed it from the wait queue.
            LimitMismatch: permits are held or awaited under another limit; the caller has left the
                wait queue.
        """
        timeout_ms = to_ms("timeout", timeout)
        check_wait(timeout_ms)
        return await within(timeout_ms, self._take(session, patient=timeout_ms != 0))

    async def try_acquire(self, session: KeptLease) -> Hold | None:
        """Acquire a permit if one is free; otherwise return None without joining the wait queue."""
        return await self._take(session, patient=False)

    async def in_use(self) -> int:
        """Return how many permits are held now."""
        places = 0
        async for page in Pages(self._client, self._folder, limit=LIMIT_MAX, keys_only=True):
            places += sum(1 for kv in page.kvs if kv.lease)
        return min(places, self.limit)

    async def _take(self, session: KeptLease, *, patient: bool) -> Hold | None:
        async def turn_come(entered: Entered) -> bool:
            line, *_, stored = entered.answers
            self._check_limit(stored)
            assert isinstance(line, RangeReply)
            # A new place is the last in line, so its rank is at most the count at its revision.
            if entered.is_new and line.count <= self.limit:
                return True
            return await self._wait(session, entered.place, patient)

        await self._agree()
        number = secrets.token_hex(8).encode()
        key = self._folder + lease_name(session.lease) + b"-" + number
        reads = [ops.get(self._folder, prefix=True, count_only=True), *self._settling]
        return await self._holds.take(session, key, b"", reads, turn_come)

    async def _agree(self) -> None:
        """Refuse another limit before entering, as even a refused place keeps the line in use."""
        while not self._agreed:
            try:
                reply = await self._client.txn(success=self._settling)
            except MaybeDone:
                continue
            self._check_limit(reply.replies[-1])

    def _check_limit(self, stored: Reply) -> None:
        assert isinstance(stored, RangeReply)
        stored_limit = stored.kvs[0].value.decode(errors="replace")
        self._agreed = stored_limit == self._wanted
        if not self._agreed:
            raise LimitMismatch(
                f"the limit is {stored_limit}, not {self.limit}; "
                "it can change once no permit is held"
            )

    async def _wait(self, session: KeptLease, place: Place, patient: bool) -> bool:
        while True:
            own, ahead, seen = await self._read_line(place)
            if len(ahead) < self.limit:
                break
            if not patient:
                return False
            # Ranks only decrease. So only the waiter at rank N+1 has to watch the holders.
            if len(ahead) == self.limit:
                await while_kept(session, self._moved({kv.key for kv in ahead}, seen))
            else:
                # A write counts too: the place ahead stays when it gets a permit, and says so.
                await while_kept(session, self._moved({ahead[-1].key}, seen, advanced=True))
        if own.value != HOLDS:
            await self._wake_next(session, place)
        return True

    async def _read_line(
        self, place: Place, *, is_whole: bool = False
    ) -> tuple[KeyValue, list[KeyValue], int]:
        """Return the own place, the first N places ahead with the nearest one, and the revision."""
        first = self._ahead(place, 0 if is_whole else self.limit, SortOrder.ASCEND)
        nearest = self._ahead(place, 1, SortOrder.DESCEND)
        reply = await self._client.txn(success=[ops.get(place.key), first, nearest])
        own, early, last = reply.replies
        assert isinstance(own, RangeReply)
        assert isinstance(early, RangeReply)
        assert isinstance(last, RangeReply)
        if not own.kvs or own.kvs[0].create_revision != place.token:
            raise SessionLost
        kvs = (*early.kvs, *last.kvs)
        if not is_whole and not all(kv.lease for kv in kvs):  # data among the places
            return await self._read_line(place, is_whole=True)
        ahead = list({kv.key: kv for kv in kvs if kv.lease}.values())
        del ahead[self.limit : -1]
        return own.kvs[0], ahead, reply.revision

    def _ahead(self, place: Place, limit: int, order: SortOrder) -> TxnOp:
        return ops.get(
            self._folder,
            prefix=True,
            limit=limit,
            keys_only=True,
            sort_target=SortTarget.CREATE,
            sort_order=order,
            max_create_revision=place.token - 1,
        )

    async def _moved(self, keys: set[bytes], seen: int, *, advanced: bool = False) -> None:
        """Return once one of `keys` may have been deleted or, with `advanced`, written."""

        def tells(event: Event) -> bool:
            return event.kv.key in keys and (advanced or event.kind is EventKind.DELETE)

        watched, prefix = (next(iter(keys)), False) if len(keys) == 1 else (self._folder, True)
        # Compaction may have hidden the event, so it is worth another look.
        with UntilCompacted():
            watching = self._client.watch(watched, prefix=prefix, start_revision=seen + 1)
            async with watching as watch:
                while not any(map(tells, (await next_batch(watch)).events)):
                    continue

    async def _wake_next(self, session: KeptLease, place: Place) -> None:
        """Wake the next in line, which is now at rank N+1 and has to watch the holders itself."""
        put = ops.put(place.key, HOLDS, lease=session.lease)
        while True:
            try:
                reply = await self._client.txn(compare=[place.guard()], success=[put])
            except MaybeDone:
                await asyncio.sleep(0)
                continue
            if not reply.succeeded:
                raise session_lost(session)
            return
