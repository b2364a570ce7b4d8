"""The gate that is stored with a queue. It can be set, changed and removed while consumers run.

A `Gate` has a fixed condition. This one is defined only in the store, under the queue's gate/.
Every change writes the key gate/state, and each claim requires that key to be unchanged since the
consumer read it. A claim therefore cannot pass a gate that was set just before.

Keys: those of a `Gate` named PREFIX + gate, and gate/state and gate/signal.
"""

from collections.abc import Sequence
from contextlib import suppress

import msgspec
from attrs import frozen

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.errors import GateDiffers, NotLeader
from coord.recipes.gates.conditions import Condition, check_condition
from coord.recipes.gates.gate import Gate, check_cycle
from coord.recipes.gates.records import Declared, Explanation, decoded
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.timer import Timer, WallTimer
from coord.recipes.parts.waits import until_changed

SHUT = b"shut"
OPEN = b"open"
NAME = b"gate"  # follows the prefix of the queue
STATE = NAME + b"/state"
SIGNAL = NAME + b"/signal"


@frozen
class StoredGate:
    """The gate of a queue at one revision.

    Attributes:
        revision: when it was read.
        unchanged: the condition that it has not been set, opened or removed since.
        is_shut: whether it holds consumers back.
        declared: None if the queue has no gate, or if its declaration cannot be read.
        gate: evaluates the declared condition.
    """

    revision: int
    unchanged: Compare
    is_shut: bool
    declared: Declared | None
    gate: Gate | None


class QueueGate:
    """The gate that is stored with a queue, and that all its consumers obey. See `Queue.gate`."""

    _outlives_fork = True

    def __init__(self, client: KeyStore, prefix: bytes, timer: Timer | None = None) -> None:
        self._client = client
        self._prefix = prefix
        self._name = prefix + NAME
        self._state = prefix + STATE
        self._declared = self._name + b"/declared"
        self._timer = timer or WallTimer()

    async def declare(self, condition: Condition) -> None:
        """Close the queue until `condition` is met, unless it already has this gate.

        A gate that has opened stays open, so every program can call this when it starts.

        Raises:
            GateDiffers: the queue has a gate with another condition; nothing was changed.
            NeverOpens: the condition can never be met; nothing was changed.
        """
        while True:
            stored = await self._read()
            steps: Sequence[TxnOp]
            if stored.declared is None and not stored.is_shut:
                steps = self._closing(condition)
            elif stored.declared is None or stored.declared.condition != condition:
                raise GateDiffers(
                    f"{self._text_name} has another condition; replace it with gate.set()"
                )
            elif stored.declared.strict:
                return
            else:
                strict = msgspec.structs.replace(stored.declared, strict=True)
                steps = [
                    ops.put(self._declared, msgspec.json.encode(strict)),
                    ops.put(self._state, SHUT if stored.is_shut else OPEN),
                ]
            if await self._write(condition, steps, stored.unchanged):
                return

    async def set(self, condition: Condition) -> None:
        """Close the queue until `condition` is met. This replaces an earlier gate, even if open.

        Raises:
            NeverOpens: the condition can never be met; nothing was changed.
        """
        while True:
            if await self._write(condition, self._closing(condition)):
                return

    async def remove(self) -> None:
        """Remove the gate, which opens the queue."""
        gone = [ops.delete(self._state), ops.delete(self._declared)]
        await self._client.txn(success=[*self._forgetting_opening(), *gone])

    async def force(self, by: str) -> bool:
        """Open the gate now, and stop waiting for its `Present` items. `by` says who did so.

        Returns:
            Whether the queue has a gate.
        """
        while (stored := await self._read()).gate is not None:
            with suppress(NotLeader):  # it was changed or opened meanwhile
                await stored.gate.force(by)
                await self._record_open(stored)
                return True
        return False

    async def passed(self) -> bool:
        """Return whether the gate is open or does not exist; open it if its condition is met."""
        return not (await self._evaluated(await self._read())).is_shut

    async def wait(self) -> None:
        """Wait until the gate is open or does not exist."""
        while (stored := await self._read()).is_shut:
            await self._moved(stored)

    async def explain(self) -> Explanation | None:
        """Return the progress of each part of the condition, or None if there is no gate."""
        gate = (await self._read()).gate
        return None if gate is None else await gate.explain()

    @property
    def _text_name(self) -> str:
        return self._name.decode(errors="replace")

    async def _read(self) -> StoredGate:
        reply = await self._client.txn(success=[ops.get(self._state), ops.get(self._declared)])
        state, declaration = map(only, reply.replies)
        unchanged = ops.modified(self._state, "==", 0 if state is None else state.mod_revision)
        is_shut = state is not None and state.value == SHUT
        declared = None if state is None else decoded(declaration, Declared)
        gate = None
        if declared is not None:
            gate = Gate(
                self._client,
                self._name,
                declared.condition,
                timer=self._timer,
                guards=lambda: [unchanged],
                also=lambda _: [ops.put(self._state, OPEN)],
            )
        return StoredGate(reply.revision, unchanged, is_shut, declared, gate)

    async def _evaluated(self, stored: StoredGate) -> StoredGate:
        """Open the gate if its condition is met, and return it as it is then."""
        if not stored.is_shut or stored.gate is None:
            return stored
        with suppress(NotLeader):  # it was changed or opened meanwhile
            if not await stored.gate.passed():
                return stored
            await self._record_open(stored)
        return await self._read()

    async def _moved(self, stored: StoredGate) -> None:
        """Wait until a closed gate is opened, changed or removed."""
        opened = () if stored.gate is None else (self._opened(stored.gate, stored),)
        await first_of(until_changed(self._client, self._state, stored.revision), *opened)

    async def _opened(self, gate: Gate, stored: StoredGate) -> None:
        with suppress(NotLeader):  # it was changed: the caller reads it again
            await gate.wait()
            await self._record_open(stored)

    async def _record_open(self, stored: StoredGate) -> None:
        """Record that the gate is open, if the process that opened it did not."""
        if stored.is_shut:
            is_latched = ops.exists(self._name + b"/open")
            await self._client.txn([stored.unchanged, is_latched], [ops.put(self._state, OPEN)])

    async def _write(self, condition: Condition, steps: Sequence[TxnOp], *guards: Compare) -> bool:
        """Store a gate with this condition. Return False if a gate was changed meanwhile."""
        no_cycle = await check_cycle(self._client, self._text_name, condition)
        return (await self._client.txn([*guards, *no_cycle], steps)).succeeded

    def _closing(self, condition: Condition) -> list[TxnOp]:
        check_condition(condition)
        declared = Declared(condition, self._timer.now_unix_ms(), strict=True)
        return [
            *self._forgetting_opening(),
            ops.put(self._declared, msgspec.json.encode(declared)),
            ops.put(self._state, SHUT),
        ]

    def _forgetting_opening(self) -> list[TxnOp]:
        return [
            ops.delete(self._name + b"/open"),
            ops.delete(self._prefix + SIGNAL),
            ops.delete(self._name + b"/met/", prefix=True),
        ]
