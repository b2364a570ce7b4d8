"""Explains the state of a gate.

An explanation has each part of the condition, with its value, target, time and user.
"""

from collections.abc import Iterator

import msgspec

from coord.recipes.parts.interfaces import KeyStore
from coord.workers.gates.condition_warnings import condition_warnings
from coord.workers.gates.conditions import Evaluation, Signal, leaves, time_text, timeout_ms
from coord.workers.gates.evaluation import read_gate
from coord.workers.gates.gate import Gate, GatePlaces, GateState
from coord.workers.jobs.job import JobId
from coord.workers.jobs.operations.filling import read_filling
from coord.workers.jobs.role_fallback import if_permitted

EXPLAINED_JOBS_MAX = 1_000  # waiting jobs that are read only to show an exact count
STILL_FILLING = "it waits for the remaining jobs of a stage or of enqueue_many"


class GateExplanation(msgspec.Struct, frozen=True):
    """A gate at one moment.

    Attributes:
        gate: its definition.
        state: its last recorded state.
        verdict: whether its condition holds now, and why.
        ready: number of jobs that wait in its queue, ready or parked.
        others: what else keeps its queue closed.
        parked: number of the parked ones among the waiting jobs.
        warnings: why it may never open, or may open by mistake.
    """

    gate: Gate
    state: GateState
    verdict: Evaluation
    ready: int
    others: tuple[str, ...]
    parked: int = 0
    warnings: tuple[str, ...] = ()

    @property
    def signals(self) -> tuple[str, ...]:
        """The signals it still waits for; () if its condition holds."""
        if self.verdict.holds:
            return ()
        parts = zip(leaves(self.gate.condition), self.verdict.leaves(), strict=True)
        names = (
            leaf.name
            for leaf, evaluation in parts
            if isinstance(leaf, Signal) and not evaluation.holds
        )
        return tuple(dict.fromkeys(names))

    def lines(self) -> Iterator[str]:
        """Yield the explanation as text."""
        reasons = f": {'; '.join(self.state.by)}" if self.state.by else ""
        since = time_text(self.state.since_unix_ms)
        yield f"gate {self.gate.name} is {self.state.word} since {since}{reasons}"
        if self.gate.note:
            yield f"note: {self.gate.note}"
        if self.gate.queue:
            action = "lets queue" if self.state.is_open else "holds queue"
            if self.state.is_open and self.state.batch_revision:
                action = "lets one batch of queue"
            effect = "pass" if self.state.is_open else "shut"
            parked = f", {self.parked} parked" if self.parked else ""
            counts = f"{self.ready - self.parked} jobs ready{parked}"
            yield f"it {action} {self.gate.queue} {effect}, {counts}"
        is_releasing = self.gate.rearm == "empty" and self.state.is_open and not self.state.by_hand
        if is_releasing and self.state.is_open_to_all and 0 < self.parked == self.ready:
            yield "only parked jobs keep it open; new jobs pass until those have been claimed"
        for blocker in self.others:
            yield f"queue {self.gate.queue} is also closed by {blocker}"
        yield from (f"warning: {warning}" for warning in self.warnings)
        if self.gate.timeout and not (self.state.is_open or self.state.has_failed):
            deadline_unix_ms = self.state.since_unix_ms + timeout_ms(self.gate.timeout)
            yield f"it fails at {time_text(deadline_unix_ms)}"
        yield self._describe_next_change()
        yield from self.verdict.lines(1)

    def _describe_next_change(self) -> str:
        """Describe the gate's next state change, as the line that introduces its condition."""
        if self.state.has_failed:
            return "`coord gate open` opens it, and `coord gate shut` lets it wait again until"
        if self.state.first:
            return f"it opens when {', '.join(self.state.first)} has succeeded; it has waited until"
        if not self.state.is_open:
            return "it opens when"
        if self.gate.rearm == "never" or self.state.by_hand:
            return "it stays open; its condition is now"
        if self.gate.rearm == "unmet":
            return "it stays open while"
        if self.state.batch_revision:
            return "it closes once that batch is claimed; later jobs wait until"
        return "it closes once no job is waiting; its condition is now"


async def explain(
    client: KeyStore, places: GatePlaces, gate: Gate, state: GateState, now_unix_ms: int
) -> GateExplanation:
    """Return an explanation of a gate from its condition and its queue."""
    reading = await read_gate(
        client, places, gate, now_unix_ms, state, exact_up_to=EXPLAINED_JOBS_MAX
    )
    other_blockers: tuple[str, ...] = ()
    if gate.queue:
        prefix = places.space.queue(gate.queue).shut
        reply = await client.get(prefix, prefix=True)
        own_key = places.shut(gate)
        other_blockers = tuple(
            kv.key.removeprefix(prefix).decode(errors="replace")
            for kv in reply.kvs
            if kv.key != own_key
        )
    warnings = [*reading.lost, *await condition_warnings(client, places.space, gate.condition)]
    for job in map(JobId.parse, state.first):
        if (await client.get(places.space.queue(job.queue).dead + job.item.encode())).kvs:
            warnings.append(f"{job} must succeed first, and is dead; see coord job show {job}")
    if gate.rearm == "empty" and reading.verdict.holds:
        with if_permitted():
            if (await read_filling(client, places.space, gate.queue)).is_busy:
                warnings.append(STILL_FILLING)
    is_settled = state.is_open and (state.by_hand or gate.rearm == "never")
    return GateExplanation(
        gate=gate,
        state=state,
        verdict=reading.verdict,
        ready=reading.ready,
        others=other_blockers,
        parked=reading.parked,
        warnings=() if is_settled else tuple(warnings),
    )
