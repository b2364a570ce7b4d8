"""Evaluates a gate's condition with one read, at one revision, and explains its state.

An explanation has each part of the condition, with its value, target, time and user.
"""

from collections.abc import Iterator, Sequence

import msgspec
from attrs import frozen

from coord.client import ops
from coord.protocol.requests import RangeReply, Reply, TxnOp
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.gates.conditions import (
    Evaluation,
    JobThere,
    Leaf,
    LeafState,
    QueueSize,
    Signal,
    Time,
    decode_given,
    evaluate,
    leaves,
    signal_state,
    time_state,
    time_text,
)
from coord.workers.gates.gate import Gate, GatePlaces, GateState
from coord.workers.jobs.finding import held_keys, held_reads
from coord.workers.jobs.job import JobId
from coord.workers.jobs.keys import Places

# --- evaluating -----------------------------------------------------------------------------------


@frozen
class GateReading:
    """A gate's condition at one revision.

    Attributes:
        verdict: whether it holds.
        ready: number of ready jobs in the gate's queue; 0 if it has none.
        revision: the revision.
    """

    verdict: Evaluation
    ready: int
    revision: int


async def read_gate(
    client: KeyStore, places: GatePlaces, gate: Gate, now_unix_ms: int
) -> GateReading:
    """Evaluate a gate's condition, in one round trip."""
    found = dict.fromkeys(leaves(gate.condition))
    reads = {leaf: _reads(places, gate, leaf) for leaf in found}
    queue = places.space.queue(gate.queue)
    own = [ops.get(queue.ready, prefix=True, count_only=True)] if gate.queue else []
    reply = await client.txn(success=[*own, *(op for leaf in reads for op in reads[leaf])])
    replies = iter(reply.replies)
    ready = sum(_count(next(replies)) for _ in own)
    answers = {leaf: [next(replies) for _ in reads[leaf]] for leaf in found}
    states = {leaf: _state(leaf, answers[leaf], now_unix_ms) for leaf in found}
    for leaf in found:
        if isinstance(leaf, JobThere) and not leaf.ended and not states[leaf].value:
            job = JobId.parse(leaf.job)
            at, item = places.space.queue(job.queue), job.item.encode()
            held = await held_keys(client, at, [item], answers[leaf][3:], reply.revision)
            states[leaf] = LeafState(len(held), 1)
    return GateReading(evaluate(gate.condition, states.__getitem__), ready, reply.revision)


def watched(places: GatePlaces, gate: Gate) -> dict[bytes, bool]:
    """Return the keys whose changes may change the state of a gate, and whether each is a prefix.

    The signals of the gate are not included.
    """
    space, found = places.space, dict[bytes, bool]()
    for leaf in leaves(gate.condition):
        match leaf:
            case QueueSize(queue, _, place):
                found[queue_place(space, queue, place)] = True
            case JobThere(job, ended):
                job_id = JobId.parse(job)
                found.update(dict.fromkeys(_job_keys(space, job_id), False))
                if gate.rearm == "unmet" and not ended:
                    # A job whose ending is not stored leaves no trace but the end of its claim.
                    found[space.queue(job_id.queue).held] = True
            case _:
                pass
    if gate.rearm == "empty":
        found[space.queue(gate.queue).ready] = True
    return found


def queue_place(places: Places, queue: str, place: str) -> bytes:
    """Return the prefix of one place in a queue."""
    return places.queue(queue).prefix + place.encode() + b"/"


def _reads(places: GatePlaces, gate: Gate, leaf: Leaf) -> list[TxnOp]:
    space = places.space
    match leaf:
        case QueueSize(queue, _, place):
            return [ops.get(queue_place(space, queue, place), prefix=True, count_only=True)]
        case JobThere(job, ended):
            job_id = JobId.parse(job)
            keys = _job_keys(space, job_id)
            if ended:
                return [ops.get(key, count_only=True) for key in keys[3:]]
            held = held_reads(space.queue(job_id.queue), job_id.item.encode())
            return [*(ops.get(key, count_only=True) for key in keys[:3]), *held]
        case Signal(name):
            return [ops.get(places.signals(gate.name) + name.encode())]
        case _:
            return []


def _job_keys(places: Places, job: JobId) -> list[bytes]:
    """Return the three keys where a job may wait, and the two where its ending may be."""
    at, item = places.queue(job.queue), job.item.encode()
    return [place + item for place in (at.ready, at.later, at.parked, at.done, at.dead)]


def _state(leaf: Leaf, own: Sequence[Reply], now_unix_ms: int) -> LeafState:
    """Return the state of a leaf from the replies, without regard to running jobs."""
    match leaf:
        case QueueSize(at_least=at_least):
            return LeafState(_count(own[0]), at_least)
        case JobThere(ended=ended):
            counted = own if ended else own[:3]
            return LeafState(int(any(_count(answer) for answer in counted)), 1)
        case Signal():
            kv = only(own[0])
            return signal_state(None if kv is None else decode_given(kv.value))
        case Time():
            return time_state(leaf, now_unix_ms)
        case _:
            return LeafState(0, 1, by="has no meaning here")


def _count(answer: Reply) -> int:
    assert isinstance(answer, RangeReply), answer
    return answer.count


# --- explaining -----------------------------------------------------------------------------------


class GateExplanation(msgspec.Struct, frozen=True):
    """A gate at one moment.

    Attributes:
        gate: its definition.
        state: its last recorded state.
        verdict: whether its condition holds now, and why.
        ready: number of jobs in its queue that could be claimed if it were open.
        others: what else keeps its queue closed.
    """

    gate: Gate
    state: GateState
    verdict: Evaluation
    ready: int
    others: tuple[str, ...]

    @property
    def signals(self) -> tuple[str, ...]:
        """The signals it still waits for; () if its condition holds."""
        if self.verdict.holds:
            return ()
        parts = zip(leaves(self.gate.condition), self.verdict.leaves(), strict=True)
        found = (leaf.name for leaf, at in parts if isinstance(leaf, Signal) and not at.holds)
        return tuple(dict.fromkeys(found))

    def lines(self) -> Iterator[str]:
        """Yield the explanation as text."""
        why = f": {'; '.join(self.state.by)}" if self.state.by else ""
        since = time_text(self.state.since_unix_ms)
        yield f"gate {self.gate.name} is {self.state.word} since {since}{why}"
        if self.gate.note:
            yield f"note: {self.gate.note}"
        if self.gate.queue:
            holds = "lets queue" if self.state.is_open else "holds queue"
            end = "pass" if self.state.is_open else "shut"
            yield f"it {holds} {self.gate.queue} {end}, {self.ready} jobs ready"
        for other in self.others:
            yield f"queue {self.gate.queue} is also held shut by {other}"
        yield self._next_change()
        yield from self.verdict.lines(1)

    def _next_change(self) -> str:
        """Return what the condition, which follows, means for the present state."""
        if not self.state.is_open:
            return "it opens when"
        if self.gate.rearm == "never" or self.state.by_hand:
            return "it stays open; its condition is now"
        if self.gate.rearm == "unmet":
            return "it stays open while"
        return "it shuts once no job is ready; its condition is now"


async def explain(
    client: KeyStore, places: GatePlaces, gate: Gate, state: GateState, now_unix_ms: int
) -> GateExplanation:
    """Return an explanation of a gate from its condition and its queue."""
    reading = await read_gate(client, places, gate, now_unix_ms)
    others: tuple[str, ...] = ()
    if gate.queue:
        prefix = places.space.queue(gate.queue).shut
        reply = await client.get(prefix, prefix=True)
        own = places.shut(gate)
        others = tuple(
            kv.key.removeprefix(prefix).decode(errors="replace")
            for kv in reply.kvs
            if kv.key != own
        )
    return GateExplanation(gate, state, reading.verdict, reading.ready, others)
