"""Sessions outlast an entry or a read that takes longer than their time to live."""

from collections.abc import Callable
from typing import Any

import pytest

from coord.errors import ErrorCode
from coord.node.peers import Forward, peer_frames
from coord.protocol.codec import client_frames, encode_batch
from coord.protocol.frames import (
    PROTOCOL_VERSION,
    Budget,
    ClientFrame,
    Hello,
    HelloReply,
    ReadFrame,
    WriteFrame,
    WriteRejected,
    WriteReply,
)
from coord.protocol.limits import TICK_MS
from coord.protocol.requests import (
    Compare,
    CompareResult,
    CompareTarget,
    LeaseGrant,
    LeaseKeepAlive,
    LeaseKeepAliveReply,
    LeaseRevoke,
    OpenWriter,
    Put,
    Txn,
    WriteOp,
)
from coord.raft.messages import Append, Entry, EntryKind, Heartbeat, SnapshotMeta
from coord.store.mvcc.keyspace import Keyspace
from coord.wal.interfaces import SnapshotSaved
from tests.coord.node.one_of_three import ROUTE, Follower, Leader, OneOfThree

TTL_MS = 3000
RENEW, RENEWED = LeaseKeepAlive(9), (LeaseKeepAliveReply(9, TTL_MS),)
SCAN = Txn((Compare(b"k", CompareTarget.VERSION, CompareResult.EQUAL, 0),))
SETUP = (WriteFrame(5, 0, 0, (OpenWriter(),)), WriteFrame(5, 1, 1, (LeaseGrant(TTL_MS, 9),)))


def _write(number: int, *ops: WriteOp) -> WriteFrame:
    return WriteFrame(5, 2, number, ops)


def _leader(**settings: Any) -> Leader:
    leader = Leader(**settings)
    for frame in SETUP:
        leader.send(frame)
        leader.settle()
    leader.clients.take(ROUTE)
    return leader


def _during(start: Callable[[], object], meanwhile: Callable[[], None]) -> None:
    """Call `meanwhile` in the middle of the SCAN that `start` causes."""
    calls = [meanwhile]

    def holds(space: Keyspace, compare: Compare) -> bool:
        calls.pop()()
        return True

    with pytest.MonkeyPatch.context() as patches:
        patches.setattr("coord.store.operations.txn.holds", holds)
        start()
    assert not calls


def _scan(leader: Leader, frame: ClientFrame, meanwhile: Callable[[], None]) -> None:
    leader.clients.arrived.append((b"other", client_frames.encode(frame)))
    _during(leader.settle, meanwhile)


def _compute(member: OneOfThree, duration_ms: int, *frames: ClientFrame) -> list[Any]:
    """Let the running scan go on while frames arrive; return what their client gets."""
    member.clients.arrived += [(ROUTE, client_frames.encode(frame)) for frame in frames]
    for _ in range(duration_ms // TICK_MS):
        member.clock.advance(TICK_MS)
        member.node.store.meter.pause()
        if isinstance(member, Leader):
            member.answer_as_peers()
    return member.clients.take(ROUTE)


@pytest.mark.parametrize(
    "frame",
    [
        _write(2, SCAN),
        *(ReadFrame(request=1, serializable=each, ops=(SCAN,)) for each in (False, True)),
    ],
    ids=["entry", "read", "serializable read"],
)
def test_a_lease_is_renewed_during_a_scan_and_ends_on_time(frame: ClientFrame) -> None:
    leader = _leader()

    def meanwhile() -> None:
        for number in range(3, 13):
            (greeting,) = _compute(leader, 1000, Hello(PROTOCOL_VERSION, 0))
            assert isinstance(greeting, HelloReply)
            assert _compute(leader, 40, _write(number, RENEW)) == [
                WriteReply(5, number, 1, RENEWED)
            ]

    _scan(leader, frame, meanwhile)
    leader.pass_ms(TTL_MS - TICK_MS)
    assert leader.node.store.lease_count == 1
    leader.pass_ms(3 * TICK_MS)
    assert leader.node.store.lease_count == 0


def test_a_renewal_is_not_answered_before_it_is_committed() -> None:
    leader = _leader()

    def meanwhile() -> None:
        leader.accepts = False
        assert not _compute(leader, 400, _write(3, RENEW))
        leader.accepts, leader.silent = True, {3}  # so the leader's own disk must count
        assert _compute(leader, 100) == [WriteReply(5, 3, 1, RENEWED)]

    _scan(leader, _write(2, SCAN), meanwhile)


def test_a_lease_whose_end_is_in_the_log_is_not_renewed() -> None:
    leader = _leader()

    def meanwhile() -> None:
        assert not _compute(leader, 400, _write(4, RENEW))

    _scan(leader, _write(2, SCAN, LeaseRevoke(9)), meanwhile)
    leader.settle()
    assert leader.clients.take(ROUTE) == [WriteReply(5, 4, 1, (LeaseKeepAliveReply(9, 0),))]


def test_other_writes_wait_in_order_and_an_excess_does_not_block_renewals(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    leader = _leader(drain_frames_max=2)

    def receive(max_messages: int, max_bytes: int) -> list[tuple[bytes, bytes]]:
        arrived = leader.clients.arrived
        return [arrived.pop(0) for _ in arrived[:max_messages]]

    monkeypatch.setattr(leader.clients, "receive", receive)

    def meanwhile() -> None:
        puts = [_write(number, Put(b"k", b"%d" % number)) for number in range(3, 13)]
        assert not _compute(leader, 400, *puts, _write(13, RENEW))
        *refused, renewed = _compute(leader, 400)
        assert [(type(each), each.code) for each in refused] == 8 * [
            (WriteRejected, ErrorCode.TOO_MANY_REQUESTS)
        ]
        assert renewed.replies == RENEWED

    _scan(leader, _write(2, SCAN), meanwhile)
    leader.settle()
    kv = leader.node.store.current(b"k")
    assert kv is not None
    assert (kv.value, kv.version) == (b"4", 2)


def test_the_end_of_a_snapshot_is_handled_after_the_scan_and_delays_no_renewal() -> None:
    leader = _leader()
    leader.silent = {3}

    def meanwhile() -> None:
        meta = SnapshotMeta(1, 1, leader.node.core.membership)
        leader.storage._answers.append(SnapshotSaved(meta, 0))
        assert _compute(leader, 200, _write(3, RENEW)) == [WriteReply(5, 3, 1, RENEWED)]
        assert "snapshot not saved" not in leader.reports

    _scan(leader, _write(2, SCAN), meanwhile)
    leader.settle()
    assert "snapshot not saved" in leader.reports


def test_a_busy_follower_forwards_a_renewal_and_answers_it_once_committed() -> None:
    follower = Follower()

    def append(index: int, commit: int, *frames: WriteFrame) -> Append:
        payload = encode_batch(0, tuple(map(client_frames.encode, frames)), Budget())
        entries = (Entry(index=index, term=1, kind=EntryKind.NORMAL, payload=payload),)
        previous = index - 1
        return Append(7, 1, 2, 1, previous, min(previous, 1), entries=entries, commit=commit)

    def meanwhile() -> None:
        renewal = _write(3, RENEW)
        assert not _compute(follower, 100, renewal)
        (forward,) = [each for each in follower.peers.sent if isinstance(each, Forward)]
        assert forward.frames == (client_frames.encode(renewal),)
        follower.peers.arrived.append(peer_frames.encode(append(3, 2, renewal)))
        assert not _compute(follower, 100)
        follower.peers.arrived.append(peer_frames.encode(Heartbeat(7, 1, 2, 1, commit=3, round=1)))
        assert _compute(follower, 100) == [WriteReply(5, 3, 2, RENEWED)]

    follower.hear(append(1, 1, *SETUP))
    _during(lambda: follower.hear(append(2, 2, _write(2, SCAN))), meanwhile)
