"""What a member with a full disk refuses, and how it gets out."""

from coord.errors import ErrorCode
from coord.node.state.maintenance import Maintenance
from coord.protocol.frames import WriteFrame, WriteRejected, WriteReply
from coord.protocol.limits import DISK_RESERVE_BYTES, MIB
from coord.protocol.requests import (
    Claim,
    DeleteRange,
    ErrorReply,
    LeaseGrant,
    Put,
    PutReply,
    WriteOp,
)
from simulation.cluster.harness.lone_node import WRITER, LoneNode

_REFUSAL = ErrorReply(ErrorCode.NO_SPACE, "no disk space on n1; deletes still work")
_LARGE = Put(b"doc", bytes(500_000))


def _leave(lone: LoneNode, free_bytes: int) -> LoneNode:
    lone.storage.free = free_bytes
    lone.pass_ms(2_200)
    return lone


def _passes(lone: LoneNode, op: WriteOp, *, use_reserve: bool) -> bool:
    number, lone.next_seq = lone.next_seq, lone.next_seq + 1
    (answer,) = lone.ask(WriteFrame(WRITER, number, number, (op,), use_reserve))
    return type(answer) is WriteReply and _REFUSAL not in answer.replies


def test_refused_writes_take_no_space_and_hold_up_no_others() -> None:
    lone = LoneNode()
    lone.write(_LARGE)
    last_index = _leave(lone, 50 * MIB).node.core.last_index
    assert all(lone.write(_LARGE) == (_REFUSAL,) for _ in range(40))
    assert lone.node.core.last_index == last_index
    assert type(_leave(lone, 500 * MIB).write(_LARGE)[0]) is PutReply


def test_refused_write_batched_with_a_delete_logs_only_its_refusal() -> None:
    lone = _leave(LoneNode(), 50 * MIB)
    log_bytes = lone.storage.log_bytes
    refused, deleted = lone.write(_LARGE, DeleteRange(b"old"))
    assert refused == _REFUSAL
    assert type(deleted) is not ErrorReply
    assert lone.storage.log_bytes - log_bytes < 200


def test_a_write_from_before_the_alarm_gets_its_first_answer_again() -> None:
    lone = LoneNode()
    frame = WriteFrame(WRITER, 1, 1, (_LARGE,))
    first = lone.ask(frame)
    assert _leave(lone, 50 * MIB).ask(frame) == first


def test_a_rejected_write_that_comes_again_is_refused_for_all_its_attempts() -> None:
    lone, frame = _leave(LoneNode(), 50 * MIB), WriteFrame(WRITER, 1, 1, (_LARGE,))
    assert list(map(type, lone.ask(frame))) == [WriteRejected]
    settled = [WriteReply(WRITER, 1, 1, (_REFUSAL,))]
    assert lone.ask(frame) == settled
    assert _leave(lone, 500 * MIB).ask(frame) == settled


def test_deleted_values_are_compacted_before_a_snapshot_would_write_them_again() -> None:
    lone = LoneNode()
    lone.write(*[Put(b"doc%d" % number, bytes(500_000)) for number in range(10)])
    maintenance, store = Maintenance(lone.node.parts.settings), lone.node.store
    _leave(lone, 60 * MIB).write(DeleteRange(b"doc", b"dod"))
    assert maintenance.expects_compaction(store, 0.0)
    lone.pass_ms(100)
    assert not maintenance.expects_compaction(store, 100.0)


def test_workers_use_half_of_the_reserve_and_then_only_finish_jobs() -> None:
    lone = LoneNode()
    lone.write(LeaseGrant(60_000, 7), Put(b"ready/1", bytes(900)))
    _leave(lone, DISK_RESERVE_BYTES - MIB)
    assert not _passes(lone, Put(b"result"), use_reserve=False)
    assert _passes(lone, Put(b"result"), use_reserve=True)
    _leave(lone, DISK_RESERVE_BYTES // 2 - MIB)
    assert not _passes(lone, _LARGE, use_reserve=True)
    assert _passes(lone, Claim(b"ready/", b"held/", 7), use_reserve=True)
    assert _passes(lone, Put(b"held/1", bytes(950), ignore_lease=True), use_reserve=True)
    assert _passes(lone, DeleteRange(b"held/1"), use_reserve=False)
