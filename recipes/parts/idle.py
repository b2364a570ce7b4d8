"""Idle line: claimers that find nothing to claim wait in line, and only the first one watches.

Guarantee: while claimers are in line, at least one live claimer watches the source. One new item
wakes one claimer, however many are idle. A claimer leaves the line in the transaction of its claim.
This wakes the next one, which claims what is left. If much is left, several are woken at once.
Claimers that find something do not enter the line. A place is deleted when its session ends or its
wait is cancelled.

A place is a key under the claimer's lease. Its name consists of the revision at which the claimer
found nothing, its lease and its name. All but the first watch the place ahead of them. If two
claimers enter at the same time, the order can be wrong for a moment. Then both watch the source, or
both wake: more than needed, but never fewer.

One new key costs three requests, one watch and two wakeups, whether 2 or 1,000 claimers are idle.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from coord.client import ops
from coord.errors import CoordError
from coord.protocol.model import KeyValue
from coord.protocol.requests import (
    ClaimReply,
    Range,
    RangeReply,
    Reply,
    SortOrder,
    Txn,
    TxnOp,
    TxnReply,
)
from coord.recipes.parts.claims import Claimer
from coord.recipes.parts.hold import Holds
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.line import Entered, lease_name
from coord.recipes.parts.waits import until_gone, while_kept

CALLED_MAX = 256  # the maximum number of claimers that are woken together when many keys remain

Listen = Callable[[], Awaitable[None]]


class IdleLine:
    """Lets a claimer wait for work in line with the other idle claimers of the same source.

    Args:
        client: sends the requests.
        claimer: makes the claims.
        folder: prefix of the line's keys, the same for all claimers of one source.
        name: unique among the claimers with the same session and source.
        opening: called after a guard of the claimer failed; waits until the guards may be true
            again.
        arrival: waits until there may be something to claim; by default, the claimer's own
            `arrival`.
        room: returns how many keys the claimer can take now. It is called before each claim in
            line. A claimer that has no room when it is woken leaves the line.
        entering: returns more operations for the transaction that enters the line. They are
            repeated if its answer is lost.

    Attributes:
        limit: how many keys the last claim requested.
    """

    def __init__(
        self,
        client: KeyStore,
        claimer: Claimer,
        folder: bytes,
        name: bytes,
        opening: Listen | None = None,
        arrival: Listen | None = None,
        room: Callable[[], int] | None = None,
        entering: Callable[[], Iterable[TxnOp]] = tuple,
    ) -> None:
        self._client = client
        self._claimer = claimer
        self._folder = folder
        self._name = name
        self._opening = opening
        self._arrival = arrival or claimer.arrival
        self._room = room
        self._entering = entering
        self.limit = 0
        self._holds = Holds(client)
        self._wake_tasks: set[asyncio.Task[None]] = set()

    async def claim(
        self,
        limit: int = 1,
        before: Iterable[TxnOp] = (),
        after: Iterable[TxnOp] = (),
        *,
        seen_empty: bool = False,
    ) -> list[KeyValue]:
        """Claim up to `limit` keys, and wait until there is at least one.

        Args:
            limit: how many keys. More are returned if the answer to an earlier claim was lost.
            before: operations that run before the claim; see `Claimer.try_claim`.
            after: operations that run after the claim.
            seen_empty: the claimer's last claim took nothing. Enter the line without trying
                again, unless the outcome of an earlier claim is unknown.

        Returns:
            The keys, or an empty list if there was no room left when something arrived.

        Raises:
            SessionLost: the session ended; nothing is held.
        """
        before = tuple(before)
        after = tuple(after)
        while True:
            claimed_kvs = []
            if not seen_empty or self._claimer.is_in_doubt:
                claimed_kvs = await self._claimer.try_claim(
                    self._request_limit(limit), before, after
                )
            seen_empty = False
            if not claimed_kvs:
                claimed_kvs = await self._claim_in_line(limit, before, after)
            if claimed_kvs or self._is_full:
                return claimed_kvs

    async def _claim_in_line(
        self, limit: int, before: tuple[TxnOp, ...], after: tuple[TxnOp, ...]
    ) -> list[KeyValue]:
        """Wait in line until a claim succeeds or the place is lost."""
        session = self._claimer.session
        order = f"{self._claimer.revision:016x}-".encode() + lease_name(session.lease)
        key = self._folder + order + b"-" + self._name
        turn = _Turn(self, key, limit, before, after)

        async def wait_for_turn(entered: Entered) -> bool:
            await while_kept(session, turn.wait(entered.answers[0]))
            return True

        steps = [self._read_predecessor(key), *self._entering()]
        try:
            hold = await self._holds.take(session, key, b"", steps, wait_for_turn)
            assert hold is not None
            if turn.is_left:
                self._holds.forget(session, key)
            else:
                await hold.abandon()
        except BaseException:
            if turn.found:  # claimed at the moment at which the wait was cancelled
                self._claimer.undo(turn.found)
            raise
        return turn.found

    @property
    def _is_full(self) -> bool:
        return self._room is not None and self._room() <= 0

    def _request_limit(self, limit: int) -> int:
        """Return how many keys to request, and store it in `limit`."""
        self.limit = limit if self._room is None else max(1, min(limit, self._room()))
        return self.limit

    def _read_predecessor(self, key: bytes) -> Range:
        return ops.get(self._folder, range_end=key, limit=1, sort_order=SortOrder.DESCEND)

    async def _wait_for_source(self) -> None:
        if self._claimer.shut and self._opening is not None:
            await self._opening()
        else:
            await self._arrival()

    def _wake_soon(self, count: int) -> None:
        """Wake the first `count` claimers in line together, in the background."""
        task = asyncio.create_task(self._wake(count))
        self._wake_tasks.add(task)
        task.add_done_callback(self._wake_tasks.discard)

    async def _wake(self, count: int) -> None:
        # A claimer wakes when its place is deleted, or the one ahead. So the last deletion wakes
        # one more.
        try:
            first = await self._client.get(self._folder, prefix=True, limit=count - 1)
            if first.kvs:
                await self._client.txn(success=[ops.delete(kv.key) for kv in first.kvs])
        except CoordError:
            return  # they then wake one after the other


class _Turn:
    """One place in line, from entering to leaving."""

    def __init__(
        self,
        line: IdleLine,
        key: bytes,
        limit: int,
        before: tuple[TxnOp, ...],
        after: tuple[TxnOp, ...],
    ) -> None:
        self.found: list[KeyValue] = []
        self.is_left = False
        self._line = line
        self._claimer = line._claimer
        self._key = key
        self._limit = limit
        self._before = before
        self._after = after
        self._remaining_keys = 0
        self._ahead: Reply = RangeReply(0)

    async def wait(self, ahead: Reply) -> None:
        """Wait until something is claimed or the place is left. `ahead` has its predecessor."""
        while True:
            assert isinstance(ahead, RangeReply)
            blocker = only(ahead)
            if blocker is None:
                await self._line._wait_for_source()
            else:
                client = self._line._client
                token = blocker.create_revision
                await until_gone(client, blocker.key, token, ahead.revision)
            if self._line._is_full:
                return
            self.found = await self._claimer.claimed_by(self._try_claim)
            if self.found and blocker is None:
                wake_count = min(-(-self._remaining_keys // self._limit), CALLED_MAX)
                if wake_count > 1:
                    self._line._wake_soon(wake_count)
            if self.found or self.is_left:
                return
            ahead = self._ahead

    async def _try_claim(self) -> ClaimReply:
        """Claim and leave the line. If there is nothing to claim, stay and read who is ahead."""
        empty = self._claimer.empty()
        reads: list[TxnOp] = [
            ops.get(self._key),
            self._line._read_predecessor(self._key),
            ops.get(empty.key, range_end=empty.range_end, count_only=True),
        ]
        claim = self._claimer.claiming(self._line._request_limit(self._limit))
        steps = (*self._before, claim, *self._after, ops.delete(self._key))
        # One transaction: the place stays if there is nothing to claim, so the watch continues.
        claim_and_leave = Txn((empty,), (), steps)
        reply = await self._line._client.txn(
            compare=self._claimer.guards(), success=[claim_and_leave, *reads], failure=reads
        )
        self._claimer.shut = not reply.succeeded
        own, ahead, ready = reply.replies[-len(reads) :]
        assert isinstance(own, RangeReply)
        assert isinstance(ahead, RangeReply)
        assert isinstance(ready, RangeReply)
        self.is_left = not own.kvs
        self._ahead = ahead
        self._remaining_keys = ready.count
        first = reply.replies[0]
        if isinstance(first, TxnReply) and not first.succeeded:
            return self._claimer.read(first)
        return ClaimReply(reply.revision)
