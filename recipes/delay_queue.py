"""Delay queue: a queue in which items become ready only at a given time.

docs/recipes/delay_queue.md has the guarantees and caveats.

Cost: one round trip to put. Moving takes one transaction for up to 128 due items, then a timer and
one watch for items that are due earlier. Each standby mover watches its predecessor in the
election.

Keys in addition to the queue's: later/ID, mover/. An ID is the scheduled time (16 hexadecimal
digits) followed by a sequence number.
"""

from collections.abc import Sequence
from contextlib import suppress

from coord.aliases import Duration, to_ms
from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.client.ops import Text
from coord.errors import ErrorCode, MaybeDone, Misuse, Refused, Unavailable
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, Put, RangeReply, Txn, TxnOp
from coord.recipes.election import Election, Leadership
from coord.recipes.errors import NotLeader, SessionLost
from coord.recipes.parts.background_loop import BackgroundLoop
from coord.recipes.parts.interfaces import KeptLease, KeyStore, only
from coord.recipes.parts.timer import Timer, WallTimer
from coord.recipes.parts.waits import until_changed
from coord.recipes.queue import FIRST, Queue, QueueSettings, id_bytes

MOVED_MAX = 128  # items in one transaction
FEW_ITEMS = 16  # always fit into one answer
MOVED_BYTES = 1_000_000  # of their values in one transaction, unless it moves only one item
_TIME_MAX = 2**63 - 1


class DelayQueue(Queue):
    """A queue whose items become available at a given time.

    Consume it like a `Queue`. At least one `Mover` must be running.
    """

    in_order = False

    def __init__(
        self,
        client: KeyStore,
        prefix: Text,
        settings: QueueSettings | None = None,
        *,
        timer: Timer | None = None,
    ) -> None:
        super().__init__(client, prefix, settings)
        self.timer: Timer = timer or WallTimer()

    @property
    def later(self) -> bytes:
        """The prefix of items that are not yet due."""
        return self.prefix + b"later/"

    def putting(
        self, body: Text, *, first: bool = False, delay: Duration | None = None, at_unix_ms: int = 0
    ) -> Put:
        """Return the operation that puts an item, for a transaction of your own.

        Args:
            body: the data of the item.
            first: make the item ready immediately, ahead of all items that were not put with
                `first`.
            delay: time from now until it is due.
            at_unix_ms: scheduled time in Unix milliseconds, instead of a delay.

        Raises:
            Misuse: a time is negative, or more than one of `first`, `delay` and `at_unix_ms` is
                given.
        """
        delay_ms = to_ms("delay", delay, 0)
        if min(delay_ms, at_unix_ms) < 0 or (first + (delay_ms > 0) + (at_unix_ms > 0)) > 1:
            raise Misuse(
                f"pass at most one of first, delay ({delay}) and at_unix_ms "
                f"({at_unix_ms}); times must not be negative"
            )
        now = self.timer.now_unix_ms()
        due = min(at_unix_ms or now + delay_ms, _TIME_MAX)
        place = self.later if due > now else self.ready
        stem = place + (FIRST if first else b"") + f"{due:016x}".encode()
        return ops.put(stem, body, sequence=True)

    async def put(
        self, body: Text, *, first: bool = False, delay: Duration | None = None, at_unix_ms: int = 0
    ) -> str:
        """Put an item that is due now or later, and return its ID. Arguments as for `putting`.

        Raises:
            Misuse: a time is negative, or more than one of `first`, `delay` and `at_unix_ms` is
                given.
        """
        put = self.putting(body, first=first, delay=delay, at_unix_ms=at_unix_ms)
        reply = await self.client.put(put.key, put.value, sequence=True)
        return reply.key.rpartition(b"/")[2].decode()

    def bringing(self, kv: KeyValue) -> list[TxnOp]:
        """Return the operations that make a waiting item ready."""
        place = self.ready + kv.key.removeprefix(self.later)
        return [ops.put(place, kv.value), ops.delete(kv.key)]

    async def waiting(self) -> int:
        """Return how many items are not yet due."""
        return (await self.client.get(self.later, prefix=True, count_only=True)).count

    async def cancel(self, item: str) -> bool:
        """Delete an item that is not yet due. Return False if there is none."""
        key = self.later + id_bytes(item)
        reply = await self.client.txn(compare=[ops.exists(key)], success=[ops.delete(key)])
        return reply.succeeded


class Mover:
    """Makes the items of a delay queue ready when they are due.

    If several movers run, they elect one to do this.
    """

    def __init__(self, queue: DelayQueue, session: KeptLease) -> None:
        self._queue = queue
        self._client = queue.client
        self._session = session

    async def run(self) -> None:
        """Take part in the election and, when elected, move items. Runs until cancelled.

        Raises:
            SessionLost: the session ended; another mover continues.
            Unavailable: the client was closed.
        """
        election = Election(self._client, self._queue.prefix + b"mover/")
        background_loop = BackgroundLoop(
            f"Mover of {self._queue.prefix.decode(errors='replace')!r}", ends=(SessionLost,)
        )

        async def lead() -> None:
            leadership = await election.campaign(self._session)
            try:
                with suppress(NotLeader):
                    await first_of(self._move(leadership, background_loop), leadership.ended())
            finally:
                await _resign(leadership)

        await background_loop.repeat(lead)

    async def _move(self, leadership: Leadership, background_loop: BackgroundLoop) -> None:
        queue = self._queue
        while True:
            soonest = await self._soonest()
            background_loop.works()
            now = queue.timer.now_unix_ms()
            due = [kv for kv in soonest.kvs if self._due_unix_ms(kv) <= now]
            if due:
                await self._make_ready(_portion(due), leadership)
            else:
                await self._next_due(only(soonest), soonest.revision)

    async def _soonest(self) -> RangeReply:
        """Return the items due first: as many as are moved together, or as fit into one answer."""
        later = self._queue.later
        try:
            return await self._client.get(later, prefix=True, limit=MOVED_MAX)
        except Refused as error:
            if error.code is not ErrorCode.REPLY_TOO_LARGE:
                raise
            return await self._client.get(later, prefix=True, limit=FEW_ITEMS)

    async def _make_ready(self, due: Sequence[KeyValue], leadership: Leadership) -> None:
        """Make items ready. Those that were cancelled in the meantime are skipped."""
        queue = self._queue
        moves = []
        for kv in due:
            there: tuple[Compare, ...] = (ops.created(kv.key, "==", kv.create_revision),)
            moves.append(Txn(there, tuple(queue.bringing(kv)), ()))
        reply = await self._client.txn(compare=[leadership.guard()], success=moves)
        if not reply.succeeded:
            raise NotLeader

    async def _next_due(self, first: KeyValue | None, revision: int) -> None:
        """Wait until `first` is due, or an item arrives that is due earlier."""
        waits = [self._sooner(first, revision)]
        if first is not None:
            waits.append(self._queue.timer.until(self._due_unix_ms(first)))
        await first_of(*waits)

    async def _sooner(self, first: KeyValue | None, revision: int) -> None:
        later = self._queue.later
        end = ops.prefix_end(later) if first is None else first.key
        await until_changed(self._client, later, revision, range_end=end, no_delete=True)

    def _due_unix_ms(self, kv: KeyValue) -> int:
        digits = kv.key.removeprefix(self._queue.later)[:16]
        try:
            return int(digits, 16)
        except ValueError:
            return 0  # put without a time, not by this class: due at once


def _portion(due: Sequence[KeyValue]) -> Sequence[KeyValue]:
    """Return as many of the first items as fit into one transaction."""
    size_bytes = 0
    for count, kv in enumerate(due):
        size_bytes += len(kv.value)
        if count and size_bytes > MOVED_BYTES:
            return due[:count]
    return due


async def _resign(leadership: Leadership) -> None:
    """Resign, so that the next mover continues at once, or else when the session ends."""
    try:
        await leadership.resign()
    except Unavailable, MaybeDone, Refused:
        return
