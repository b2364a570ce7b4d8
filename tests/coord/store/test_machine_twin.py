"""The whole store against its dumb twin: every reply, every event, every read of the past."""

from random import Random
from typing import Any

import msgspec
import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from coord.errors import CoordError
from coord.protocol.requests import (
    ErrorReply,
    LeaseGrantReply,
    Range,
    RangeReply,
    SortOrder,
    SortTarget,
    TxnReply,
)
from coord.store import footprint, order
from coord.store.mvcc import by_number, history, keyspace, leases
from coord.store.operations import ranges, reads
from coord.store.snapshots.snapshot import Snapshot
from simulation.cluster.checks.reference_store import DumbStore
from simulation.cluster.harness.feed import Feed, load
from simulation.cluster.harness.store_ops import Draws


def plain(reply: Any) -> Any:
    """Return a reply without the words of an error."""
    if isinstance(reply, ErrorReply):
        return ErrorReply(reply.code)
    return reply


class Twins:
    """A store and its twin, fed alike; any difference is an assertion."""

    def __init__(self) -> None:
        self.feed = Feed()
        self.twin = DumbStore()

    def write(self, op: Any) -> None:
        reply = self.feed.do(op)
        chosen = reply.lease if isinstance(reply, LeaseGrantReply) else 0
        assert plain(reply) == self.twin.apply(op, chosen), op
        self.check_counters()

    def read(self, op: Any) -> None:
        assert plain(self.feed.store.read(op)) == self.twin.read(op), op

    def read_in_parts(self, op: Any, random: Random) -> int:
        """Read while others write; the reply must be true of the revision it tells."""
        before = plain(self.twin.read(op))
        parts = self.feed.store.read_in_parts(op)
        reply, count = None, 0
        while parts is not None and (reply := next(parts)) is None:
            count += 1
            if random.randrange(2):
                self.write(Draws(random, self.twin).write())
                self.feed.store.tidy(3)
        if isinstance(reply, RangeReply):
            at = op.revision if op.revision > 0 else reply.revision
            if at >= self.twin.compact_revision:
                then = self.twin.read(msgspec.structs.replace(op, revision=at))
                assert reply == msgspec.structs.replace(then, revision=reply.revision), op
        elif isinstance(reply, ErrorReply):
            assert plain(reply) == before
        return count

    def move_time(self, time_ms: int) -> None:
        self.feed.at(time_ms)
        self.twin.move_time(time_ms)
        self.check_counters()

    def check_counters(self) -> None:
        store, twin = self.feed.store, self.twin
        assert store.revision == twin.revision
        assert store.compact_revision == twin.compact_revision
        assert store.time_ms == twin.time_ms
        assert store.key_count == len(twin.keys)
        assert store.lease_count == len(twin.leases)
        assert store.alarms == tuple(sorted(twin.alarms))
        deadlines = [deadline for _, deadline in twin.leases.values()]
        assert store.next_deadline_ms() == min(deadlines, default=None)

    def check_events(self) -> None:
        first = max(self.twin.compact_revision, 2)
        found = self.feed.store.events(first, self.twin.revision)
        wanted = [self.twin.events(each) for each in range(first, self.twin.revision + 1)]
        assert found == wanted
        if self.twin.compact_revision > 1:
            with pytest.raises(CoordError, match="compacted"):
                self.feed.store.events(self.twin.compact_revision - 1, self.twin.revision)

    def restore(self) -> None:
        before = self.feed.store.digest()
        self.feed = self.feed.restored()
        assert self.feed.store.digest() == before
        self.check_counters()


class TwinMachine(RuleBasedStateMachine):
    """Hypothesis picks what happens next, and shrinks what went wrong."""

    def __init__(self) -> None:
        super().__init__()
        self.twins = Twins()
        self.snapshot: Snapshot | None = None
        self.wanted = b""
        self.chunks: list[bytes] = []

    @rule(random=st.randoms(use_true_random=False), count=st.integers(1, 8))
    def writes(self, random: Random, count: int) -> None:
        for _ in range(count):
            self.twins.write(Draws(random, self.twins.twin).write())

    @rule(random=st.randoms(use_true_random=False))
    def reads(self, random: Random) -> None:
        for _ in range(4):
            self.twins.read(Draws(random, self.twins.twin).read())

    @rule(passed_ms=st.integers(-50, 700))
    def time_passes(self, passed_ms: int) -> None:
        self.twins.move_time(self.twins.feed.time_ms + passed_ms)

    @rule(items=st.integers(1, 5))
    def tidy(self, items: int) -> None:
        self.twins.feed.store.tidy(items)

    @rule()
    def fold(self) -> None:
        space = self.twins.feed.store._space
        for ordered in (space.live, space.deleted, space.origin_order):
            ordered.fold()

    @rule()
    def begin_snapshot(self) -> None:
        self.wanted = b"".join(self.twins.feed.store.snapshot(chunk_bytes=64))
        self.snapshot = self.twins.feed.store.snapshot(chunk_bytes=64)
        self.chunks = []

    @rule(count=st.integers(1, 4))
    def take_chunks(self, count: int) -> None:
        for _ in range(count if self.snapshot else 0):
            assert self.snapshot is not None
            chunk = next(self.snapshot, None)
            if chunk is None:
                assert b"".join(self.chunks) == self.wanted
                self.snapshot = None
                return
            self.chunks.append(chunk)

    @rule()
    def restore(self) -> None:
        self.snapshot = None
        self.twins.restore()

    @invariant()
    def events_agree(self) -> None:
        self.twins.check_events()

    @invariant()
    def a_restored_store_is_the_same(self) -> None:
        store = self.twins.feed.store
        whole = b"".join(store.snapshot())
        assert b"".join(load(whole).snapshot()) == whole


TestTwin = TwinMachine.TestCase
TestTwin.settings = settings(
    max_examples=60,
    stateful_step_count=30,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)


@pytest.mark.parametrize("seed", range(4))
def test_long_random_run_matches_the_reference_model(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(order, "FOLD_KEYS", 4)
    monkeypatch.setattr(order, "CHUNK_KEYS", 4)
    monkeypatch.setattr(history, "PATIENCE_STEPS", 1 + seed)
    random = Random(seed)
    twins = Twins()
    for step in range(1500):
        draws = Draws(random, twins.twin)
        twins.write(draws.write())
        twins.read(draws.read())
        if random.randrange(10) == 0:
            twins.move_time(twins.feed.time_ms + random.randrange(400))
        if random.randrange(20) == 0:
            twins.feed.store.tidy(random.randrange(1, 100))
        if step % 50 == 49:
            twins.check_events()
            twins.restore()


@pytest.mark.parametrize("seed", range(6))
def test_large_deletes_and_their_snapshots_match_the_reference_model(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(keyspace, "PORTION_KEYS", 2)
    monkeypatch.setattr(keyspace, "RUN_STEP_KEYS", 0)
    monkeypatch.setattr(footprint, "_PORTION_CHANGES", 2)
    monkeypatch.setattr(history, "_INDEX_CHANGES", seed % 3)
    monkeypatch.setattr(leases, "SORTED_KEYS", 1 + seed)
    random = Random(seed)
    twins = Twins()
    snapshot, wanted = None, b""
    parts: list[bytes] = []
    for step in range(1200):
        monkeypatch.setattr(keyspace, "RUN_KEYS", random.choice([1, 2, 1000]))
        draws = Draws(random, twins.twin)
        twins.write(draws.delete() if random.randrange(5) == 0 else draws.write())
        twins.read(draws.read())
        if random.randrange(20) == 0:
            twins.move_time(twins.feed.time_ms + random.randrange(400))
        if random.randrange(10) == 0:
            twins.feed.store.tidy(random.randrange(1, 30))
        if snapshot is None:
            wanted = b"".join(twins.feed.store.snapshot(chunk_bytes=64))
            snapshot, parts = twins.feed.store.snapshot(chunk_bytes=64), []
        elif (part := next(snapshot, None)) is not None:
            parts.append(part)
        else:
            assert b"".join(parts) == wanted
            snapshot = None
        if step % 20 == 19:
            twins.check_events()
        if step % 200 == 199:
            snapshot = None
            twins.restore()


def test_members_agree_on_their_bytes_however_they_hold_what_was_deleted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(keyspace, "RUN_STEP_KEYS", 0)
    digests = set()
    for run_keys in (1, 1000):
        monkeypatch.setattr(keyspace, "RUN_KEYS", run_keys)
        monkeypatch.setattr(leases, "SORTED_KEYS", run_keys)
        random, twins = Random(5), Twins()
        for _ in range(400):
            twins.write(Draws(random, twins.twin).write())
            twins.move_time(twins.feed.time_ms + random.randrange(50))
        digests.add(twins.feed.store.digest())
    assert len(digests) == 1


@pytest.mark.parametrize("seed", range(6))
def test_long_reads_in_parts_and_orders_by_revision_never_differ_from_the_twin(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(keyspace, "RUN_KEYS", 1 + seed)
    monkeypatch.setattr(keyspace, "RUN_STEP_KEYS", 0)
    monkeypatch.setattr(ranges, "FEW_KEYS", 0)
    monkeypatch.setattr(ranges, "LONG_KEYS", 0)
    monkeypatch.setattr(ranges, "PART_KEYS", 2)
    monkeypatch.setattr(reads, "PART_KEYS", 2)
    monkeypatch.setattr(by_number, "WALK_CHANGES", [0, 3, 100][seed % 3])
    monkeypatch.setattr(by_number, "_ORDERS_MAX", 4 + seed)
    monkeypatch.setattr(by_number, "_IDLE_CHANGES", 5 * seed)
    random = Random(seed)
    twins = Twins()
    parts = 0
    for step in range(750):
        draws = Draws(random, twins.twin)
        twins.write(draws.write())
        if random.randrange(5) == 0:
            twins.feed.store.tidy(random.randrange(1, 10))
        end = random.choice([b"\0", b"c", b"z"])
        bounds = [
            random.choice([0, 0, 0, random.randrange(twins.twin.revision + 1)]) for _ in "1234"
        ]
        sort = random.choice([SortOrder.ASCEND, SortOrder.DESCEND]), random.choice(list(SortTarget))
        for op in (
            draws.read(),
            Range(
                b"a",
                end,
                random.randrange(4),
                0,
                *sort,
                min_mod_revision=bounds[0],
                max_mod_revision=bounds[1],
                min_create_revision=bounds[2],
                max_create_revision=bounds[3],
            ),
            Range(
                random.choice([b"a", b"b", b"bb"]),
                end,
                random.randrange(4),
                sort_order=random.choice(list(SortOrder)),
                value_prefix=random.choice([b"0", b"1", b"12"]),
            ),
        ):
            twins.read(op)
            parts += twins.read_in_parts(op, random)
        if step % 300 == 299:
            twins.restore()
    assert parts > 250


def test_frames_of_many_operations_answer_like_single_ones() -> None:
    random = Random(7)
    twins = Twins()
    for _ in range(100):
        draws = Draws(random, twins.twin)
        ops = tuple(draws.put() if random.randrange(3) else draws.delete() for _ in range(20))
        replies = [plain(reply) for reply in twins.feed.many(*ops)]
        assert replies == [twins.twin.apply(op) for op in ops]
    twins.check_events()


def test_replies_survive_the_wire() -> None:
    random = Random(3)
    twins = Twins()
    for _ in range(200):
        op = Draws(random, twins.twin).txn()
        reply = twins.feed.do(op)
        twins.twin.apply(op)
        kind = TxnReply if isinstance(reply, TxnReply) else ErrorReply
        assert msgspec.msgpack.decode(msgspec.msgpack.encode(reply), type=kind) == reply
