"""Claimer: makes the claims of one session, from one prefix to another, and keeps account of them.

Used by queue consumers and job workers. If the answer to a claim is lost, the claimer looks for
claimed keys under its target prefix. It does so after a later write of the same client: once that
is applied, the lost claim can no longer take effect. A call that fails or is cancelled gives back
what it may have claimed.

The claimer does not know what an item means or how its processing ends. Call `let_go` when it has
ended.

A target prefix belongs to one living claimer at a time. One coroutine claims; any number may let
go.

Cost: one round trip for any number of keys.
"""

import asyncio
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from types import MappingProxyType
from typing import Protocol, runtime_checkable

from coord.client import ops
from coord.client.concurrency.shield import outlasting
from coord.client.retrying import until_answered
from coord.errors import CoordError, ErrorCode, MaybeDone, Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import Claim, ClaimReply, Compare, RangeReply, Reply, TxnOp, TxnReply
from coord.recipes.errors import session_ends, session_lost
from coord.recipes.parts.interfaces import KeptLease, KeyStore
from coord.recipes.parts.waits import until_changed

Guards = Callable[[], Sequence[Compare]]
GiveBack = Callable[[KeyValue], Awaitable[None]]


@runtime_checkable
class Shape(Protocol):
    """Builds the claims of a claimer that takes more than the first free keys."""

    def claiming(self, claim: Claim) -> TxnOp:
        """Return the operation for a claim: the claim itself, or a transaction of smaller ones."""
        ...

    def empty(self, source: bytes) -> Compare:
        """Return the condition that a range of keys under `source` has nothing to claim."""
        ...


class Claimer:
    """Claims keys from `source` to `target` under a session, while all of `guards()` hold.

    Another client can put a key under the target prefix that is already claimed for this session,
    together with a note of the same name under `notes`. The code that reads the notes must call
    `note`. Such a key is never mistaken for a claim whose response was lost. Neither are the keys
    in `expected`, which this process is claiming in another way.

    Keys claimed by a cancelled call are passed to `give_back`. By default, each key returns to its
    old place, and the claim counts as an attempt.

    Attributes:
        shut: whether a guard did not hold at the last claim.
        answers: replies to the other operations of the last claim. Empty if `shut`, or if the
            claim's answer was lost.
        revision: the revision of the last claim.
    """

    def __init__(
        self,
        client: KeyStore,
        session: KeptLease,
        source: bytes,
        target: bytes,
        guards: Guards = tuple,
        shape: Shape | None = None,
        notes: bytes = b"",
        expected: Container[bytes] = (),
        give_back: GiveBack | None = None,
    ) -> None:
        self.shut = False
        self.answers: tuple[Reply, ...] = ()
        self.revision = 0
        self.session = session
        self._client = client
        self.source = source
        self._target = target
        self._guards = guards
        self._shape = shape
        self._notes = notes
        self._expected = expected
        self._give_back = give_back or self._return
        self._holding: dict[bytes, KeyValue] = {}
        self._in_doubt = False
        self._undoing: asyncio.Task[None] | None = None
        self._asking: asyncio.Future[ClaimReply] | None = None
        """The claim in progress. It continues if the task that requested it is cancelled."""

    @property
    def holding(self) -> Mapping[bytes, KeyValue]:
        """The claimed keys not yet passed to `let_go`, by name, oldest claim first."""
        return MappingProxyType(self._holding)

    def let_go(self, key: bytes) -> None:
        """Record that a claim has ended, for whatever reason."""
        self._holding.pop(key, None)

    def claiming(self, limit: int = 1) -> TxnOp:
        """Return the claim as an operation for a transaction of your own.

        Pass its reply to `taken`. If its outcome remains unknown, call `doubt`. Add the guards
        yourself.
        """
        claim = ops.claim(self.source, self._target, self.session.lease, limit)
        return claim if self._shape is None else self._shape.claiming(claim)

    def empty(self) -> Compare:
        """Return the condition that there is nothing to claim, for a range of keys."""
        if self._shape is not None:
            return self._shape.empty(self.source)
        return ops.missing(self.source, prefix=True)

    def taken(self, reply: ClaimReply) -> list[KeyValue]:
        """Record the claims of your own transaction, and return the newly claimed keys."""
        self.revision = reply.revision
        return self._hold(reply.kvs)

    def note(self, kv: KeyValue) -> bool:
        """Record a key that was claimed by others for this session. Return whether it is new."""
        return bool(self._hold((kv,)))

    def _hold(self, kvs: Sequence[KeyValue]) -> list[KeyValue]:
        """Record keys as held, and return those with a new claim, not merely a new value."""
        fresh = [
            kv
            for kv in kvs
            if (held := self._holding.get(kv.key)) is None
            or held.create_revision != kv.create_revision
        ]
        self._holding.update((kv.key, kv) for kv in kvs)
        return fresh

    @property
    def is_in_doubt(self) -> bool:
        """Whether a claim may have succeeded without this object knowing."""
        return self._in_doubt

    def doubt(self) -> None:
        """Record that there may be an unknown claim. The next call looks for it."""
        self._in_doubt = True

    async def try_claim(
        self, limit: int = 1, before: Iterable[TxnOp] = (), after: Iterable[TxnOp] = ()
    ) -> list[KeyValue]:
        """Claim up to `limit` keys that exist now, in one transaction.

        Args:
            limit: how many keys. More are returned if the answer to an earlier claim was lost.
            before: operations of the same transaction that run before the claim. They are repeated
                if the answer is lost, so they must be safe to repeat: reads, puts, deletes.
            after: the same, but they run after the claim.

        Returns:
            The keys under the target prefix. Empty if there is nothing to claim, or if `shut`.

        Raises:
            SessionLost: the session has ended; nothing is held.
        """
        before = tuple(before)
        after = tuple(after)
        return await self.claimed_by(lambda: self._ask(limit, before, after))

    async def claimed_by(self, ask: Callable[[], Awaitable[ClaimReply]]) -> list[KeyValue]:
        """Claim with `ask`. Repeat it if its answer was lost and no key claimed by it is found.

        Raises:
            SessionLost: the session has ended; nothing is held.
        """
        fresh: list[KeyValue] = []
        try:
            while not fresh:
                if self.session.lost.is_set():
                    raise session_lost(self.session)
                try:
                    await self._stop_undoing()
                    self.answers = ()
                    self._asking = asyncio.ensure_future(ask())
                    with session_ends(self.session):
                        fresh = self.taken(await outlasting(self._asking))
                        if self._in_doubt:
                            # An earlier claim with an unknown outcome may have been applied late,
                            # but not after this one, so one more lookup is enough.
                            fresh += await self._unnoticed()
                            self._in_doubt = False
                    return fresh
                except MaybeDone:
                    self._in_doubt = True
                    fresh += await self._unnoticed()
            return fresh
        except BaseException as error:
            # An error or cancellation hides the result from the caller, who therefore could not
            # give it back.
            if fresh or self._in_doubt or isinstance(error, asyncio.CancelledError):
                self.undo(fresh)
            raise

    async def recover(self) -> list[KeyValue]:
        """Look up all held keys, including claims whose answers were lost."""
        await self._stop_undoing()
        self._record_replies(await self._read_when_settled())
        self._in_doubt = False
        return list(self._holding.values())

    async def arrival(self) -> None:
        """Wait until a key may have arrived since the last claim that found nothing."""
        empty = self.empty()
        # Compaction may have hidden an arrival, so it is worth another attempt.
        await until_changed(
            self._client, empty.key, self.revision, range_end=empty.range_end, no_delete=True
        )

    def guards(self) -> tuple[Compare, ...]:
        """Return the conditions for a claim, as they are now."""
        return tuple(self._guards())

    async def _ask(
        self, limit: int, before: tuple[TxnOp, ...], after: tuple[TxnOp, ...]
    ) -> ClaimReply:
        """Claim, unless a guard does not hold."""
        guards = self.guards()
        self.shut = False
        if not (guards or before or after or self._shape):
            lease = self.session.lease
            return await self._client.claim(self.source, self._target, lease, limit)
        steps = (*before, self.claiming(limit), *after)
        reply = await self._client.txn(compare=guards, success=steps)
        self.shut = not reply.succeeded
        return self.read(reply)

    def read(self, reply: TxnReply) -> ClaimReply:
        """Return the claim's part of a transaction's reply. Store the others in `answers`."""
        if len(reply.replies) == 1 and isinstance(claim := reply.replies[0], ClaimReply):
            self.answers = ()
            return claim
        replies = list(_flat(reply))
        self.answers = tuple(
            op_reply for op_reply in replies if not isinstance(op_reply, ClaimReply)
        )
        claims = [op_reply for op_reply in replies if isinstance(op_reply, ClaimReply)]
        return claims[0] if claims else ClaimReply(reply.revision)

    async def _unnoticed(self) -> list[KeyValue]:
        """Find keys under our prefix and lease that were claimed, but whose answer was lost."""
        return self._record_replies(await self._look_up())

    async def _look_up(self, *writes: TxnOp) -> Sequence[Reply]:
        """Read the keys under our prefix and the notes, in one transaction with `writes`."""
        notes = [ops.get(self._notes, prefix=True, keys_only=True)] if self._notes else []
        client = self._client
        rest = [*notes, *writes]
        try:
            if not rest:
                return (await client.get(self._target, prefix=True),)
            return (await client.txn(success=[ops.get(self._target, prefix=True), *rest])).replies
        except Refused as error:
            if error.code is not ErrorCode.REPLY_TOO_LARGE:
                raise
        # Each claim fitted into an answer, but all together do not.
        listing = ops.get(self._target, prefix=True, keys_only=True)
        names, *others = (await client.txn(success=[listing, *rest])).replies
        assert isinstance(names, RangeReply)
        kvs: list[KeyValue] = []
        for name in names.kvs:
            current_kvs = (await client.get(name.key)).kvs
            kvs += [kv for kv in current_kvs if kv.create_revision == name.create_revision]
        return (RangeReply(names.revision, tuple(kvs)), *others)

    def _record_replies(self, replies: Iterable[Reply]) -> list[KeyValue]:
        """Record our claims from the replies of `_look_up`, and return the new ones."""
        held, *others = [op_reply for op_reply in replies if isinstance(op_reply, RangeReply)]
        assigned = {kv.key.removeprefix(self._notes) for notes in others for kv in notes.kvs}
        ours = [
            kv
            for kv in held.kvs
            # An earlier session of the same name may still hold keys here.
            if kv.lease == self.session.lease
            and kv.key.removeprefix(self._target) not in assigned
            and kv.key not in self._expected
        ]
        return self._hold(ours)

    async def _read_when_settled(self) -> Sequence[Reply]:
        """Read what is under our prefix once none of our claims can still take effect."""
        # The delete matches nothing, but makes this a write. A write tells the members which
        # earlier ones are given up, so these are no longer carried out.
        return await self._look_up(ops.delete(self._target))

    def undo(self, claimed: Iterable[KeyValue] = ()) -> None:
        """Give back the keys claimed by a cancelled or failed call, in the background.

        Args:
            claimed: the keys known to be claimed by it. Others are looked up.
        """
        for kv in claimed:
            self.let_go(kv.key)
        self._in_doubt = True
        self._undoing = asyncio.create_task(self._give_back_unnoticed())

    async def _stop_undoing(self) -> None:
        if self._undoing is not None:
            # Keys that it has not given back yet are found again, as `_in_doubt` is still set.
            self._undoing.cancel()
            await asyncio.wait((self._undoing,))
            self._undoing = None
        await self._wait_for_pending_claims()

    async def _wait_for_pending_claims(self) -> None:
        """Wait until no claim is in progress, as writes of one client may overtake each other."""
        asking = self._asking
        if asking is not None:
            if not asking.done():
                await asyncio.wait((asking,))
            if not asking.cancelled():
                asking.exception()  # already raised in the task that waited for it, if any
            if self._asking is asking:  # otherwise, the next claim has already started
                self._asking = None

    async def _return(self, kv: KeyValue) -> None:
        await self._client.give_back(kv.key, kv.create_revision)

    async def _give_back_unnoticed(self) -> None:
        await self._wait_for_pending_claims()
        with suppress(CoordError):  # the client is closed; the keys return when the lease ends
            await until_answered(self._give_back_fresh)

    async def _give_back_fresh(self) -> None:
        if self.session.lost.is_set():
            return
        fresh = self._record_replies(await self._read_when_settled())
        for kv in fresh:
            # All before the first await, so that none appears to be held.
            self.let_go(kv.key)
        for kv in fresh:
            await self._give_back(kv)
        self._in_doubt = False


def _flat(reply: TxnReply) -> Iterator[Reply]:
    """Yield the replies of a transaction, including those of nested transactions."""
    for op_reply in reply.replies:
        if isinstance(op_reply, TxnReply):
            yield from _flat(op_reply)
        else:
            yield op_reply
