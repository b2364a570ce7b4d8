"""GateStore: the operations on gates for programs.

Every change is one transaction. If its reply is lost, the call raises MaybeDone. Repeating a call
is safe, with two exceptions. `open` and `shut` are recorded twice. And if a batch has consumed a
signal or a one-batch opening in between, the repeated call applies to the next batch.
"""

import builtins
from functools import partial

from attrs import frozen
from msgspec.structs import replace

from coord.aliases import Duration, to_seconds
from coord.client import ops
from coord.client.reserve import using_reserve
from coord.errors import Refused
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import Compare
from coord.recipes.errors import Contended
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import UntilCompacted, next_batch, only
from coord.recipes.parts.timer import Timer
from coord.workers.errors import GateFailed, UnknownGate
from coord.workers.gates.chore import changing, forgetting, noting
from coord.workers.gates.conditions import (
    SignalRecord,
    encode_given,
)
from coord.workers.gates.explanation import STILL_FILLING, GateExplanation, explain
from coord.workers.gates.gate import (
    Gate,
    GateEvent,
    GatePlaces,
    GateState,
    check_gate,
    decode,
)
from coord.workers.gates.kind import GateKind
from coord.workers.gates.released import has_held_back_jobs
from coord.workers.jobs.activity import ActivityLog, is_person, recorded
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.interfaces import JobClient, user_of
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.jobs.operations.filling import read_filling
from coord.workers.jobs.queries.waits import time_limit
from coord.workers.reconcile.kind import Definition
from coord.workers.reconcile.reconciler import Reconciler, collect


@frozen
class GateStatus:
    """A gate with its keys, as read at `revision`."""

    gate: Gate
    state: GateState
    spec_kv: KeyValue
    state_kv: KeyValue
    revision: int = 0

    def guards(self) -> list[Compare]:
        """Return the conditions that the gate is unchanged."""
        return [ops.modified(kv.key, "==", kv.mod_revision) for kv in (self.spec_kv, self.state_kv)]


class GateStore:
    """The gates of one space, accessed through one client."""

    def __init__(
        self, client: JobClient | JobSpace, places: Places | None = None, timer: Timer | None = None
    ) -> None:
        job_space = JobSpace.of(client, places, timer)
        self._client = job_space.client
        self._places = GatePlaces(job_space.places)
        self._timer = job_space.timer
        self.activity: ActivityLog = job_space.activity
        self._kind = partial(GateKind, self._client, self._places.space, self._timer)
        self._reconciler = Reconciler(self._client, self._places.space, self.activity)

    async def set(self, gate: Gate, by: str = "", *, keep: bool | None = None) -> None:
        """Define or redefine a gate. Programs can call this at every start.

        Only the fields that differ from the program's last call are updated, so signals and manual
        edits are preserved. A new condition or queue closes the gate and deletes its signals.

        Args:
            gate: the definition.
            by: the person who defines it. If set, the call behaves as with `keep=False`.
            keep: True keeps the signals that a new condition still names, and also the state if
                the condition is unchanged. False replaces the definition, closes the gate and
                deletes its signals, unless it is unchanged and in the middle of a batch.

        Raises:
            Misuse: the gate is invalid or can never open; the message says what is wrong.
            UnknownPipeline: it waits for the id of a pipeline that does not exist.
            Contended: there were too many concurrent changes.
        """
        check_gate(gate)
        definition = Definition(self._kind(keep), gate.name, gate, overwrite=keep is False, by=by)
        if keep is not False and not is_person(by):
            await self._reconciler.declare(definition)
        elif not collect(definition):
            await self._replace(gate.name, gate, by, keep=bool(keep))
            if is_person(by):
                await self.activity.record("set", "gate", gate.name, by=by)

    async def list(self) -> builtins.list[tuple[Gate, GateState]]:
        """Return all gates and their states, by name."""
        prefix = self._places.now
        kvs, revision = await read_all(self._client, prefix, prefix=True)
        names = [key.removeprefix(prefix).split(b"/")[0].decode() for key in kvs]
        gates = []
        for name in dict.fromkeys(names):
            status = self._decode_status(
                kvs.get(self._places.spec(name)), kvs.get(self._places.state(name)), revision
            )
            if status is not None:
                gates.append((status.gate, status.state))
        return gates

    async def explain(self, name: str) -> GateExplanation:
        """Return the state of a gate and what it waits for, with warnings.

        Raises:
            UnknownGate: there is no such gate.
        """
        status = await self._find_or_raise(name)
        now_unix_ms = self._timer.now_unix_ms()
        return await explain(self._client, self._places, status.gate, status.state, now_unix_ms)

    async def history(self, name: str) -> tuple[GateEvent, ...]:
        """Return the history of a gate, oldest event first."""
        reply = await self._client.get(self._places.history(check_name("gate", name)), prefix=True)
        events = (decode(kv.value, GateEvent) for kv in reply.kvs)
        return tuple(event for event in events if event is not None)

    @recorded("gate", is_rare=True)
    async def signal(self, name: str, signal: str, message: str = "", by: str = "") -> None:
        """Send a signal to a gate; it remains until the gate has used it or is redefined.

        Args:
            name: the name of the gate.
            signal: the name of the signal, as in the gate's condition.
            message: a comment to display.
            by: who gives it.

        Raises:
            UnknownGate: there is no such gate.
            Misuse: the name of the signal is invalid.
        """
        now_unix_ms = self._timer.now_unix_ms()
        key = self._places.signals(name) + check_name("signal", signal).encode()
        user = await user_of(self._client)
        details = (*_describe_sender(by), *((message,) if message else ()))
        event = GateEvent(now_unix_ms, f"signal {signal}", details, user)
        # The condition keeps a signal from being left behind by a concurrent removal of the gate.
        with using_reserve():
            reply = await self._client.txn(
                [ops.exists(self._places.spec(check_name("gate", name)))],
                [
                    ops.put(key, encode_given(SignalRecord(now_unix_ms, by, message, user))),
                    noting(self._places, name, event),
                ],
            )
        if not reply.succeeded:
            raise UnknownGate(f"no gate {name!r}")
        if trim_ops := await forgetting(self._client, self._places, name):
            await self._client.txn(success=trim_ops)

    @recorded("gate", is_rare=True)
    async def withdraw(self, name: str, signal: str) -> bool:
        """Withdraw a signal; return whether it had been given."""
        key = self._places.signals(check_name("gate", name)) + check_name("signal", signal).encode()
        reply = await self._client.txn([ops.exists(key)], [ops.delete(key)])
        return reply.succeeded

    @recorded("gate", is_rare=True)
    async def open(
        self, name: str, by: str = "", *, one_batch: bool = False, _revision: int = 0
    ) -> None:
        """Open a gate by hand; it then stays open until it is closed by hand or redefined.

        Args:
            name: the name of the gate.
            by: who opens it.
            one_batch: for rearm="empty": release the waiting jobs as if its condition held. That
                uses up its signals, and later jobs wait for the condition again.

        Raises:
            UnknownGate: there is no such gate.
            Refused: with `one_batch`: the gate has no batches, holds back no job, or its queue is
                still being filled. Nothing was done.
            Contended: there were too many concurrent changes.
        """
        with using_reserve():
            await self._change_manually(
                name, by, is_open=True, one_batch=one_batch, shown_revision=_revision
            )

    @recorded("gate", is_rare=True)
    async def shut(self, name: str, by: str = "") -> None:
        """Close a gate; if its condition holds, it may reopen immediately.

        Raises:
            UnknownGate: there is no such gate.
            Contended: there were too many concurrent changes.
        """
        await self._change_manually(name, by, is_open=False)

    @recorded("gate", is_rare=True)
    async def remove(self, name: str) -> None:
        """Delete a gate with its history; it no longer keeps its queue closed.

        Raises:
            UnknownGate: there is no such gate.
            Contended: there were too many concurrent changes.
        """
        await self._replace(name, None, "", keep=False)

    async def wait(self, name: str, timeout: Duration | None = None) -> GateState:
        """Wait until a gate is open, with a watch, and return its state.

        Args:
            name: the name of the gate.
            timeout: how long to wait at most; None for no limit.

        Raises:
            TimeoutError: the gate is still closed.
            GateFailed: the gate's own timeout has expired.
            UnknownGate: there is no such gate, or it was deleted.
        """
        timeout_s = to_seconds("timeout", timeout)
        async with time_limit(timeout_s, f"gate {name} has not opened"):
            return await self._wait_until_open(name)

    async def _replace(self, name: str, gate: Gate | None, by: str, *, keep: bool) -> None:
        """Overwrite a gate's definition, or delete the gate for None; retry on conflicts."""
        for _ in range(TRIES_MAX):
            status = await (self._find_or_raise(name) if gate is None else self._find(name))
            guards = [ops.missing(self._places.spec(name))] if status is None else status.guards()
            txn = await self._kind(keep).write(name, status.gate if status else None, gate, by, "")
            if (await self._client.txn([*guards, *txn.compare], txn.ops)).succeeded:
                return await self._reconciler.replaced("gate", name, by)
        raise Contended

    async def _wait_until_open(self, name: str) -> GateState:
        """Wait without a time limit until a gate is open; raise if it fails or is deleted."""
        key = self._places.state(check_name("gate", name))
        while True:
            status = await self._find_or_raise(name)
            if status.state.is_open:
                return status.state
            if status.state.has_failed:
                raise GateFailed(f"gate {name} has failed: {'; '.join(status.state.by)}")
            with UntilCompacted():
                # Watch from the read's revision: the state's last change may have been compacted
                # long ago.
                open_state = await self._watch_until_open(key, status.revision)
                if open_state is not None:
                    return open_state

    async def _watch_until_open(self, key: bytes, revision: int) -> GateState | None:
        """Return the state of a gate once it is open; None if it is deleted or fails first."""
        async with self._client.watch(key, start_revision=revision + 1) as watch:
            while True:
                for event in (await next_batch(watch)).events:
                    if event.kind is EventKind.DELETE:
                        return None
                    state = decode(event.kv.value, GateState)
                    if state is not None and (state.is_open or state.has_failed):
                        return state if state.is_open else None

    async def _change_manually(
        self, name: str, by: str, *, is_open: bool, one_batch: bool = False, shown_revision: int = 0
    ) -> None:
        """Open or close a gate for a user, retrying if the gate changes concurrently.

        With `shown_revision`, one batch has only the jobs that were waiting at that revision.
        """
        user = await user_of(self._client)
        reason = f"by hand ({by or user})" if by or user else "by hand"
        for _ in range(TRIES_MAX):
            status = await self._find_or_raise(name)
            openings = status.state.openings + is_open
            now_unix_ms = self._timer.now_unix_ms()
            new_state = GateState(
                is_open, now_unix_ms, (reason,), by_hand=is_open, openings=openings
            )
            guards = status.guards()
            txn_ops = await forgetting(self._client, self._places, name)
            if one_batch:
                new_state = await self._limit_to_one_batch(status, new_state, shown_revision)
                signals = self._places.signals(name)
                # Without this guard, a signal sent after the read would be deleted unseen.
                guards.append(unchanged_since(signals, status.revision))
                txn_ops.append(ops.delete(signals, prefix=True))
            txn_ops += changing(self._places, status.gate, new_state, user)
            if (await self._client.txn(guards, txn_ops)).succeeded:
                return
        raise Contended

    async def _limit_to_one_batch(
        self, status: GateStatus, open_state: GateState, shown_revision: int
    ) -> GateState:
        """Turn a manual opening into that of one batch, which the steward closes as usual.

        Raises:
            Refused: this is not a batch gate, no job waits, or the queue is still being filled.
        """
        gate = status.gate
        state = status.state
        space = self._places.space
        if gate.rearm != "empty":
            raise Refused(
                f"gate {gate.name} does not release batches, because its rearm is "
                f"{gate.rearm!r}; omit --one-batch (one_batch=True) to open it for all jobs"
            )
        has_waiting_jobs = await has_held_back_jobs(
            self._client, space, gate, state, status.revision
        )
        if state.is_open_to_all or not has_waiting_jobs:
            raise Refused(f"gate {gate.name} has no waiting jobs to release; nothing was done")
        filling = await read_filling(self._client, space, gate.queue, status.revision)
        if filling.is_busy:
            raise Refused(f"gate {gate.name} was not opened: {STILL_FILLING}")
        if gate.admit_late:
            return replace(open_state, by_hand=False)
        revision = min(shown_revision or status.revision, status.revision)
        return replace(
            open_state, by_hand=False, batch_revision=revision, is_split=filling.has_calls
        )

    async def _find_or_raise(self, name: str) -> GateStatus:
        status = await self._find(name)
        if status is None:
            raise UnknownGate(f"no gate {name!r}")
        return status

    async def _find(self, name: str) -> GateStatus | None:
        places = self._places
        reply = await self._client.txn(
            success=[
                ops.get(places.spec(check_name("gate", name))),
                ops.get(places.state(name)),
            ]
        )
        spec, state = map(only, reply.replies)
        return self._decode_status(spec, state, reply.revision)

    def _decode_status(
        self, spec: KeyValue | None, state: KeyValue | None, revision: int
    ) -> GateStatus | None:
        if spec is None or state is None:
            return None
        gate = decode(spec.value, Gate)
        gate_state = decode(state.value, GateState)
        return (
            None
            if gate is None or gate_state is None
            else GateStatus(gate, gate_state, spec, state, revision)
        )


def _describe_sender(by: str) -> tuple[str, ...]:
    return (f"by {by}",) if by else ()
