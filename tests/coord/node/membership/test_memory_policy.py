"""A cluster refuses growth before its memory runs out, and a backlog can still drain."""

import random
from pathlib import Path
from typing import Any

import attrs
import pytest

from coord import ops
from coord.config import NodeConfig
from coord.errors import ErrorCode
from coord.node.memory_plan import AlarmLevel, MemoryPlan
from coord.node.peers import Degradation, Introduce
from coord.node.serve import settings_from
from coord.node.state.maintenance import internal_frame
from coord.protocol.codec import client_frames, encode_batch
from coord.protocol.frames import (
    Budget,
    ReadFrame,
    ReadReply,
    WriteFrame,
    WriteRejected,
    WriteReply,
)
from coord.protocol.levels import FEATURE_LEVEL
from coord.protocol.limits import MIB
from coord.protocol.requests import (
    Claim,
    DeleteRange,
    ErrorReply,
    LeaseGrant,
    LeaseKeepAlive,
    OpenWriter,
    Put,
    Range,
    RangeReply,
    Txn,
    WriteOp,
)
from coord.raft.messages import Append, Entry, EntryKind, SnapshotMeta
from tests.coord.node.one_of_three import ROUTE, Leader, OneOfThree

PLAN = MemoryPlan(
    limit_bytes=200 * MIB,
    full_bytes=MIB,
    exhausted_bytes=2 * MIB,
    history_bytes=MIB // 4,
    budget=Budget(expiry_keys=2),
)
VALUE, SESSION, KEPT = bytes(100_000), 1, 2
HOLDS = (ops.exists("held/1"),)


class Cluster(Leader):
    """Has a session, a long lease, and a claimed job."""

    def __init__(self, memory: MemoryPlan = PLAN, **settings: Any) -> None:
        super().__init__(memory=memory, **settings)
        self.memory, self._number = self.node.parts.memory, -1
        for op in (OpenWriter(), LeaseGrant(60_000, SESSION), LeaseGrant(10**9, KEPT)):
            assert self.writes(op)
        assert self.writes(Txn((), (Put(b"ready/1", bytes(900)), Put(b"ready/2", bytes(900)))))
        assert self.writes(Claim(b"ready/", b"held/", SESSION))

    def writes(self, op: WriteOp, use_reserve: bool = False) -> bool:
        self._number += 1
        self.send(WriteFrame(5, self._number, self._number, (op,), use_reserve))
        answers: list[Any] = []
        for _ in range(60):  # it waits while the member tries to make room
            self.pass_ms(40)
            frames = self.clients.take(ROUTE)
            if answers := [each for each in frames if type(each) in (WriteReply, WriteRejected)]:
                break
        (answer,) = answers
        (reply,) = answer.replies if type(answer) is WriteReply else (ErrorReply(answer.code),)
        assert type(reply) is not ErrorReply or reply.code == ErrorCode.NO_SPACE
        return type(reply) is not ErrorReply

    def fill(self, use_reserve: bool = False) -> int:
        return sum(self.writes(Put(b"big/", VALUE, sequence=True), use_reserve) for _ in range(24))

    def hear_memory(self, limit_bytes: int, alarm: AlarmLevel) -> None:
        """Let member 3 report its memory, and then fall silent."""
        self.silent.add(3)
        self.hear(
            Introduce(
                7,
                1,
                3,
                1,
                "n3",
                "",
                level=FEATURE_LEVEL,
                memory_limit_bytes=limit_bytes,
                memory_alarm=alarm,
            )
        )
        self.pass_ms(200)


def test_values_that_stay_in_memory_raise_the_alarm() -> None:
    cluster = Cluster()
    # These values are too small to be stored separately, and claimed keys are never packed.
    batch = Txn((), (Put(b"small/ready/", bytes(10_000), sequence=True),) * 10)
    claim = Claim(b"small/ready/", b"small/held/", SESSION, limit=10)
    for use_reserve, alarm in ((False, AlarmLevel.FULL), (True, AlarmLevel.EXHAUSTED)):
        accepted_count = 0
        while accepted_count < 14 and cluster.writes(batch, use_reserve):
            assert cluster.writes(claim, use_reserve)
            accepted_count += 1
        assert 7 <= accepted_count <= 11  # about a megabyte for each level
        assert cluster.node.parts.host_stats.describe(0).memory_alarm == alarm
    assert cluster.writes(DeleteRange(b"small/", b"small0"))
    cluster.pass_ms(300)
    assert cluster.writes(batch)
    assert cluster.node.parts.host_stats.describe(0).memory_alarm == 0


def test_large_values_cause_no_alarm() -> None:
    cluster = Cluster()
    assert cluster.fill() == 24
    assert cluster.node.parts.host_stats.describe(0).memory_alarm == 0


def test_new_values_go_to_the_disk_without_an_alarm() -> None:
    cluster = Cluster(attrs.evolve(PLAN, full_bytes=4 * MIB, exhausted_bytes=6 * MIB))
    put = Put(b"doc/", random.Random(1).randbytes(8_000), sequence=True)
    assert all(cluster.writes(Txn((), (put,) * 20)) for _ in range(100))


@pytest.mark.parametrize(
    ("op", "when_full", "without_reserve", "for_workers_then"),
    [
        (Put(b"new"), False, False, False),
        (Put(b"cached", lease=KEPT), False, False, False),
        (Put(b"large", VALUE, SESSION), False, False, False),
        (Txn((), (DeleteRange(b"missing"), Put(b"new"))), False, False, False),
        (Txn((), (DeleteRange(b"ready/2"),), (Put(b"new"),)), False, False, False),
        (Txn(HOLDS, (Put(b"record", VALUE),)), True, False, False),
        (Txn((), (DeleteRange(b"ready/2"), Put(b"cancelled", bytes(2000)))), True, False, False),
        (LeaseGrant(5000), True, False, True),
        (Put(b"worker", b"alive", SESSION), True, False, True),
        (Put(b"ready/2", b"smaller"), True, False, True),
        (Claim(b"ready/", b"held/", SESSION), True, False, True),
        (Txn(HOLDS, (DeleteRange(b"held/1"), Put(b"done/1", bytes(1100), KEPT))), True, True, True),
        (LeaseKeepAlive(SESSION), True, True, True),
    ],
)
def test_alarm_level_and_reserve_determine_which_writes_are_allowed(
    op: WriteOp, when_full: bool, without_reserve: bool, for_workers_then: bool
) -> None:
    def passes(alarm: AlarmLevel, use_reserve: bool) -> bool:
        cluster = Cluster()
        cluster.hear_memory(0, alarm)
        return cluster.writes(op, use_reserve)

    assert passes(AlarmLevel.FULL, False) is when_full
    assert passes(AlarmLevel.EXHAUSTED, False) is without_reserve
    assert passes(AlarmLevel.EXHAUSTED, True) is for_workers_then


def test_the_limit_of_a_silent_member_counts_but_its_alarm_ends() -> None:
    cluster = Cluster()
    cluster.hear_memory(150 * MIB, AlarmLevel.FULL)
    cluster.pass_ms(6000)
    assert cluster.writes(Put(b"new"))
    assert cluster.memory.budget == MemoryPlan.of(150 * MIB).budget


def test_processes_that_run_out_raise_the_alarm_unless_they_are_a_minority() -> None:
    cluster = Cluster()
    assert cluster.writes(Put(b"half", 5 * VALUE))
    for member, passes in ((2, True), (3, False)):
        cluster.troubles[member] = Degradation.LOW_MEMORY
        cluster.pass_ms(1200)
        assert cluster.writes(Put(b"%d" % member)) is passes


def test_an_idle_leader_ends_more_leases_than_fit_into_one_entry() -> None:
    cluster = Cluster()
    cluster.send(WriteFrame(5, 1, 50, (LeaseGrant(500),) * 9))
    cluster.pass_ms(100)
    assert cluster.node.store.lease_count == 11
    cluster.pass_ms(800)
    assert cluster.node.store.lease_count == 2


def test_nobody_reads_the_empty_store_of_a_member_that_makes_room_for_a_snapshot() -> None:
    cluster = Cluster()
    applier, chunks = cluster.node.parts.applier, list(cluster.node.store.snapshot())
    applier.vacate()
    cluster.send(ReadFrame(1, True, (Range(b"ready/2"),)))
    assert cluster.clients.take(ROUTE) == []
    applier.start_loading(
        SnapshotMeta(applier.index, applier.term, applier.membership), iter(chunks)
    )
    cluster.pass_ms(40)
    ((reply,),) = [each.replies for each in cluster.clients.take(ROUTE) if type(each) is ReadReply]
    assert isinstance(reply, RangeReply)
    assert reply.count == 1


def test_a_follower_takes_no_more_entries_while_too_many_wait_to_be_applied() -> None:
    follower = OneOfThree(memory=MemoryPlan.of(96 * MIB), apply_slice_entries=1)
    payload = encode_batch(
        0, (client_frames.encode(internal_frame(Put(b"k", bytes(MIB)))),), Budget()
    )
    entries = [
        Entry(index=at, term=1, kind=EntryKind.NORMAL, payload=payload) for at in range(1, 11)
    ]
    follower.hear(Append(7, 1, 2, 1, prev_index=0, prev_term=0, entries=(*entries[:9],), commit=9))
    last_indexes = []
    for _ in range(4):
        follower.clock.advance(100)
        follower.node.turn()
        follower.hear(
            Append(7, 1, 2, 1, prev_index=9, prev_term=1, entries=(entries[9],), commit=9)
        )
        last_indexes.append(follower.node.core.last_index)
    assert (last_indexes[0], last_indexes[-1]) == (9, 10)


def test_requests_have_a_budget_even_without_a_memory_limit(tmp_path: Path) -> None:
    config = NodeConfig(
        name="n1",
        data_dir=tmp_path,
        listen_peer="tcp://127.0.0.1:7411",
        listen_client="tcp://127.0.0.1:7412",
        initial_cluster={"n1": "tcp://127.0.0.1:7411"},
    )
    cluster = Cluster(settings_from(config).within(0).memory)
    assert cluster.memory.budget == Budget()
