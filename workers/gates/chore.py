"""The steward's chore for gates: runs one keeper per gate, and a new one if it is redefined.

A keeper (`GateUpdater`) watches the keys that its condition depends on. One transaction reads all
of them; the watches only tell when to read again. Each change is conditional on the definition of
the gate, its last state, and the tenure of the steward.

With `rearm="unmet"`, a gate closes only when the steward has seen the condition become false. Jobs
can therefore start for a few more milliseconds, or until a lost steward is replaced.
"""

import asyncio

import msgspec
from attrs import define, field, frozen

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.process.event_log import EventLog
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import Compare, Put, TxnOp
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import KeyStore, next_batch
from coord.recipes.parts.timer import Timer
from coord.recipes.parts.waits import until_set
from coord.workers.gates.batch_wakeups import BatchWakeups, Listener
from coord.workers.gates.condition_reads import is_job_of
from coord.workers.gates.conditions import Arrived, duration_text, timeout_ms
from coord.workers.gates.counts import fold_for_ever, has_succeeded
from coord.workers.gates.evaluation import GateReading, read_gate, watched
from coord.workers.gates.gate import Gate, GateEvent, GatePlaces, GateState, decode, encode
from coord.workers.gates.released import (
    build_no_arrival_guards,
    has_held_back_jobs,
    has_members,
    pass_released,
)
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.events import EventType, LifecycleEvent, emit
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.jobs.operations.filling import MARK_MS, RENEW_MS, CallKeys, read_filling
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.states import State
from coord.workers.steward.chore import Tenure

HISTORY_MAX = 100  # events stored per gate
HISTORY_SLACK = 20  # additional events before old ones are deleted
# Throttles recounts while a batch runs, because counting the next batch scans the current one.
RECOUNT_JOBS_PER_S = 2_000
_SPLIT_CALL_REASON = "the remaining jobs of an enqueue_many call that waited for a quota"
# The key of the `BatchWakeups` task among the keepers' tasks, which are keyed by gate name.
_BATCH_WAKEUPS_TASK = "/"

log = EventLog("gates")


class GateChore:
    """Opens and closes the gates of a space."""

    name = "gates"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer

    async def run(self, tenure: Tenure) -> None:
        """Open and close gates until cancelled."""
        places = GatePlaces(tenure.places)
        async with Mirror(tenure.client, places.now) as gates:
            keepers = _GateUpdaters(tenure, self._timer, gates, places)
            try:
                for kv in list(gates.keys.values()):
                    keepers.take(kv)
                await first_of(self._follow(gates, keepers), fold_for_ever(tenure))
            finally:
                await keepers.close()

    async def _follow(self, gates: Mirror, keepers: _GateUpdaters) -> None:
        """Forward changes of gate keys to the keepers, until cancelled or a keeper fails."""
        change = asyncio.ensure_future(gates.change())
        try:
            while True:
                await asyncio.wait((change, *keepers.tasks), return_when=asyncio.FIRST_COMPLETED)
                keepers.raise_if_failed()
                if change.done():
                    for event in change.result():
                        gone = event.kind is EventKind.DELETE
                        await keepers.on_change(event.kv, gone=gone)
                    change = asyncio.ensure_future(gates.change())
        finally:
            change.cancel()
            await asyncio.gather(change, return_exceptions=True)


class _GateUpdaters:
    """The running keepers, by gate."""

    def __init__(self, tenure: Tenure, timer: Timer, gates: Mirror, places: GatePlaces) -> None:
        self._tenure = tenure
        self._timer = timer
        self._gates = gates
        self._places = places
        self._wakeups: dict[str, asyncio.Event] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._batch_wakeups = BatchWakeups(tenure)

    @property
    def tasks(self) -> tuple[asyncio.Task[None], ...]:
        """The tasks of the keepers."""
        return tuple(self._tasks.values())

    async def on_change(self, kv: KeyValue, *, gone: bool) -> None:
        """Restart or stop a keeper if its definition changed; for other keys, wake the keeper."""
        name, _, part = self._split_key(kv.key)
        if part == "spec":
            await self._stop_keeper(name)
            if not gone:
                self.take(kv)
        elif name in self._wakeups:
            self._wakeups[name].set()

    def take(self, kv: KeyValue) -> None:
        """Start the keeper of a gate, if `kv` defines one."""
        name, _, part = self._split_key(kv.key)
        if part != "spec":
            return
        gate = decode(kv.value, Gate)
        if gate is None or gate.name != name:
            log.error("invalid gate in the store", gate=name)
            return
        wakeup = self._wakeups[name] = asyncio.Event()
        keeper = GateUpdater(
            tenure=self._tenure,
            timer=self._timer,
            gates=self._gates,
            gate=gate,
            set_revision=kv.mod_revision,
            news=wakeup,
        )
        self._tasks[name] = asyncio.create_task(self._run_keeper(keeper), name=f"gate {name}")
        if gate.rearm == "empty" and _BATCH_WAKEUPS_TASK not in self._tasks:
            wakeup_loop = self._batch_wakeups.run(self._gates.revision)
            self._tasks[_BATCH_WAKEUPS_TASK] = asyncio.create_task(
                wakeup_loop, name="news for batch gates"
            )

    async def _run_keeper(self, keeper: GateUpdater) -> None:
        if keeper.gate.rearm != "empty":
            return await keeper.run()
        with self._batch_wakeups.listening(keeper.gate.queue, keeper.listener):
            return await keeper.run()

    def raise_if_failed(self) -> None:
        """Raise the exception of a keeper that has ended."""
        for task in self._tasks.values():
            if task.done():
                task.result()

    async def close(self) -> None:
        """Stop all keepers."""
        for name in list(self._tasks):
            await self._stop_keeper(name)

    async def _stop_keeper(self, name: str) -> None:
        self._wakeups.pop(name, None)
        task = self._tasks.pop(name, None)
        if task is not None:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    def _split_key(self, key: bytes) -> tuple[str, str, str]:
        """Split a gate's key into the gate name, a slash, and the rest of the key."""
        return key.removeprefix(self._places.now).decode(errors="replace").partition("/")


@define
class _Turn:
    """The next renewal of the key that blocks new `enqueue_many` calls; 0 if not held."""

    renew_unix_ms: int = 0


@frozen
class GateUpdater:
    """Keeps one gate up to date as it is defined; a redefined gate gets a new keeper.

    A *batch gate* has `rearm="empty"`: each opening releases the jobs that are waiting. An
    *awaited* job is one that an `Arrived` condition names, and a batch gate is *prepared* once
    those jobs have succeeded. An `enqueue_many` call is *split* if the gate opens while the call
    waits for a quota. Its remaining jobs are then released without waiting for the condition.

    Attributes:
        tenure: the current tenure of the steward.
        timer: the clock for conditions with times.
        gates: a mirror of all gates.
        gate: the definition of this gate.
        set_revision: the revision of this definition.
        news: set by the owner when the gate must be read again.
        absent: the `Arrived` conditions for which the queue is known to have no job.
        first: the key suffixes of the awaited jobs, which run before the gate opens.
        turn: whether this keeper is blocking new `enqueue_many` calls to the queue.
        listener: the state shared with `BatchWakeups`.
    """

    tenure: Tenure
    timer: Timer
    gates: Mirror
    gate: Gate
    set_revision: int
    news: asyncio.Event
    absent: set[Arrived] = field(factory=set)
    first: set[bytes] = field(factory=set)
    turn: _Turn = field(factory=_Turn)
    listener: Listener = field(init=False)

    @listener.default
    def _create_listener(self) -> Listener:
        return Listener(self.news)

    @property
    def _places(self) -> GatePlaces:
        return GatePlaces(self.tenure.places)

    async def run(self) -> None:
        """Keep the gate up to date until cancelled.

        Raises:
            Refused: COMPACTED; start again.
        """
        revision = self.gates.revision
        keys = watched(self._places, self.gate)
        watchers = [self._follow(key, is_prefix, revision) for key, is_prefix in keys.items()]
        if awaited := self.gate.awaited:
            watchers.append(self._follow_awaited(awaited, revision))
        if awaited or self.gate.rearm == "empty":
            watchers.append(pass_released(self.tenure, self.gate.queue))
        await first_of(self._maintain(), *watchers)

    async def _follow_awaited(self, awaited: list[Arrived], revision: int) -> None:
        """Wake the keeper when an awaited job arrives, or changes state after its release."""
        prefix = self.tenure.places.queue(self.gate.queue).prefix
        async with self.tenure.client.watch(
            prefix, prefix=True, start_revision=revision + 1
        ) as watch:
            while True:
                for event in (await next_batch(watch)).events:
                    arrived_leaves = {
                        leaf
                        for leaf in awaited
                        if leaf in self.absent and is_job_of(leaf, event.kv)
                    }
                    self.absent.difference_update(arrived_leaves)
                    if arrived_leaves or event.kv.key.rpartition(b"/")[2] in self.first:
                        self.news.set()

    async def _follow(self, key: bytes, is_prefix: bool, revision: int) -> None:
        """Wake the keeper on every change to a key or prefix after `revision`."""
        watching = self.tenure.client.watch(key, prefix=is_prefix, start_revision=revision + 1)
        async with watching as watch:
            while True:
                await next_batch(watch)
                self.news.set()

    async def _maintain(self) -> None:
        """Evaluate and update the gate on every wakeup or timer, until cancelled."""
        recount_unix_ms = 0
        while True:
            # Clear the event before reading. Clearing it afterwards would lose the wakeup for a
            # change that happens during the read.
            self.news.clear()
            self.listener.has_jobs = True
            kv = self.gates.keys.get(self._places.state(self.gate.name))
            state = None if kv is None else decode(kv.value, GateState)
            wake_unix_ms = None
            if kv is not None and state is not None and not self._is_settled(state):
                now_unix_ms = self.timer.now_unix_ms()
                if now_unix_ms < recount_unix_ms and await self._has_batch_members(state):
                    wake_unix_ms = recount_unix_ms
                else:
                    reading = await self._update(kv, state, now_unix_ms)
                    self.listener.has_jobs = reading.ready > 0
                    wake_times = (
                        reading.wake_unix_ms,
                        self._compute_deadline_unix_ms(state),
                        self.turn.renew_unix_ms,
                    )
                    wake_unix_ms = min(
                        (unix_ms for unix_ms in wake_times if unix_ms and unix_ms > now_unix_ms),
                        default=None,
                    )
                    pause_s = reading.ready // RECOUNT_JOBS_PER_S
                    recount_unix_ms = now_unix_ms + 1000 * pause_s if pause_s else 0
            await until_set(self.news, self.timer, wake_unix_ms)

    def _is_settled(self, state: GateState) -> bool:
        """Tell whether only a user can still change the state of the gate."""
        return state.has_failed or (state.is_open and (state.by_hand or self.gate.rearm == "never"))

    def _compute_deadline_unix_ms(self, state: GateState) -> int:
        """Return the time at which a closed gate times out, or 0 if it has no timeout."""
        return state.since_unix_ms + timeout_ms(self.gate.timeout) if self.gate.timeout else 0

    async def _update(self, state_kv: KeyValue, state: GateState, now_unix_ms: int) -> GateReading:
        """Evaluate the condition, open, close or fail the gate, and return the reading."""
        reading = await read_gate(
            self.tenure.client, self._places, self.gate, now_unix_ms, state, absent=self.absent
        )
        if self.gate.rearm == "empty":
            await self._update_batch(state_kv, state, reading, now_unix_ms)
            return reading
        if state.first or (reading.arrived and reading.verdict.holds):
            new_state = await self._decide_arrival(state, reading, now_unix_ms)
        else:
            new_state = await self._decide_next_state(state, reading, now_unix_ms)
        if new_state is None and 0 < self._compute_deadline_unix_ms(state) <= now_unix_ms:
            unmet_text = (
                f"{state.first[0]} has succeeded" if state.first else reading.verdict.missing_text()
            )
            timeout_text = duration_text(timeout_ms(self.gate.timeout))
            reasons = (f"it timed out after {timeout_text}, waiting until {unmet_text}",)
            new_state = GateState(
                False, now_unix_ms, reasons, openings=state.openings, has_failed=True
            )
        if new_state is not None:
            await self._try_commit_state(state_kv, new_state, reading)
        return reading

    async def _update_batch(
        self, state_kv: KeyValue, state: GateState, reading: GateReading, now_unix_ms: int
    ) -> None:
        """Open or close a batch gate, so that the jobs of a stage or of a call stay together."""
        if state.first or (reading.arrived and reading.verdict.holds and not state.is_prepared):
            await self._prepare_batch(state_kv, state, reading, now_unix_ms)
            return
        tenure = self.tenure
        filling = await read_filling(
            tenure.client, tenure.places, self.gate.queue, reading.revision
        )
        wants_to_open = state.is_split or (reading.verdict.holds and not state.is_open_to_all)
        await self._hold_back_calls(now_unix_ms, is_waiting=wants_to_open and filling.has_calls)
        # Change nothing while a stage or a call is still adding jobs that belong together.
        if filling.is_busy or (filling.has_calls and state.is_open_to_all):
            return
        new_state = await self._decide_next_state(state, reading, now_unix_ms)
        if new_state is not None:
            is_split = filling.has_calls and (new_state.is_open or state.is_split)
            new_state = msgspec.structs.replace(
                new_state, is_split=is_split and not new_state.is_open_to_all
            )
            await self._try_commit_state(
                state_kv, new_state, reading, uses_signals=not state.is_split
            )
        elif state.is_split and not filling.has_calls:
            unsplit_state = encode(msgspec.structs.replace(state, is_split=False))
            await tenure.client.txn(
                self._build_guards(state_kv), [ops.put(state_kv.key, unsplit_state)]
            )

    async def _prepare_batch(
        self, state_kv: KeyValue, state: GateState, reading: GateReading, now_unix_ms: int
    ) -> None:
        """Let the awaited jobs of the next batch pass alone, once the last batch has ended."""
        if state.is_open:
            new_state = await self._decide_closing(state, reading, now_unix_ms)
        else:
            new_state = await self._decide_arrival(state, reading, now_unix_ms)
        if new_state is not None:
            await self._try_commit_state(state_kv, new_state, reading)

    async def _hold_back_calls(self, now_unix_ms: int, *, is_waiting: bool) -> None:
        """Block new `enqueue_many` calls if `is_waiting`; otherwise lift the block.

        The gate waits for running calls to finish. Without the block, overlapping calls could keep
        it closed forever. The key has a lease, so the block expires if the steward dies.
        """
        client = self.tenure.client
        key = CallKeys(self.tenure.places, self.gate.queue).turn
        if is_waiting and now_unix_ms >= self.turn.renew_unix_ms:
            lease = await client.grant(ttl=MARK_MS / 1000)
            await client.txn([self.tenure.guard()], [ops.put(key, lease=lease.lease)])
            self.turn.renew_unix_ms = now_unix_ms + RENEW_MS
        elif self.turn.renew_unix_ms and not is_waiting:
            await client.txn([self.tenure.guard()], [ops.delete(key)])
            self.turn.renew_unix_ms = 0

    async def _decide_arrival(
        self, state: GateState, reading: GateReading, now_unix_ms: int
    ) -> GateState | None:
        """Return the next state of a gate with `Arrived` conditions, or None for no change.

        The awaited jobs are released alone. Once they have succeeded, the gate opens, or a batch
        gate becomes prepared. The gate fails if a released job disappears with an unknown outcome.
        """
        client = self.tenure.client
        job_space = self.tenure.job_space
        awaited_ids = state.first or reading.arrived
        self.first.update(JobId.parse(job).item.encode() for job in awaited_ids)
        awaited_jobs = [await find(job_space, JobId.parse(job)) for job in awaited_ids]
        job_states = {job.state for job in awaited_jobs if job is not None}
        missing_ids = [
            job_id for job_id, job in zip(awaited_ids, awaited_jobs, strict=True) if job is None
        ]
        for job_id in list(missing_ids) if state.first else ():
            if await has_succeeded(client, self.tenure.places, JobId.parse(job_id)):
                missing_ids.remove(job_id)
                job_states.add(State.DONE)
        if missing_ids:
            reason = f"{missing_ids[0]} was deleted or stored no result, so its outcome is unknown"
            failed_state = GateState(
                False, now_unix_ms, (reason,), openings=state.openings, has_failed=True
            )
            return failed_state if state.first else None
        # The gate goes back to waiting for another job to arrive.
        if job_states & {State.CANCELLED, State.EXPIRED}:
            return msgspec.structs.replace(state, first=(), by=()) if state.first else None
        if not state.first:
            return msgspec.structs.replace(state, first=awaited_ids, by=reading.verdict.evidence())
        if job_states == {State.DONE}:
            self.first.clear()
            if self.gate.rearm == "empty":
                return msgspec.structs.replace(state, first=(), is_prepared=True)
            return GateState(True, now_unix_ms, state.by, openings=state.openings + 1)
        return None

    async def _decide_next_state(
        self, state: GateState, reading: GateReading, now_unix_ms: int
    ) -> GateState | None:
        """Return the gate's next state if it should open or close, and otherwise None."""
        is_batch_gate = self.gate.rearm == "empty"
        # The next batch does not wait for the last one, of which a job may be parked for days.
        may_open = (reading.verdict.holds or state.is_split) and not state.is_open_to_all
        if may_open and (not is_batch_gate or await self._has_jobs_to_release(state, reading)):
            reasons = (_SPLIT_CALL_REASON,) if state.is_split else reading.verdict.evidence()
            openings = state.openings + 1
            revision = reading.revision if is_batch_gate and not self.gate.admit_late else 0
            return GateState(True, now_unix_ms, reasons, openings=openings, batch_revision=revision)
        return await self._decide_closing(state, reading, now_unix_ms)

    async def _decide_closing(
        self, state: GateState, reading: GateReading, now_unix_ms: int
    ) -> GateState | None:
        """Return the closed state if the gate is open and should close, and otherwise None."""
        if not state.is_open or await self._should_stay_open(state, reading):
            return None
        # The reason is shown until the gate opens again, so it must stay true when jobs arrive.
        is_batch_gate = self.gate.rearm == "empty"
        reasons = (
            "it has released its last batch"
            if is_batch_gate
            else "its condition is no longer true",
        )
        return msgspec.structs.replace(state, is_open=False, since_unix_ms=now_unix_ms, by=reasons)

    async def _should_stay_open(self, state: GateState, reading: GateReading) -> bool:
        if self.gate.rearm != "empty":
            return reading.verdict.holds
        if state.batch_revision:
            return await self._has_batch_members(state)
        return await self._has_jobs_to_release(state, reading)

    async def _has_batch_members(self, state: GateState) -> bool:
        if not (state.is_open and state.batch_revision):
            return False
        return await has_members(self.tenure.client, self.tenure.places, self.gate, state)

    async def _has_jobs_to_release(self, state: GateState, reading: GateReading) -> bool:
        """Tell whether a batch gate has jobs to release."""
        if not reading.ready or (state.is_open_to_all and reading.ready > reading.parked):
            return reading.ready > 0
        return await has_held_back_jobs(
            self.tenure.client, self.tenure.places, self.gate, state, reading.revision
        )

    def _build_guards(self, state_kv: KeyValue) -> list[Compare]:
        """Build the conditions that the tenure, definition and gate state are unchanged.

        They stop a former steward, or a keeper whose mirror lags, from overwriting a redefinition
        or a manual opening or closing.
        """
        same_definition = ops.modified(self._places.spec(self.gate.name), "==", self.set_revision)
        return [
            self.tenure.guard(),
            same_definition,
            ops.modified(state_kv.key, "==", state_kv.mod_revision),
        ]

    async def _try_commit_state(
        self,
        state_kv: KeyValue,
        new_state: GateState,
        reading: GateReading,
        *,
        uses_signals: bool = True,
    ) -> None:
        """Store a new gate state, unless a concurrent change has invalidated the decision.

        With `uses_signals`, an opening consumes the counted jobs, and a batch consumes the signals.
        """
        places = self._places
        gate = self.gate
        txn_ops = changing(places, gate, new_state)
        guards = self._build_guards(state_kv)
        if new_state.has_failed:
            event = LifecycleEvent(
                EventType.GATE_FAILED,
                gate.name,
                unix_ms=new_state.since_unix_ms,
                cause=new_state.by[0],
            )
            txn_ops.append(emit(places.space, event))
        elif new_state.first:
            guards += reading.guards
        elif new_state.is_open:
            # A job may have entered a drained queue, or died, since the condition was read.
            guards += reading.guards
            if uses_signals:
                guards = [*guards, *reading.counted.compare]
                txn_ops = [*txn_ops, *reading.counted.ops]
            if new_state.batch_revision and uses_signals:
                signals = places.signals(gate.name)
                # Without this guard, a signal sent after the read would be deleted unseen.
                guards.append(unchanged_since(signals, reading.revision))
                txn_ops.append(ops.delete(signals, prefix=True))
        elif gate.rearm == "empty" and not new_state.batch_revision and _was_open(state_kv):
            # A job enqueued after the read found the gate open, and must not be locked out.
            guards += build_no_arrival_guards(places.space, gate.queue, reading.revision)
            txn_ops.append(ops.delete(places.signals(gate.name), prefix=True))
        txn_ops += await forgetting(self.tenure.client, places, gate.name)
        # A failed guard needs no handling: either a watch reports the conflicting change and the
        # keeper reads again, or the tenure is over.
        await self.tenure.client.txn(guards, txn_ops)


def _was_open(kv: KeyValue) -> bool:
    state = decode(kv.value, GateState)
    return state is not None and state.is_open


# --- operations that the keepers share with GateStore ---------------------------------------------


def changing(places: GatePlaces, gate: Gate, after: GateState, user: str = "") -> list[TxnOp]:
    """Return the operations that change the state of a gate and its queue, and record the event."""
    if after.is_prepared:
        event_name = "prepared"
    elif after.is_open:
        event_name = "opened"
    elif after.first:
        event_name = "released first"
    else:
        event_name = after.word
    txn_ops: list[TxnOp] = [
        ops.put(places.state(gate.name), encode(after)),
        noting(places, gate.name, GateEvent(after.since_unix_ms, event_name, after.by, user)),
    ]
    # Writing the queue's closed marker makes its watchers reread which jobs are released. The end
    # of a batch does not change that, so it needs no write.
    if gate.queue and (after.is_open or gate.awaited or not after.batch_revision):
        closed_key = places.shut(gate)
        txn_ops.append(
            ops.delete(closed_key) if after.is_open_to_all else ops.put(closed_key, gate.note)
        )
    # With the closed marker deleted, only this key tells `enqueue_many` that there is a gate.
    if gate.admit_late and after.is_open:
        txn_ops.append(ops.put(CallKeys(places.space, gate.queue).gate(gate.name)))
    return txn_ops


def noting(places: GatePlaces, name: str, note: GateEvent) -> Put:
    """Return the operation that adds an event to a gate's history."""
    return ops.put(places.history(name), encode(note), sequence=True)


async def forgetting(client: KeyStore, places: GatePlaces, name: str) -> list[TxnOp]:
    """Return the operations that delete old events from a gate's history, if it is too long."""
    prefix = places.history(name)
    count = (await client.get(prefix, prefix=True, count_only=True)).count
    if count < HISTORY_MAX + HISTORY_SLACK:
        return []
    oldest_events = await client.get(prefix, prefix=True, limit=count - HISTORY_MAX)
    return [ops.delete(kv.key) for kv in oldest_events.kvs[:HISTORY_MAX]]
