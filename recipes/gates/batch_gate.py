"""Batch gate: a gate that closes again, and lets the items of a queue through in batches.

Guarantee: each opening lets through exactly the items that were put into the queue before the
opening was written, in order. Later items wait for the next opening. The condition starts over with
each opening: a size counts only the items put since then, a signal must be sent again, a delay
starts again. An item that returns to the queue stays in its batch. If the gate opens again before
the last batch is used up, the new items are added to it.

What breaks it: `put(first=True)` and ranks. An item put before others joins their batch. Queues
whose items have names of their own have no batches.

Cost: as for a gate. Within a batch, each claim takes one item.

Keys: as for a gate. Items are numbered by revision, so the revision of NAME/open is the end of the
batch.
"""

from collections.abc import Awaitable, Callable, Sequence

from msgspec.structs import replace

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.client.ops import Text
from coord.protocol.model import KeyValue
from coord.protocol.requests import Claim, Compare, CompareResult, CompareTarget, Txn, TxnOp
from coord.recipes.errors import NeverOpens
from coord.recipes.gates.condition_reads import Epoch
from coord.recipes.gates.conditions import Condition, Size, Time, leaves
from coord.recipes.gates.gate import NEVER, Gate, Guards, Opening, text_of
from coord.recipes.gates.records import Declared, decoded
from coord.recipes.parts.timer import Timer
from coord.recipes.queue import Queue


class BatchGate(Gate):
    """A gate that releases the items of a queue in batches.

    `condition` is evaluated from the time when the gate last opened.

    Raises:
        NeverOpens: the gate could open only once, because it waits for a fixed time or for the size
            of something other than this queue. Also raised if the queue does not number its items
            in order of arrival.
    """

    _closes_again = True

    def __init__(
        self,
        queue: Queue,
        name: Text,
        condition: Condition,
        *,
        timer: Timer | None = None,
        guards: Guards = tuple,
        also: Callable[[Opening], Sequence[TxnOp]] = lambda _: (),
    ) -> None:
        super().__init__(queue.client, name, condition, timer=timer, guards=guards, also=also)
        if not queue.in_order:
            raise NeverOpens("batches need a queue that numbers its items in order of arrival")
        text_of(queue.prefix)
        self._queue = queue
        self._counted = Epoch(0, 0)
        for leaf in leaves(condition):
            if isinstance(leaf, Size) and leaf.items.encode() != queue.ready:
                raise NeverOpens(
                    f"a batch gate on {queue.ready!r} must open repeatedly, but {leaf} would "
                    "open only once"
                )
            if isinstance(leaf, Time) and leaf.at_unix_ms:
                raise NeverOpens(
                    f"a batch gate must open repeatedly, but {leaf} would open only once"
                )

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once another batch is released.

        The condition refers to the last opening that this object has seen. It is always false
        before the first opening.
        """
        return ops.modified(self._latch, "==", self._seen or NEVER)

    def claiming(self, claim: Claim) -> TxnOp:
        """Return a claim of the batch's first item, which takes nothing if the batch is used up."""
        single_claim = ops.claim(claim.source, claim.target, claim.lease)
        return Txn((self.empty(claim.source),), (), (super().claiming(single_claim),))

    def empty(self, source: bytes) -> Compare:
        """Return the condition that the batch is used up."""
        end = source + f"{self._seen:016x}".encode()
        return Compare(source, CompareTarget.CREATE, CompareResult.EQUAL, 0, end)

    async def wait(self) -> Opening:
        """Wait for an opening later than the last one this object has seen."""
        opening, self._seen = await self._opened_after(self._seen)
        return opening

    async def arrival(self, arrival: Callable[[], Awaitable[None]]) -> None:
        """Wait until `arrival` may have added to the batch, or another batch is released."""

        async def within() -> None:
            await arrival()

        await first_of(within(), self.wait())

    def _declaration(self) -> Declared:
        return replace(super()._declaration(), queue=text_of(self._queue.prefix))

    async def _advance(self) -> bool:
        reading = await self._read()
        if reading.latch_revision > self._seen:
            self._seen = reading.latch_revision
        elif (opened := await self._open_if_met(reading.met, reading)) is not None:
            _, self._seen = opened
        else:
            return reading.latch is not None
        return True

    def _epoch(self, latch: KeyValue | None, declared: Declared | None) -> Epoch:
        opening = decoded(latch, Opening)
        if latch is None or opening is None:
            return super()._epoch(None, declared)
        return Epoch(latch.mod_revision, opening.unix_ms)

    def _known_epoch(self) -> Epoch:
        return self._counted

    def _set_epoch(self, epoch: Epoch) -> None:
        self._counted = epoch

    def _unopened(self, latch: KeyValue | None) -> Compare:
        # The latch stays between batches. Of all who saw the same opening, one writes the next.
        return ops.modified(self._latch, "==", latch.mod_revision if latch else 0)
