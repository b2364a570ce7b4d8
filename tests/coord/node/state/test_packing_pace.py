"""When a node packs keys, and in which format it saves them."""

from collections.abc import Iterator

import pytest

from coord.node.driver import load_store
from coord.node.settings import NodeSettings
from coord.node.state.packing_pace import PackingPace
from coord.node.state.snapshotter import Snapshotter
from coord.protocol.frames import WriteFrame
from coord.protocol.ids import LogIndex
from coord.protocol.requests import Compact, DeleteRange, LeaseGrant, Put, WriteOp
from coord.raft.messages import Membership, SnapshotMeta
from coord.store.dedup import INTERNAL_WRITER
from coord.store.mvcc.packer import PackingSettings
from coord.store.snapshots.blocks import LEAN_MAGIC, PACKED_MAGIC
from simulation.cluster.harness.feed import Feed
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


def _write(leader: Leader, *ops: WriteOp) -> None:
    leader.node.parts.writes.take_internal(WriteFrame(INTERNAL_WRITER, 0, 1, ops))
    leader.pass_ms(1_100)


def _saving_leader(unpacked_keys: int = 1) -> Leader:
    packing = PackingSettings(unpacked_keys, idle_ms=0, hot_history_bytes=0)
    leader = Leader(packing=packing, snapshot_log_bytes=10_000)
    leader.pass_ms(1_100)
    return leader


@pytest.mark.parametrize("unpacked_keys", [0, 1])
def test_snapshots_have_part_files_with_or_without_packing(unpacked_keys: int) -> None:
    leader = _saving_leader(unpacked_keys)
    _write(leader, *_PUTS)
    assert leader.storage.saved[0].startswith(LEAN_MAGIC)
    assert leader.node.store.has_evicted_history
    assert bool(leader.node.store.packed_count) is bool(unpacked_keys)
    loaded = load_store(iter(leader.storage.saved), parts=leader.storage.open_parts())
    assert loaded.digest() == leader.node.store.digest()


def test_keys_written_once_under_a_lease_go_to_disk_below_the_limit() -> None:
    leader = _saving_leader(unpacked_keys=4_000)
    ended = [Put(b"ended%d" % number, b"v", 7) for number in range(300)]
    _write(leader, LeaseGrant(3_600_000, 7), *ended, *_PUTS)
    assert leader.node.store.packed_count == len(ended)


def test_an_idle_member_gives_space_back_and_then_rests() -> None:
    leader = _saving_leader()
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


def test_a_snapshot_of_an_old_format_is_kept_and_offered_to_peers() -> None:
    snapshotter = _restarted(OneOfThree().settings)
    assert snapshotter.want(LogIndex(5)) is not None
    assert not snapshotter.maybe_start(Feed().store, LogIndex(6), 1, _MEMBERS)
