"""Decides what one consumer may claim: the rules of its own gate and of its queue's gate.

Invariant: a claim is sent with `guards`, and they hold only while what the consumer last read is
still true: both gates are open, with the same openings. If an opening has awaited an item of this
queue that is still unfinished, the claim can take only that item.

A new consumer assumes that its queue has no gate, so an ungated queue costs no further request.
When a guard fails, `refresh` reads the gates again.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.protocol.requests import Claim, Compare, TxnOp
from coord.recipes.gates.awaited import Unfinished, find_unfinished
from coord.recipes.gates.conditions import Awaited, Present, leaves
from coord.recipes.gates.gate import NEVER, Opening
from coord.recipes.gates.gate import Gate as ConditionGate
from coord.recipes.gates.queue_gate import STATE, QueueGate
from coord.recipes.gates.records import decoded
from coord.recipes.parts.claims import Shape
from coord.recipes.parts.interfaces import Batches, Gate, KeyStore, only
from coord.recipes.parts.waits import until_changed

LONG_WAIT_S = 60.0  # an awaited item that takes longer is reported

log = logging.getLogger("coord")

type _Wait = Callable[[], Coroutine[Any, Any, object]]
"""Returns when what has blocked the consumer may have changed."""


def _shape_of(gate: object) -> Shape | None:
    return gate if isinstance(gate, Shape) else None


class Admission:
    """The gates in front of one consumer.

    Args:
        client: sends the requests.
        prefix: the prefix of the queue.
        own: the gate that was passed to the consumer. If it is the gate of the queue, the consumer
            obeys it even if its declaration is not `strict`.
    """

    def __init__(self, client: KeyStore, prefix: bytes, own: Gate | QueueGate | None) -> None:
        self._client = client
        self._prefix = prefix
        self._obeys_any_declaration = isinstance(own, QueueGate)
        self._stored = own if isinstance(own, QueueGate) else QueueGate(client, prefix)
        self._own = None if isinstance(own, QueueGate) else own
        self._own_shape = _shape_of(self._own)
        self._stored_shape: Shape | None = None
        self._closed = (ops.modified(prefix + STATE, "==", NEVER),)
        self._guards: tuple[Compare, ...] = (ops.modified(prefix + STATE, "==", 0),)
        if isinstance(own, QueueGate) or self._awaits_items(own):
            self._guards = self._closed
        self._only: bytes | None = None
        """The ID of the awaited item that the next claim must take."""
        self._waiting_since_s: float | None = None
        self._reported: set[str] = set()

    def guards(self) -> tuple[Compare, ...]:
        """Return the conditions for the next claim."""
        return self._guards if self._own is None else (self._own.guard(), *self._guards)

    def claiming(self, claim: Claim) -> TxnOp:
        """Return the operation for a claim; `claim` itself if the gates leave it as it is."""
        if self._only is not None:
            return ops.claim(claim.source + self._only, claim.target + self._only, claim.lease)
        step = claim if self._own_shape is None else self._own_shape.claiming(claim)
        if step is claim and self._stored_shape is not None:
            return self._stored_shape.claiming(claim)
        return step

    def empty(self, source: bytes) -> Compare:
        """Return the condition that there is nothing to claim."""
        if self._own_shape is not None and self._only is None:
            return self._own_shape.empty(source)
        return ops.missing(source, prefix=True)

    @property
    def has_batches(self) -> bool:
        """Whether a gate can hold items back although its guard is true."""
        return isinstance(self._own, Batches)

    async def arrival(self, arrival: Callable[[], Awaitable[None]]) -> None:
        """Wait until `arrival` returns, or another batch is released."""
        await (self._own.arrival(arrival) if isinstance(self._own, Batches) else arrival())

    async def refresh(self) -> bool:
        """Read the gates, open those whose condition is met, and return whether to claim now."""
        return await self._read() is None

    async def wait(self) -> None:
        """Wait until a claim may pass the gates."""
        while (blocked := await self._read()) is not None:
            await blocked()

    async def _read(self) -> _Wait | None:
        """Update the guards. If the consumer may not claim, return how to wait."""
        self._guards = self._closed
        self._only = None
        if self._own is not None and not await self._is_open(self._own):
            return self._own.wait
        stored = await self._stored._read()
        stored_gate = None
        if self._obeys_any_declaration or stored.declared is None or stored.declared.strict:
            stored = await self._stored._evaluated(stored)
            if stored.is_shut:
                self._report(logging.INFO, "its gate is closed")
                return partial(self._stored._moved, stored)
            stored_gate = stored.gate if self._awaits_items(stored.gate) else None
        self._stored_shape = stored_gate
        guards = [stored.unchanged]
        own_items = await self._awaited_by(self._own, guards)
        stored_items = await self._awaited_by(stored_gate, guards)
        awaited = [*stored_items, *own_items]
        found = await find_unfinished(self._client, awaited, guards) if awaited else ([], 0)
        if found is None:
            return await self._read()
        unfinished, revision = found
        if ready := [each for each in unfinished if each.place == "ready"]:
            self._only = ready[0].item.id.encode()
            guards.append(ops.exists(ready[0].key))
        elif unfinished:
            keys = [*(guard.key for guard in guards), *(each.key for each in unfinished)]
            return partial(self._changed, keys, revision, self._report_unfinished(unfinished))
        self._guards = tuple(guards)
        self._waiting_since_s = None
        self._reported.clear()
        return None

    async def _is_open(self, gate: Gate) -> bool:
        if isinstance(gate, ConditionGate):
            return await gate._advance()
        return (await self._client.txn([gate.guard()])).succeeded

    def _awaits_items(self, gate: object) -> bool:
        """Tell whether a gate's condition names an item of this queue."""
        return isinstance(gate, ConditionGate) and any(
            isinstance(leaf, Present) and leaf.queue.encode() == self._prefix
            for leaf in leaves(gate.condition)
        )

    async def _awaited_by(self, gate: object, guards: list[Compare]) -> list[Awaited]:
        """Return this queue's items that an open gate has awaited, and add the opening's guard."""
        if not isinstance(gate, ConditionGate) or not self._awaits_items(gate):
            return []
        await gate._find_items()
        latch = only(await self._client.get(gate._latch))
        guards.append(ops.modified(gate._latch, "==", latch.mod_revision if latch else NEVER))
        opening = decoded(latch, Opening)
        awaited = () if opening is None else opening.awaited
        return [item for item in awaited if item.queue.encode() == self._prefix]

    async def _changed(self, keys: list[bytes], revision: int, timeout_s: float | None) -> None:
        with suppress(TimeoutError):  # time to report the wait
            async with asyncio.timeout(timeout_s):
                await first_of(*(until_changed(self._client, key, revision) for key in keys))

    def _report_unfinished(self, unfinished: list[Unfinished]) -> float | None:
        """Log items that are dead or slow. Return the seconds until one counts as slow, if any."""
        now_s = asyncio.get_running_loop().time()
        if self._waiting_since_s is None:
            self._waiting_since_s = now_s
        left_s = self._waiting_since_s + LONG_WAIT_S - now_s
        for each in unfinished:
            if each.place == "dead":
                reason = "which is dead. Revive or discard it; `coord doctor` prints the commands"
            elif left_s <= 0:
                key = each.key.decode(errors="replace")
                reason = f"which is still held as {key}, and must be completed first"
            else:
                continue
            self._report(logging.WARNING, f"its gate waits for item {each.item.item}, {reason}")
        return left_s if left_s > 0 else None

    def _report(self, level: int, reason: str) -> None:
        if reason not in self._reported:
            self._reported.add(reason)
            queue = self._prefix.decode(errors="replace")
            log.log(level, "no items are taken from the queue %r, because %s", queue, reason)
