"""Writes the definition of a gate, also for a source; see `coord.workers.reconcile`."""

import logging

import msgspec

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.timer import Timer
from coord.workers.gates.chore import forgetting, noting
from coord.workers.gates.condition_reads import check_pipelines_exist
from coord.workers.gates.condition_warnings import condition_warnings
from coord.workers.gates.conditions import leaves, signal_names_of
from coord.workers.gates.counts import build_start_counting_ops
from coord.workers.gates.evaluation import needs_mark
from coord.workers.gates.gate import (
    Gate,
    GateEvent,
    GatePlaces,
    GateState,
    check_gate,
    decode,
    encode,
)
from coord.workers.gates.windows import counted_leaves, success_queues
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.operations.filling import CallKeys
from coord.workers.reconcile.kind import Kind
from coord.workers.reconcile.merge import Fields

log = logging.getLogger("coord.workers")


class GateKind(Kind[Gate]):
    """The definitions of the gates of one space; `keep` is as for `GateStore.set`."""

    name = "gate"
    stored_as = Gate

    def __init__(
        self, client: KeyStore, places: Places, timer: Timer, keep: bool | None = None
    ) -> None:
        self._client = client
        self._places = GatePlaces(places)
        self._timer = timer
        self._keep = keep

    def key(self, name: str) -> bytes:
        """Return the key of a gate's definition."""
        return self._places.spec(name)

    def encode(self, value: Gate) -> bytes:
        """Encode a gate's definition for storage."""
        return encode(value)

    def decode(self, stored: bytes) -> Gate | None:
        """Decode a stored definition, or return None if it is unreadable."""
        return decode(stored, Gate)

    def fields(self, value: Gate) -> Fields:
        """Return a gate's fields as they would be read back, with lists turned into tuples."""
        return msgspec.structs.asdict(decode(encode(value), Gate) or value)

    def build(self, name: str, fields: Fields) -> Gate:
        """Create a gate from its fields, and raise Misuse if it is invalid."""
        gate = Gate(**fields)
        check_gate(gate)
        return gate

    async def write(
        self, name: str, old: Gate | None, new: Gate | None, by: str, why: str
    ) -> PendingTxn:
        """Build the transaction that replaces `old` with `new`, or deletes the gate for None."""
        places = self._places
        state_kv = only(await self._client.get(places.state(name)))
        txn_ops: list[TxnOp] = []
        if old is not None and old.queue and (new is None or new.queue != old.queue):
            txn_ops.append(ops.delete(places.shut(old)))
        if old and old.admit_late and not (new and new.admit_late and new.queue == old.queue):
            txn_ops.append(ops.delete(CallKeys(places.space, old.queue).gate(name)))
        if new is None:
            txn_ops += [
                ops.delete(prefix, prefix=True)
                for prefix in (places.gate(name), places.history(name))
            ]
        else:
            await check_pipelines_exist(self._client, places.space, leaves(new.condition))
            txn_ops += await self._prepare_counting(new)
            if not (old and needs_mark(old)):
                # No opening has moved a mark that is left from an earlier definition, or that the
                # steward wrote while a gate of this name was being removed.
                txn_ops.append(ops.delete(places.mark(name)))
            for warning in await condition_warnings(self._client, places.space, new.condition):
                log.warning("gate %s: %s", name, warning)
            txn_ops += await self._build_definition_ops(
                old, decode(state_kv.value, GateState) if state_kv else None, new, by
            )
        # The new state is derived from the one read above. The guard keeps it from overwriting an
        # opening or closing that happened in between.
        state_guard = ops.modified(
            places.state(name), "==", state_kv.mod_revision if state_kv else 0
        )
        return PendingTxn((state_guard,), tuple(txn_ops))

    async def _prepare_counting(self, gate: Gate) -> list[TxnOp]:
        """Check the format level, and build the operations that enable a gate's job counts."""
        await FormatLevel(self._client, self._places.space).check(gate)
        if gate.rearm == "never":
            return []
        queues = success_queues(counted_leaves(gate.condition))
        if gate.awaited:
            queues = sorted({*queues, gate.queue})
        return build_start_counting_ops(self._places.space, queues)

    async def _build_definition_ops(
        self, old_gate: Gate | None, old_state: GateState | None, gate: Gate, by: str
    ) -> list[TxnOp]:
        """Build operations that store a gate's definition and state, and drop stale signals."""
        places = self._places
        now_unix_ms = self._timer.now_unix_ms()
        state = self._compute_new_state(
            old_gate, old_state or GateState(False, now_unix_ms), gate, now_unix_ms
        )
        signal_deletions: list[TxnOp] = [ops.delete(places.signals(gate.name), prefix=True)]
        if (
            old_gate is not None
            and old_state is not None
            and self._should_keep_signals(old_gate, old_state, gate)
        ):
            signal_names = signal_names_of(gate.condition)
            unused_names = (
                name for name in signal_names_of(old_gate.condition) if name not in signal_names
            )
            signal_deletions = [
                ops.delete(places.signals(gate.name) + name.encode()) for name in unused_names
            ]
        event = GateEvent(
            now_unix_ms, "set", (f"by {by}",) if by else (), await user_of(self._client)
        )
        txn_ops: list[TxnOp] = [
            ops.put(places.spec(gate.name), encode(gate)),
            ops.put(places.state(gate.name), encode(state)),
            *signal_deletions,
            noting(places, gate.name, event),
        ]
        if gate.queue and not state.is_open_to_all:
            txn_ops.append(ops.put(places.shut(gate), gate.note))
        return [*txn_ops, *await forgetting(self._client, places, gate.name)]

    def _compute_new_state(
        self, old_gate: Gate | None, state: GateState, gate: Gate, now_unix_ms: int
    ) -> GateState:
        """Return the state that a gate has after it is redefined.

        A released batch stays released, unless the queue or `rearm` changes, or a changed
        definition is set with `keep=False`.
        """
        batch_revision = 0
        if old_gate is not None:
            if (old_gate.queue, old_gate.rearm) == (gate.queue, gate.rearm):
                batch_revision = (
                    state.batch_revision if self._keep is not False or old_gate == gate else 0
                )
            is_kept = (
                self._should_keep_signals(old_gate, state, gate)
                and old_gate.condition == gate.condition
            )
            is_kept = is_kept and not (state.has_failed and old_gate.timeout != gate.timeout)
            if is_kept and batch_revision == state.batch_revision:
                return state
        return GateState(False, now_unix_ms, openings=state.openings, batch_revision=batch_revision)

    def _should_keep_signals(self, old_gate: Gate, state: GateState, gate: Gate) -> bool:
        if self._keep is None:  # an approval was given for this condition and this queue
            return (old_gate.condition, old_gate.queue) == (gate.condition, gate.queue)
        is_releasing = gate.rearm == "empty" and state.is_open and not state.by_hand
        return self._keep or (is_releasing and old_gate == gate)
