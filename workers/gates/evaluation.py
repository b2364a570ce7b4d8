"""Evaluates a gate's condition with one read, at one revision.

With `Arrived`, a gate waits for another such job if the awaited one is cancelled or expires. The
gate fails if the job is deleted, or has `result_ttl=0` and the gate does not rearm, because it
cannot tell whether the job has succeeded.

Jobs in a closed queue use no slots or tokens of limits. Jobs with a limit or an order key stay
parked, so the queue's own gate counts parked jobs as `claimable`.

With `Arrived` and `rearm="empty"`, a batch consists of the jobs that are waiting when the awaited
job succeeds or, if there are none, the first jobs to arrive. Later jobs wait for the next such job.
"""

from collections.abc import Callable, Sequence
from contextlib import aclosing

import msgspec
from attrs import frozen
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.requests import Compare
from coord.recipes.parts.interfaces import KeyStore, UntilCompacted, only
from coord.workers.gates.condition_reads import (
    observe,
    waited_state,
    waiting_since_unix_ms,
)
from coord.workers.gates.condition_watches import triggers
from coord.workers.gates.conditions import (
    Arrived,
    Evaluation,
    Leaf,
    LeafState,
    QueueSize,
    Signal,
    Time,
    Waited,
    condition_text,
    decode_given,
    evaluate,
    holds_if,
    leaves,
    map_leaves,
    next_time,
    signal_names_of,
    signal_state,
    store_leaves,
    time_state,
)
from coord.workers.gates.counts import read_totals
from coord.workers.gates.gate import Gate, GateEvent, GatePlaces, GateState, decode
from coord.workers.gates.released import iter_held_back_jobs
from coord.workers.gates.windows import (
    Counted,
    Mark,
    StoredMark,
    count,
    counted_keys,
    counted_leaves,
    read_mark,
)
from coord.workers.jobs.job import Job
from coord.workers.jobs.lifecycle.transitions import EMPTY_TXN, PendingTxn
from coord.workers.jobs.operations.filling import CallKeys


@frozen
class GateReading:
    """A gate's condition at one revision.

    Attributes:
        verdict: whether the condition holds, and why.
        ready: number of jobs that wait in the gate's queue, ready or parked; 0 if it has none.
        revision: the revision.
        parked: number of the parked ones among them.
        wake_unix_ms: when the clock alone may change the result; None for never.
        guards: conditions for the transaction that opens the gate.
        arrived: the awaited jobs that have arrived.
        lost: why the condition can never hold any more; () if it can.
        counted: operations that restart the job counts, for the transaction that opens the gate.
    """

    verdict: Evaluation
    ready: int
    revision: int
    parked: int = 0
    wake_unix_ms: int | None = None
    guards: tuple[Compare, ...] = ()
    arrived: tuple[str, ...] = ()
    lost: tuple[str, ...] = ()
    counted: PendingTxn = EMPTY_TXN


async def read_gate(
    client: KeyStore,
    places: GatePlaces,
    gate: Gate,
    now_unix_ms: int,
    gate_state: GateState | None = None,
    *,
    exact_up_to: int = 0,
    absent: set[Arrived] | None = None,
) -> GateReading:
    """Evaluate a gate's condition at one revision.

    If `gate_state` is given, a batch gate counts only the jobs that it holds back. To tell them
    apart, the waiting jobs are read, but only if the condition holds when all are counted or if at
    most `exact_up_to` jobs wait. Only the steward passes `absent`; see `observe`.
    """
    gate = _count_parked_as_claimable(gate)
    while True:
        with UntilCompacted():
            return await _read_gate(
                client=client,
                places=places,
                gate=gate,
                now_unix_ms=now_unix_ms,
                gate_state=gate_state,
                exact_up_to=exact_up_to,
                absent=absent,
            )


def _count_parked_as_claimable(gate: Gate) -> Gate:
    """Return a copy of a gate whose "claimable" count includes its own parked jobs.

    The gate itself keeps those jobs parked, so it could never open if it ignored them.
    """

    def include_parked(leaf: Leaf) -> Leaf:
        if isinstance(leaf, QueueSize) and (leaf.queue, leaf.place) == (gate.queue, "claimable"):
            return QueueSize(leaf.queue, leaf.at_least)
        return leaf

    return msgspec.structs.replace(gate, condition=map_leaves(gate.condition, include_parked))


async def _read_gate(
    client: KeyStore,
    places: GatePlaces,
    gate: Gate,
    now_unix_ms: int,
    gate_state: GateState | None,
    exact_up_to: int,
    absent: set[Arrived] | None,
) -> GateReading:
    """Make one attempt at `read_gate`, which fails if its revision is compacted."""
    queue_leaves = [QueueSize(gate.queue, 1, "claimable"), QueueSize(gate.queue, 1, "parked")]
    leaves_to_read = [*store_leaves(gate.condition), *(queue_leaves if gate.queue else ())]
    signal_names = signal_names_of(gate.condition)
    reads = [ops.get(places.signals(gate.name) + name.encode()) for name in signal_names]
    stored_mark = await read_window(client, places, gate, gate_state, is_steward=absent is not None)
    mark_revision = stored_mark.mark.revision if stored_mark else 0
    observation, replies = await observe(
        client,
        places.space,
        leaves_to_read,
        now_unix_ms,
        reads,
        absent=absent,
        arrived_after=mark_revision,
    )
    states = dict(observation.states)
    guards = observation.guards
    # A gate that rearms counts only the jobs that ended after its mark, which each opening
    # advances; see `windows`.
    advance_mark_txn = EMPTY_TXN
    if stored_mark is not None and gate_state is not None:
        counts, advance_mark_txn = await count_for_gate(
            client=client,
            places=places,
            gate=gate,
            state=gate_state,
            stored_mark=stored_mark,
            revision=observation.revision,
        )
        states = states | dict(counts.states)
        guards = (*guards, *counts.guards)
    if gate_state is not None and gate_state.is_prepared:
        states |= dict.fromkeys(gate.awaited, LeafState(1, 1, by="and has succeeded"))
    for name, kv in zip(signal_names, map(only, replies), strict=True):
        states[Signal(name)] = signal_state(None if kv is None else decode_given(kv.value))

    def get_leaf_state(leaf: Leaf) -> LeafState:
        if isinstance(leaf, Time):
            return time_state(leaf, now_unix_ms)
        return states.get(leaf, LeafState(0, 1, by="cannot be used here"))

    claimable, parked = (get_leaf_state(leaf).value for leaf in queue_leaves)
    waiting_count = claimable + parked
    wake_times = [observation.wake_unix_ms, next_time(gate.condition, now_unix_ms)]
    evaluation = evaluate(gate.condition, get_leaf_state)
    # The counts so far include jobs that a batch gate has already released. If the difference may
    # matter, read the waiting jobs and evaluate again without those.
    batch = _NextBatch(gate)
    needs_exact_count = evaluation.holds or 0 < waiting_count <= exact_up_to
    if (
        needs_exact_count
        and batch.leaves
        and gate_state is not None
        and not gate_state.is_open_to_all
    ):
        held_pages = iter_held_back_jobs(
            client, places.space, gate, gate_state, observation.revision
        )
        async with aclosing(held_pages) as pages:
            async for jobs, excluded_count in pages:
                batch.add(jobs, excluded_count)
                if evaluate(gate.condition, batch.states(now_unix_ms, get_leaf_state)).holds:
                    break
        if batch.others:
            evaluation = evaluate(gate.condition, batch.states(now_unix_ms, get_leaf_state))
            wake_times += batch.wakes_unix_ms(now_unix_ms)
    wake_unix_ms = min((unix_ms for unix_ms in wake_times if unix_ms is not None), default=None)
    is_lost = not holds_if(gate.condition, lambda leaf: leaf not in observation.impossible)
    lost_reasons = (
        f"it waits until {condition_text(lost_leaf)}, but {states[lost_leaf].by}"
        for lost_leaf in observation.impossible
    )
    return GateReading(
        verdict=evaluation,
        ready=waiting_count,
        revision=observation.revision,
        parked=parked,
        wake_unix_ms=wake_unix_ms,
        guards=guards,
        arrived=observation.arrived,
        lost=tuple(sorted(lost_reasons)) if is_lost else (),
        counted=advance_mark_txn,
    )


class _NextBatch:
    """Evaluates a batch gate's leaves on its own queue, counting only held-back jobs."""

    def __init__(self, gate: Gate) -> None:
        all_leaves = leaves(gate.condition) if gate.rearm == "empty" else ()
        self.leaves = [
            leaf
            for leaf in all_leaves
            if isinstance(leaf, Waited) or (isinstance(leaf, QueueSize) and leaf.place == "ready")
            if leaf.queue == gate.queue
        ]
        self.others = 0
        """How many waiting jobs were found not to count."""
        self._count = 0
        self._since_unix_ms: int | None = None

    def add(self, jobs: Sequence[Job], others: int) -> None:
        """Count a page of held-back jobs, and the number of `others` that were excluded."""
        self._count += len(jobs)
        self.others += others
        previous_oldest = [] if self._since_unix_ms is None else [self._since_unix_ms]
        self._since_unix_ms = min(
            (*previous_oldest, *map(waiting_since_unix_ms, jobs)), default=None
        )

    def states(
        self, now_unix_ms: int, usual: Callable[[Leaf], LeafState]
    ) -> Callable[[Leaf], LeafState]:
        """Return a leaf evaluator that uses the jobs added so far, or `usual` for other leaves."""
        detail = f"excluding {self.others} already released or blocked by a dead job"

        def get_leaf_state(leaf: Leaf) -> LeafState:
            if isinstance(leaf, Waited) and leaf in self.leaves:
                return waited_state(leaf, self._since_unix_ms, now_unix_ms)
            if isinstance(leaf, QueueSize) and leaf in self.leaves:
                return LeafState(self._count, leaf.at_least, by=detail)
            return usual(leaf)

        return get_leaf_state

    def wakes_unix_ms(self, now_unix_ms: int) -> list[int]:
        """Return when the clock alone makes one of the leaves hold."""
        if (since_unix_ms := self._since_unix_ms) is None:
            return []
        times = (since_unix_ms + leaf.for_ms for leaf in self.leaves if isinstance(leaf, Waited))
        return [time for time in times if time > now_unix_ms]


def watched(places: GatePlaces, gate: Gate) -> dict[bytes, bool]:
    """Return the keys whose changes may change the state of a gate, and whether each is a prefix.

    The signals of the gate are not included, nor what `batch_wakeups` follows.
    """
    queue_leaves = [QueueSize(gate.queue, 1)] if gate.rearm == "empty" else []
    prefixes = [CallKeys(places.space, gate.queue).calls] if queue_leaves else []
    if gate.rearm != "never":
        prefixes += (counted_keys(places.space, leaf) for leaf in counted_leaves(gate.condition))
    return dict.fromkeys(prefixes, True) | {
        prefix: True
        for leaf in (*store_leaves(_count_parked_as_claimable(gate).condition), *queue_leaves)
        for trigger in triggers(places.space, leaf, ceasing=gate.rearm == "unmet")
        for prefix in trigger.prefixes
    }


def needs_mark(gate: Gate) -> bool:
    """Tell whether a gate counts jobs since its last opening."""
    return gate.rearm != "never" and bool(counted_leaves(gate.condition) or gate.awaited)


async def _read_last_opening_unix_ms(client: KeyStore, places: GatePlaces, name: str) -> int:
    """Return when a gate last opened, or else the time of the oldest event that it still has.

    That is 0 if it has no history.
    """
    reply = await client.get(places.history(name), prefix=True)
    events = [event for kv in reply.kvs if (event := decode(kv.value, GateEvent))]
    openings = [event for event in events if event.what == "opened"] or events[:1]
    return openings[-1].unix_ms if openings else 0


async def read_window(
    client: KeyStore, places: GatePlaces, gate: Gate, state: GateState | None, *, is_steward: bool
) -> StoredMark | None:
    """Read the mark from which a gate counts finished jobs; None if it needs no mark.

    A mark that missed an opening is advanced to the present. Only the steward stores that change.
    """
    if state is None or not needs_mark(gate):
        return None
    count_leaves = counted_leaves(gate.condition)

    async def get_window_start() -> tuple[int, int]:
        # An open "unmet" gate without a mark must still count the jobs that opened it, or it would
        # close.
        if not state.openings or (state.is_open and gate.rearm == "unmet"):
            return 0, state.openings
        opened_unix_ms = await _read_last_opening_unix_ms(client, places, gate.name)
        return opened_unix_ms or state.since_unix_ms, state.openings

    key = places.mark(gate.name)
    space = places.space
    while True:
        stored_mark = await read_mark(
            client, space, key, count_leaves, get_window_start, is_steward=is_steward
        )
        if stored_mark.mark.number >= state.openings:
            return stored_mark
        # The mark missed an opening: a manual one, one for the rest of a split call, or one by a
        # steward of an older release.
        revision = (await client.txn()).revision
        totals = await read_totals(client, space, stored_mark.mark.done, revision)
        mark = Mark(revision, totals, state.openings, replace(stored_mark.mark, before=None))
        if not is_steward:
            return StoredMark(key, mark, stored_mark.revision)
        await client.txn([stored_mark.unchanged], [stored_mark.build_replace_op(mark)])


async def count_for_gate(
    client: KeyStore,
    places: GatePlaces,
    gate: Gate,
    state: GateState,
    stored_mark: StoredMark,
    revision: int,
) -> tuple[Counted, PendingTxn]:
    """Evaluate a gate's counting leaves, and build the transaction that advances its mark."""
    # While an "unmet" gate is open, it keeps counting the jobs that opened it.
    is_holding = state.is_open and gate.rearm == "unmet"
    mark = stored_mark.mark.before if is_holding and stored_mark.mark.before else stored_mark.mark
    counts = await count(client, places.space, counted_leaves(gate.condition), mark, revision)
    new_mark = Mark(
        revision, dict(counts.totals), state.openings + 1, replace(stored_mark.mark, before=None)
    )
    return counts, PendingTxn((stored_mark.unchanged,), (stored_mark.build_replace_op(new_mark),))
