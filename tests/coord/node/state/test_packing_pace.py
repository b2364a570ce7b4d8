"""When a node packs keys, and in which format it saves them."""

from collections.abc import Iterator

import attrs
import pytest

from coord.node.peers import LEAN_LEVEL, PACKED_LEVEL, PARTS_LEVEL
from coord.node.settings import NodeSettings
from coord.node.state.packing_pace import PackingPace
from coord.node.state.snapshotter import Snapshotter
from coord.protocol.frames import WriteFrame
from coord.protocol.ids import LogIndex
from coord.protocol.requests import Compact, DeleteRange, LeaseGrant, Put, WriteOp
from coord.raft.messages import Membership, SnapshotMeta
from coord.store.dedup import INTERNAL_WRITER
from coord.store.mvcc.packer import PackingSettings
from coord.store.snapshots.blocks import LEAN_MAGIC, MAGIC, PACKED_MAGIC, PARTS_MAGIC
from simulation.cluster.harness.feed import Feed, load
from simulation.cluster.harness.lone_node import InstantStorage
from tests.coord.node.one_of_three import Leader, OneOfThree

_PUTS = tuple(Put(b"k%04d" % number, b"v") for number in range(2_000))
_MEMBERS = Membership((1, 2, 3))


@pytest.mark.parametrize(
    ("most", "packed"),
    [(1_800, [256, 256, 256]), (1_600, [512, 512, 512]), (100, [1_024, 1_998, 1_998])],
)
def test_keys_are_packed_only_after_they_have_been_idle_and_a_few_per_tick(
    most: int, packed: list[int]
) -> None:
    feed, pace = Feed(), PackingPace(PackingSettings(unpacked_keys=most, idle_ms=30_000))
    feed.many(*_PUTS, Compact(len(_PUTS)))

    def tick(now_ms: float) -> int:
        pace.tick(feed.store, now_ms)
        while pace.steps:
            pace.go_on(feed.store, 0)
        return feed.store.packed_count

    assert [tick(ms) for ms in (0, 29_999, 30_000, 30_020, 30_040)] == [0, 0, *packed]


@pytest.mark.parametrize(("prefix", "packed"), [(b"new", 1_000), (b"k", 0)])
def test_a_bulk_load_is_packed_without_waiting_but_rewrites_are_not(prefix, packed) -> None:
    feed, pace = Feed(), PackingPace(PackingSettings(unpacked_keys=100, idle_ms=30_000))
    feed.many(*_PUTS[:1_000])
    pace.tick(feed.store, 0)
    feed.many(*[Put(prefix + b"%04d" % number) for number in range(200)], Compact(1_200))
    pace.tick(feed.store, 1_000)
    while pace.steps:
        pace.go_on(feed.store, 0)
    assert feed.store.packed_count == packed


def test_a_step_that_finds_nothing_to_pack_is_the_last_of_its_tick() -> None:
    feed, pace = Feed(), PackingPace(PackingSettings(unpacked_keys=1, idle_ms=0))
    feed.many(Put(b"z"), *_PUTS, Compact(3))
    pace.tick(feed.store, 0)
    assert pace.steps > 1
    pace.go_on(feed.store, 0)
    assert pace.steps == 0


def _packing_leader(level: int) -> Leader:
    leader = Leader(packing=PackingSettings(unpacked_keys=1, idle_ms=0))
    leader.level = level
    leader.pass_ms(1_100)
    leader.node.parts.writes.take_internal(
        WriteFrame(INTERNAL_WRITER, 0, 1, (*_PUTS, Compact(len(_PUTS))))
    )
    leader.pass_ms(500)
    assert leader.node.store.packed_count == len(_PUTS) - 2
    return leader


def test_packed_keys_are_saved_as_they_are_only_while_all_members_can_read_them() -> None:
    leader = _packing_leader(PACKED_LEVEL - 1)
    assert not leader.storage.saved
    leader.level = PACKED_LEVEL
    leader.pass_ms(1_100)
    assert leader.storage.saved[0].startswith(PACKED_MAGIC)
    revision = leader.node.store.revision
    leader.level = PACKED_LEVEL - 1  # nobody writes, so the leader has to make an entry itself
    leader.pass_ms(1_200)
    assert leader.storage.saved[0].startswith(MAGIC)
    assert load(b"".join(leader.storage.saved)).digest() == leader.node.store.digest()
    assert leader.node.store.revision == revision


def _write(leader: Leader, *ops: WriteOp) -> None:
    leader.node.parts.writes.take_internal(WriteFrame(INTERNAL_WRITER, 0, 1, ops))
    leader.pass_ms(1_100)


def _saving_leader(level: int, unpacked_keys: int = 1) -> Leader:
    packing = PackingSettings(unpacked_keys, idle_ms=0, hot_history_bytes=0)
    leader = Leader(packing=packing, snapshot_log_bytes=10_000)
    leader.level = level
    leader.pass_ms(1_100)
    return leader


def test_snapshots_are_incremental_only_while_all_members_can_read_them() -> None:
    leader = _saving_leader(PARTS_LEVEL - 1)
    _write(leader, *_PUTS)
    assert leader.storage.saved[0].startswith(MAGIC)
    leader.level = PARTS_LEVEL
    leader.pass_ms(1_100)
    _write(leader, *_PUTS)
    assert leader.storage.saved[0].startswith(PARTS_MAGIC)
    assert leader.node.store.has_evicted_history
    leader.level = PACKED_LEVEL
    leader.pass_ms(1_500)
    assert leader.storage.saved[0].startswith(MAGIC)
    assert load(b"".join(leader.storage.saved)).digest() == leader.node.store.digest()


def test_snapshots_are_lean_only_while_all_members_can_read_them() -> None:
    leader = _saving_leader(LEAN_LEVEL - 1)
    large = [Put(b"large%d" % number, bytes(1_000)) for number in range(20)]
    for level, magic in [(LEAN_LEVEL - 1, PARTS_MAGIC), (LEAN_LEVEL, LEAN_MAGIC)]:
        leader.level = level
        leader.pass_ms(1_100)
        _write(leader, *large)
        assert leader.storage.saved[0].startswith(magic)
    leader.level = LEAN_LEVEL - 1
    leader.pass_ms(1_500)
    assert leader.storage.saved[0].startswith(MAGIC)
    _write(leader, *large)
    assert leader.storage.saved[0].startswith(MAGIC), "its archive still lacks values"
    assert load(b"".join(leader.storage.saved)).digest() == leader.node.store.digest()


def test_keys_written_once_under_a_lease_go_to_disk_below_the_limit() -> None:
    leader = _saving_leader(PARTS_LEVEL, unpacked_keys=4_000)
    ended = [Put(b"ended%d" % number, b"v", 7) for number in range(300)]
    _write(leader, LeaseGrant(3_600_000, 7), *ended, *_PUTS)
    assert leader.node.store.packed_count == len(ended)


def test_an_idle_member_gives_space_back_and_then_rests() -> None:
    leader = _saving_leader(PARTS_LEVEL)
    for tens in (0, 10):
        _write(leader, *[Put(b"k%02d" % (tens + n), bytes(500_000)) for n in range(10)])
    _write(leader, DeleteRange(b"k01", b"l"), Compact(leader.node.store.revision + 1))
    leader.pass_ms(8_000)
    assert sum(file.size_bytes for file in leader.storage.open_parts().values()) < 8_000_000
    index = leader.node.applied_index
    leader.pass_ms(3_000)
    assert leader.node.applied_index == index


class _PackedStorage(InstantStorage):
    def open_snapshot(self) -> Iterator[bytes]:
        return iter([PACKED_MAGIC])


def _restarted(settings: NodeSettings) -> Snapshotter:
    return Snapshotter(settings, _PackedStorage(), SnapshotMeta(5, 1, _MEMBERS))


def test_a_packed_snapshot_stays_while_a_member_is_silent_but_is_not_offered_to_an_old_one() -> (
    None
):
    snapshotter = _restarted(OneOfThree().settings)
    assert snapshotter.want(LogIndex(5)) is not None
    assert not snapshotter.maybe_start(Feed().store, LogIndex(6), 1, _MEMBERS)
    snapshotter.readable.packed = False
    assert snapshotter.want(LogIndex(5)) is None
    assert snapshotter.maybe_start(Feed().store, LogIndex(6), 1, _MEMBERS)


def test_any_format_is_offered_to_a_member_without_which_nothing_is_committed() -> None:
    snapshotter = _restarted(OneOfThree().settings)
    snapshotter.readable.packed = False
    assert snapshotter.want(LogIndex(5), can_commit=False) is not None
    assert snapshotter.want(LogIndex(6), can_commit=False) is None


def test_member_with_packing_disabled_replaces_its_packed_snapshot() -> None:
    snapshotter = _restarted(
        attrs.evolve(OneOfThree().settings, packing=PackingSettings(unpacked_keys=0))
    )
    snapshotter.readable.packed = True
    assert snapshotter.entry_due(LogIndex(5), 0.0)
    assert not snapshotter.entry_due(LogIndex(5), 10.0)
    assert snapshotter.maybe_start(Feed().store, LogIndex(6), 1, _MEMBERS)
