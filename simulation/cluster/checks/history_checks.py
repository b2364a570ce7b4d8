"""Checks all answers to clients against the replayed log, and their order in real time.

The log gives the true order, so strict serializability needs no search. An answer must match the
log at its position, and the positions must agree with the order of calls and returns. The
linearizability checker also checks the same history without knowing the log.
"""

from collections import Counter
from collections.abc import Sequence
from heapq import heappop, heappush

from coord.errors import CoordError, Refused
from coord.protocol.requests import (
    DeleteRange,
    DeleteReply,
    ErrorReply,
    LeaseTimeToLiveReply,
    Put,
    PutReply,
    Range,
    RangeReply,
    Reply,
    TransferReply,
    Txn,
    TxnReply,
)
from simulation.cluster.checks.history import Call, History
from simulation.cluster.checks.linearizability import FOREVER, Operation, SearchResult, check
from simulation.cluster.checks.register import (
    Answer,
    DeleteCall,
    Found,
    GetCall,
    PutCall,
    Register,
    SwapCall,
    Written,
)
from simulation.cluster.checks.register import Call as RegisterCall
from simulation.cluster.checks.replay import Effect, Replay
from simulation.cluster.violation import Violation
from simulation.cluster.workload import REGISTERS


def check_history(history: History, replay: Replay) -> None:
    """Check all answers.

    Raises:
        Violation: an answer is wrong.
    """
    for call in history.calls:
        if call.is_write:
            check_write(call, replay)
        elif call.reply is not None:
            check_read(call, replay)
    check_real_time(history.calls, replay)


# --- single answers -----------------------------------------------------------------------------


def effects_of(call: Call, replay: Replay) -> list[Effect]:
    """Return every execution of a write, under any of its numbers."""
    return [*replay.effects.get(number, ()) for number in call.numbers]


def check_write(call: Call, replay: Replay) -> None:
    """Check that a write was executed at most once, and as the client was told."""
    effects = effects_of(call, replay)
    if len(effects) > 1:
        raise Violation(f"once: {call} was carried out {len(effects)} times: {effects}")
    done = [effect for effect in effects if not isinstance(effect.reply, ErrorReply)]
    if call.certainly_not_done and done:
        raise Violation(f"not done, said the client; yet it was: {call}, {effects}")
    if not call.answered:
        return
    if not effects:
        raise Violation(f"durability: {call} was answered, and is not in the log")
    client_outcome: Reply | CoordError | None = call.reply or call.error
    logged_reply = effects[0].reply
    if isinstance(client_outcome, Refused):
        if not isinstance(logged_reply, ErrorReply) or logged_reply.code != client_outcome.code:
            raise Violation(f"{call} was refused; the log says {logged_reply}")
    elif client_outcome != logged_reply:
        raise Violation(f"{call} was answered with {client_outcome}; the log says {logged_reply}")


def check_read(call: Call, replay: Replay) -> None:
    """Check that a read shows the store exactly at the revision it names."""
    reply = call.reply
    op = call.op
    if isinstance(reply, TransferReply | LeaseTimeToLiveReply):
        return
    assert isinstance(op, Range)
    assert isinstance(reply, RangeReply)
    if reply.revision > replay.store.revision:
        raise Violation(f"{call} shows a revision that never was: {reply.revision}")
    expected = replay.read_at(op, op.revision or reply.revision)
    shown = (reply.kvs, reply.count, reply.more)
    if shown != (expected.kvs, expected.count, expected.more):
        raise Violation(f"{call} shows {reply}; the log says {expected}")


# --- real time ----------------------------------------------------------------------------------


def check_real_time(calls: Sequence[Call], replay: Replay) -> None:
    """Check that operations that returned before a call come before it in the log.

    Each operation has a position: (revision, whether it created it). The position of a call must
    not be before the highest one that had returned when the call started.
    """
    returned: list[tuple[int, int, int]] = []
    revision_floor = index_floor = 0
    for call in sorted(calls, key=lambda call: call.called):
        while returned and returned[0][0] < call.called:
            _, revision, index = heappop(returned)
            revision_floor = max(revision_floor, revision)
            index_floor = max(index_floor, index)
        if not call.answered or call.serializable or call.returned is None:
            continue
        revision, index = _place(call, replay)
        if revision and revision < revision_floor:
            raise Violation(f"real time: {call} is at {revision}; {revision_floor} was known")
        if index and index <= index_floor:
            raise Violation(f"real time: {call} is at index {index}; {index_floor} was known")
        heappush(returned, (call.returned, revision, index))


def _place(call: Call, replay: Replay) -> tuple[int, int]:
    """Return an answered call's position: (revision read or created, index in the log or 0)."""
    if call.is_write:
        effect = effects_of(call, replay)[0]
        return effect.revision_after, effect.index
    return getattr(call.reply, "revision", 0), 0


# --- the same once more, without knowing the log --------------------------------------------------


def check_registers(history: History) -> Counter[SearchResult]:
    """Search for a linearization of each register separately.

    Returns:
        The number of registers by verdict; an illegal one raises an error.
    """
    search_results: Counter[SearchResult] = Counter()
    by_key: dict[bytes, list[Operation[RegisterCall, Answer]]] = {}
    for call in history.calls:
        keyed_operation = _operation(call)
        if keyed_operation is not None:
            by_key.setdefault(keyed_operation[0], []).append(keyed_operation[1])
    for key, operations in sorted(by_key.items()):
        search_result = check(Register(), operations, steps_max=100_000)
        search_results[search_result] += 1
        if search_result is SearchResult.ILLEGAL:
            raise Violation(f"linearizability: no order explains {key!r}: {operations}")
    return search_results


def _operation(call: Call) -> tuple[bytes, Operation[RegisterCall, Answer]] | None:
    if call.certainly_not_done or call.serializable or isinstance(call.error, Refused):
        return None
    asked = _register_call(call)
    if asked is None or not asked[0].startswith(REGISTERS):
        return None
    key, register_call = asked
    if call.reply is None:
        if not call.is_write:
            return None  # a read without an answer has no constraints
        return key, Operation(call.called, FOREVER, register_call, None)
    assert call.returned is not None
    return key, Operation(call.called, call.returned, register_call, _answer(call.reply))


def _register_call(call: Call) -> tuple[bytes, RegisterCall] | None:
    op = call.op
    if isinstance(op, Put):
        return op.key, PutCall(op.value)
    if isinstance(op, DeleteRange):
        return op.key, DeleteCall()
    if isinstance(op, Range):
        return None if op.range_end or op.revision else (op.key, GetCall())
    if isinstance(op, Txn) and len(op.compare) == 1 and isinstance(op.success[0], Put):
        expected = op.compare[0].value
        swapped = expected if isinstance(expected, bytes) else None
        return op.success[0].key, SwapCall(swapped, op.success[0].value)
    return None


def _answer(reply: Reply) -> Answer:
    if isinstance(reply, PutReply):
        return Written(reply.revision, True)
    if isinstance(reply, DeleteReply):
        return Written(reply.revision, reply.deleted > 0)
    if isinstance(reply, TxnReply):
        return Written(reply.revision, reply.succeeded)
    assert isinstance(reply, RangeReply)
    if not reply.kvs:
        return Found(reply.revision, None, 0)
    return Found(reply.revision, reply.kvs[0].value, reply.kvs[0].mod_revision)
