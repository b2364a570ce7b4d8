"""A gate of an item queue that can be set, changed and removed while consumers are running.

A gate of `coord.recipes.gates.gate` has a fixed condition. This one is defined only in the store,
under the queue's gate/. Every change writes the key gate/state, and each claim requires that key
to be unchanged since the consumer read it. A claim therefore cannot pass a gate that was set just
before.
"""

from collections.abc import Sequence
from contextlib import suppress

import msgspec

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.protocol.requests import Claim, Compare, TxnOp
from coord.recipes.errors import NotLeader
from coord.recipes.gates.conditions import Condition, check_condition
from coord.recipes.gates.gate import Gate
from coord.recipes.gates.records import Declared, Explanation, decoded
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.timer import Timer, WallTimer
from coord.recipes.parts.waits import until_changed

SHUT = b"shut"
OPEN = b"open"
SIGNAL = b"/signal"  # suffix of the key that a signal writes
NEVER = -1  # a revision at which no key was ever written


class QueueGate:
    """The gate of the queue with this `prefix`, for use as the gate of a Consumer."""

    def __init__(self, client: KeyStore, prefix: bytes, timer: Timer | None = None) -> None:
        self._client = client
        self._name = prefix + b"gate"
        self._state = self._name + b"/state"
        self._timer = timer or WallTimer()
        self._gate: Gate | None = None
        self._seen = NEVER  # revision of the state; NEVER while the gate is closed

    def guard(self) -> Compare:
        """Return the condition that the gate is unchanged since it was seen open."""
        return ops.modified(self._state, "==", self._seen)

    def claiming(self, claim: Claim) -> TxnOp:
        """Return a claim of the item that the gate waited for, if it is ready, else `claim`."""
        return claim if self._gate is None else self._gate.claiming(claim)

    def empty(self, source: bytes) -> Compare:
        """Return the condition under which nothing may be claimed from `source`."""
        return ops.missing(source, prefix=True)

    async def wait(self) -> None:
        """Wait until the gate is open or does not exist."""
        while True:
            state, revision = await self._read_state()
            if state != SHUT:
                return
            await self._moved(revision)

    async def passed(self) -> bool:
        """Return whether the gate is open or does not exist; open it if its condition is met."""
        state, revision = await self._read_state()
        if state != SHUT or self._gate is None:
            return state != SHUT
        with suppress(NotLeader):  # it was changed or opened meanwhile
            if await self._gate.passed():
                await self._record_open(revision)
        state, _ = await self._read_state()
        return state != SHUT

    async def set(self, condition: Condition) -> None:
        """Close the queue until `condition` is met, replacing an earlier gate.

        Raises:
            NeverOpens: the condition can never be met; nothing was changed.
        """
        check_condition(condition)
        declared = msgspec.json.encode(Declared(condition, self._timer.now_unix_ms()))
        await self._client.txn(
            success=[
                *self._forgetting_opening(),
                ops.put(self._name + b"/declared", declared),
                ops.put(self._state, SHUT),
            ]
        )

    async def remove(self) -> None:
        """Remove the gate, which opens the queue."""
        gone = [ops.delete(self._state), ops.delete(self._name + b"/declared")]
        await self._client.txn(success=[*self._forgetting_opening(), *gone])

    async def force(self, by: str) -> bool:
        """Open the gate by hand; `by` names the person. Return whether the gate exists."""
        state, revision = await self._read_state()
        if state == SHUT and self._gate is not None:
            with suppress(NotLeader):  # it was changed or opened meanwhile
                await self._gate.force(by)
            await self._record_open(revision)
        return self._gate is not None

    async def explain(self) -> Explanation | None:
        """Return the state of each condition; None if there is no gate."""
        await self._read_state()
        return None if self._gate is None else await self._gate.explain()

    async def _read_state(self) -> tuple[bytes, int]:
        """Return the state of the gate and the revision of its last change."""
        reads = [ops.get(self._state), ops.get(self._name + b"/declared")]
        reply = await self._client.txn(success=reads)
        state, declaration_kv = (only(op_reply) for op_reply in reply.replies)
        revision = 0 if state is None else state.mod_revision
        declared = decoded(declaration_kv, Declared)
        self._gate = None if declared is None else self._of(declared.condition, revision)
        state_value = OPEN if state is None else state.value
        self._seen = NEVER if state_value == SHUT else revision
        return state_value, revision

    def _of(self, condition: Condition, revision: int) -> Gate:
        unchanged = [ops.modified(self._state, "==", revision)]
        return Gate(
            self._client,
            self._name,
            condition,
            timer=self._timer,
            guards=lambda: unchanged,
            also=lambda opening: [ops.put(self._state, OPEN)],
        )

    async def _moved(self, revision: int) -> None:
        """Wait until the gate is opened, changed or removed after `revision`."""
        opened = () if self._gate is None else (self._opened(self._gate, revision),)
        await first_of(self._changed(revision), *opened)

    async def _opened(self, gate: Gate, revision: int) -> None:
        with suppress(NotLeader):  # it was changed: the caller reads it again
            await gate.wait()
            await self._record_open(revision)

    async def _record_open(self, revision: int) -> None:
        """Record that the gate is open, if the process that opened it did not."""
        unchanged = ops.modified(self._state, "==", revision)
        await self._client.txn(
            [unchanged, ops.exists(self._name + b"/open")], [ops.put(self._state, OPEN)]
        )

    async def _changed(self, revision: int) -> None:
        await until_changed(self._client, self._state, revision)

    def _forgetting_opening(self) -> Sequence[TxnOp]:
        return [
            ops.delete(self._name + b"/open"),
            ops.delete(self._name + SIGNAL),
            ops.delete(self._name + b"/met/", prefix=True),
        ]
