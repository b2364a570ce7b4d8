"""Consumer: takes items from a queue under one session. docs/recipes/queue.md has the guarantees.

If a response is lost, the consumer reads the store to find out what happened. A successful claim
appears under the consumer's own prefix. A finished attempt leaves a marker key that only this
attempt can have written.

Completing an item takes one more round trip after a failed attempt, and once per 4096 items for a
new lease of the records.
"""

import contextlib
import hashlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

import msgspec
from attrs import frozen

from coord.client import ops
from coord.client.capabilities import implements
from coord.errors import MaybeDone, Misuse
from coord.protocol.model import KeyValue
from coord.protocol.requests import Claim, Compare, DeleteRange, GiveBack, SortOrder, Txn, TxnOp
from coord.recipes.errors import NotHolder, StaleClaim, session_lost
from coord.recipes.gates.admission import Admission
from coord.recipes.gates.condition_tree import refuse_namesakes
from coord.recipes.gates.gate import Gate as ConditionGate
from coord.recipes.gates.queue_gate import STATE, QueueGate
from coord.recipes.gates.signal_gate import SignalGate
from coord.recipes.parts.claims import Claimer
from coord.recipes.parts.declarations import Declaration, RecipeKind
from coord.recipes.parts.expiry import ExpiryLeases, LeaseMaker
from coord.recipes.parts.idle import IdleLine
from coord.recipes.parts.interfaces import Gate, KeptLease, KeyStore, only
from coord.recipes.parts.timer import WallTimer
from coord.recipes.parts.waits import through_outages
from coord.recipes.queue import Claimed, Done, Queue, id_bytes, id_text

_ID_BYTES = 64
CAUSE_CHARS_MAX = 10_000  # of a failed attempt's cause; the rest is cut off
CAUSES_KEPT = 16  # with the record of an item that was completed later
ATTEMPT_DIGITS = 4


@frozen
class Marker:
    """A key that shows, after a lost answer, whether an item's claim was ended by this transaction.

    `ours` tells whether the key, as found, was written by this transaction.
    """

    key: bytes
    ours: Callable[[KeyValue], bool]


class ConsumerDetails(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a consumer declares besides its queue: its own gate's name, or a signal gate's key."""

    gate: str = ""
    signal: str = ""


class Consumer:
    """Takes items for one worker, under its session.

    Only one live consumer may use a name at a time. Only one coroutine may take items, but any
    number may complete them. A consumer takes nothing while `queue.gate` or its own `gate` is
    closed. The gates are checked in the same transaction as each claim.

    Raises:
        Misuse: the name is empty, has a slash, or is too long for a key, or `gate` is stored with
            another queue.
    """

    def __init__(
        self, queue: Queue, session: KeptLease, name: str, gate: Gate | QueueGate | None = None
    ) -> None:
        refuse_namesakes(gate, "coord.recipes")
        if not name or "/" in name:
            raise Misuse(f"consumer name {name!r} must not be empty or contain a slash")
        ops.key_bytes(queue.held + name.encode() + b"/" + bytes(_ID_BYTES))
        if isinstance(gate, QueueGate) and gate._prefix != queue.prefix:
            raise Misuse(f"{gate._text_name} is the gate of another queue; wait for it with Opened")
        self._queue = queue
        self._client: KeyStore = queue.client
        self._session = session
        self.name = name
        self._target = queue.held + name.encode() + b"/"
        self._records: ExpiryLeases | None = None
        if queue.settings.done_ttl_ms is not None and implements(queue.client, LeaseMaker):
            self._records = ExpiryLeases(queue.client, WallTimer())
        client = queue.client
        admission = Admission(client, queue.prefix, gate)
        self._admission = admission
        shape = _Shape(queue, name, admission)
        self._claimer = Claimer(client, session, queue.ready, self._target, admission.guards, shape)
        line = _line_of(queue, gate)
        self._idle = IdleLine(
            client, self._claimer, line, name.encode(), admission.wait, self._arrival
        )
        own_gate = gate._text_name if isinstance(gate, ConditionGate) else ""
        signal = gate._key.decode(errors="replace") if isinstance(gate, SignalGate) else ""
        details = msgspec.json.encode(ConsumerDetails(own_gate, signal))
        self._declaration = Declaration(client, RecipeKind.QUEUE, queue.prefix, details)

    @property
    def holding(self) -> tuple[Claimed, ...]:
        """The items that were taken and neither completed nor given back, oldest claim first."""
        return tuple(self._claimed(kv) for kv in self._claimer.holding.values())

    async def take(self, limit: int = 1) -> list[Claimed]:
        """Take up to `limit` items, and wait until there is at least one.

        If the call is cancelled, it immediately gives back any items that it took. This counts as
        an attempt.

        Raises:
            SessionLost: the session ended during the wait.
        """

        async def attempt() -> list[Claimed]:
            return await self._fit(await self._wait_and_claim(limit))

        await self._declaration.refresh()
        while True:
            if items := await through_outages(self._session, attempt):
                return items

    async def try_take(self, limit: int = 1) -> list[Claimed]:
        """Take up to `limit` items that are ready now. The list may be empty.

        This opens a gate whose condition is met. Items that have used up the queue's `max_attempts`
        are marked as dead instead.

        Raises:
            SessionLost: the session has ended.
        """
        if self._session.lost.is_set():
            raise session_lost(self._session)
        await self._declaration.refresh()
        while kvs := await self._claim_now(limit):
            if items := await self._fit(kvs):
                return items
        return []

    async def complete(
        self, item: Claimed, result: object = None, also: Iterable[TxnOp] = ()
    ) -> int:
        """Complete an item, in one transaction with `also`, and end its claim.

        The item's record is deleted after the queue's `done_ttl_ms`.

        Args:
            item: an item returned by `take`.
            result: any JSON-serializable value; stored in the completion record.
            also: operations that take effect only together with the completion.

        Returns:
            The revision of the completion.

        Raises:
            StaleClaim: the claim has ended; nothing was written.
            NotHolder: another consumer took it; nothing was sent.
            Misuse: the result is not JSON-serializable; the item is still held.
        """
        raw = _json(result)
        value = msgspec.json.encode(Done(item.token, self.name, item.attempt, raw))
        done = self._queue.done + id_bytes(item.id)

        def ours(kv: KeyValue) -> bool:
            # By token: a later holder of the item writes the same key.
            return msgspec.json.decode(kv.value, type=Done).token == item.token

        self._check_own(item)
        ending = (ops.delete(item.key), *self._queue.completing(item), *also)
        causes = await through_outages(self._session, partial(self._causes, item))

        async def write() -> int:
            lease = await through_outages(self._session, self._record_lease)
            record = ops.put(done, value, lease=lease)
            steps = (record, *_kept_under(lease, causes), *ending)
            return await self.settle(item, steps, Marker(done, ours))

        return await (write() if self._records is None else self._records.retrying(write))

    async def give_back(self, item: Claimed) -> bool:
        """Return an item to its old position in the queue now. This counts as an attempt.

        Returns:
            Whether the item was still held. Also True if a response was lost and the item is no
            longer held.

        Raises:
            NotHolder: another consumer took it; nothing was sent.
        """
        self._check_own(item)
        in_doubt = False
        giving = partial(self._client.give_back, item.key, item.token)
        while True:
            try:
                reply = await through_outages(self._session, giving)
            except MaybeDone:
                in_doubt = True
                continue
            self._claimer.let_go(item.key)
            return reply.moved or in_doubt

    async def fail(self, item: Claimed, cause: str) -> bool:
        """Record a failed attempt.

        The item returns to the queue, or is marked as dead if this was its last attempt.

        Returns:
            Whether it will be tried again.

        Raises:
            StaleClaim: the claim has ended; nothing was written.
            NotHolder: another consumer took it; nothing was sent.
        """
        if item.attempt >= self._queue.settings.attempts_max:
            await self.bury(item, cause)
            return False
        await self._end_attempt(item, cause, ops.give_back(item.key, item.token))
        return True

    async def bury(self, item: Claimed, cause: str) -> None:
        """Mark an item as dead, even if it has attempts left.

        Raises:
            StaleClaim: the claim has ended; nothing was written.
            NotHolder: another consumer took it; nothing was sent.
        """
        dead = ops.put(self._queue.dead + id_bytes(item.id), self._queue.packed(item))
        await self._end_attempt(item, cause, dead, ops.delete(item.key))

    async def settle(self, item: Claimed, steps: Iterable[TxnOp], marker: Marker) -> int:
        """End an item's claim with operations of your own, in one transaction guarded by the claim.

        If a response is lost, the transaction is retried until its outcome is known.

        Args:
            item: an item returned by `take`.
            steps: the operations. One of them must delete `item.key` or give it back.
            marker: a key written by one of the steps. It shows whether they took effect, if the
                answer was lost.

        Returns:
            The revision of the transaction.

        Raises:
            StaleClaim: the claim had already ended; nothing was written.
            NotHolder: another consumer took it; nothing was sent.
            Misuse: none of the steps ends the claim; nothing was sent.
        """
        self._check_own(item)
        steps = tuple(steps)
        if not any(_ends(step, item.key) for step in steps):
            raise Misuse("one of the steps must delete the item's key or give it back", code=None)
        writing = partial(self._client.txn, compare=[item.guard()], success=steps)
        while True:
            try:
                reply = await through_outages(self._session, writing)
            except MaybeDone:
                revision = await self._settled_at(marker)
                # It may still take effect. Repeating is safe, as only one can pass the guard.
                if not revision:
                    continue
            else:
                # An earlier attempt may have succeeded, with only its answer lost.
                revision = reply.revision if reply.succeeded else await self._settled_at(marker)
            self._claimer.let_go(item.key)
            if not revision:
                raise StaleClaim
            return revision

    async def recover(self) -> tuple[Claimed, ...]:
        """Look up all items of this consumer, including claims whose answers were lost."""
        return tuple(self._claimed(kv) for kv in await self._claimer.recover())

    async def _claim_now(self, limit: int) -> list[KeyValue]:
        """Claim without waiting. If a gate is in the way, evaluate it and try once more."""
        kvs = await self._claimer.try_claim(limit)
        is_gated = not kvs and (self._claimer.shut or self._admission.has_batches)
        if is_gated and await self._admission.refresh():
            return await self._claimer.try_claim(limit)
        return kvs

    async def _wait_and_claim(self, limit: int) -> list[KeyValue]:
        """Claim, and wait if there is nothing to claim. The list may be empty."""
        if kvs := await self._claim_now(limit):
            return kvs
        with self._declaration.refreshing():
            return await self._idle.claim(limit, seen_empty=True)

    def _claimed(self, kv: KeyValue) -> Claimed:
        item = id_text(kv.key.removeprefix(self._target))
        claimed = Claimed(item, kv.key, kv.value, kv.create_revision, kv.claims)
        return self._queue.unpacked(claimed)

    def _check_own(self, item: Claimed) -> None:
        """Raise NotHolder if the item was taken by another consumer."""
        if item.key != self._target + id_bytes(item.id):
            raise NotHolder(f"{item.id} was not taken by {self.name}")

    async def _record_lease(self) -> int:
        """Return the lease for the record of an item, or 0 to keep the record for ever."""
        ttl_ms = self._queue.settings.done_ttl_ms
        while self._records is not None and ttl_ms is not None:
            with contextlib.suppress(MaybeDone):  # an unused lease expires by itself
                return await self._records.lease_for(ttl_ms)
        return 0

    async def _causes(self, item: Claimed) -> tuple[KeyValue, ...]:
        """Return the causes of the last failed attempts, the newest first."""
        if item.attempt == 1:
            return ()
        tries = self._queue.tries(item.id)
        order = SortOrder.DESCEND
        return (await self._client.get(tries, prefix=True, limit=CAUSES_KEPT, sort_order=order)).kvs

    async def _settled_at(self, marker: Marker) -> int:
        """Return the revision at which our transaction wrote the marker, or 0 if it has not."""
        kv = only(await through_outages(self._session, partial(self._client.get, marker.key)))
        return kv.mod_revision if kv is not None and marker.ours(kv) else 0

    async def _fit(self, kvs: list[KeyValue]) -> list[Claimed]:
        """Return the items that have attempts left, and mark the others as dead."""
        items = [self._claimed(kv) for kv in kvs]
        attempts_max = self._queue.settings.attempts_max
        try:
            for item in items:
                if item.attempt > attempts_max:
                    with contextlib.suppress(StaleClaim):
                        await self.bury(item, "claimed too often without an outcome")
        except BaseException:
            # The caller gets none of them; without this, they stay held until the session ends.
            self._claimer.undo(kvs)
            raise
        return [item for item in items if item.attempt <= attempts_max]

    async def _end_attempt(self, item: Claimed, cause: str, *steps: TxnOp) -> None:
        """Record why an attempt failed, together with `steps`."""
        key = self._queue.tries(item.id) + f"{item.attempt:0{ATTEMPT_DIGITS}}".encode()
        note = ops.put(key, cause[:CAUSE_CHARS_MAX])
        marker = Marker(key, lambda kv: kv.value == note.value)
        await self.settle(item, (note, *steps), marker)

    async def _arrival(self) -> None:
        await self._admission.arrival(self._claimer.arrival)


def _line_of(queue: Queue, gate: Gate | QueueGate | None) -> bytes:
    """Return the prefix of a consumer's idle line.

    Only the first in a line watches, so it must not wait at a gate that the others do not have.
    """
    if gate is None:
        return queue.idle
    key = queue.prefix + STATE if isinstance(gate, QueueGate) else gate.guard().key
    # "~" sorts after all places of the plain line, which therefore never wait for these.
    return queue.idle + b"~" + hashlib.blake2b(key, digest_size=8).hexdigest().encode() + b"/"


def _ends(step: TxnOp, key: bytes) -> bool:
    match step:
        case DeleteRange() | GiveBack():
            return step.key == key
        case Txn():
            return any(_ends(nested_step, key) for nested_step in step.success)
        case _:
            return False


def _kept_under(lease: int, causes: Sequence[KeyValue]) -> Iterator[TxnOp]:
    """Yield operations that attach the causes of failures to a lease, and delete older ones."""
    if lease and causes:
        yield from (ops.put(kv.key, kv.value, lease=lease) for kv in causes)
        yield ops.delete(causes[-1].key[:-ATTEMPT_DIGITS], range_end=causes[-1].key)


def _json(result: object) -> msgspec.Raw:
    try:
        return msgspec.Raw(msgspec.json.encode(result))
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise Misuse(f"the result cannot be serialized as JSON: {error}", code=None) from error


class _Shape:
    """How a consumer claims: as its gates require, or else as its queue does."""

    def __init__(self, queue: Queue, name: str, admission: Admission) -> None:
        self._queue = queue
        self._name = name
        self._admission = admission

    def claiming(self, claim: Claim) -> TxnOp:
        step = self._admission.claiming(claim)
        return self._queue.claiming(claim, self._name) if step is claim else step

    def empty(self, source: bytes) -> Compare:
        return self._admission.empty(source)
