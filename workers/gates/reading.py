"""Evaluates a gate's condition with one read, at one revision."""

from collections.abc import Sequence

from attrs import frozen

from coord.client import ops
from coord.protocol.requests import RangeReply, TxnOp
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.gates.conditions import (
    JobThere,
    Leaf,
    LeafState,
    QueueSize,
    Signal,
    Time,
    Verdict,
    evaluate,
    leaves,
    signal_state,
    time_state,
)
from coord.workers.gates.gate import Gate, GatePlaces
from coord.workers.gates.given import decode_given
from coord.workers.model.job import JobId
from coord.workers.model.places import Places
from coord.workers.store.finding import held_keys, held_reads


@frozen
class GateReading:
    """A gate's condition at one revision.

    Attributes:
        verdict: whether it holds.
        ready: number of ready jobs in the gate's queue; 0 if it has none.
        revision: the revision.
    """

    verdict: Verdict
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
            case JobThere(job):
                found.update(dict.fromkeys(_job_keys(space, JobId.parse(job)), False))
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


def _state(leaf: Leaf, own: Sequence[object], now_unix_ms: int) -> LeafState:
    """Return the state of a leaf from the replies, without regard to running jobs."""
    match leaf:
        case QueueSize(at_least=at_least):
            return LeafState(_count(own[0]), at_least)
        case JobThere(ended=ended):
            counted = own if ended else own[:3]
            return LeafState(int(any(_count(answer) for answer in counted)), 1)
        case Signal():
            kv = only(_reply(own[0]))
            return signal_state(None if kv is None else decode_given(kv.value))
        case Time():
            return time_state(leaf, now_unix_ms)
        case _:
            return LeafState(0, 1, by="has no meaning here")


def _count(answer: object) -> int:
    return _reply(answer).count


def _reply(answer: object) -> RangeReply:
    assert isinstance(answer, RangeReply), answer
    return answer
