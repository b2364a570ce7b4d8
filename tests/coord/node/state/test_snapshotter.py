"""Tests of snapshots written while the store goes on serving."""

from unittest.mock import Mock

import pytest

from coord.node.driver import load_store
from coord.node.settings import NodeSettings
from coord.node.state.snapshotter import Snapshotter
from coord.protocol.frames import Batch, WriteFrame
from coord.protocol.ids import ClusterId, LogIndex, NodeId
from coord.protocol.limits import TICK_MS
from coord.protocol.requests import Compact, DeleteRange, Put
from coord.raft.messages import Membership, SnapshotMeta
from coord.store.dedup import INTERNAL_WRITER
from coord.store.state_machine import Store
from coord.wal.interfaces import SnapshotSaved
from simulation.cluster.harness.feed import Feed
from simulation.cluster.harness.lone_node import InstantStorage

_MEMBERS = Membership((1, 2, 3))
_TERM = 4


def _store(keys: int) -> Store:
    store = Store()
    ops = tuple(Put(b"k%04d" % number, b"v" * 500) for number in range(keys))
    store.apply(1, Batch(0, (WriteFrame(INTERNAL_WRITER, 0, 1, ops),)))
    return store


def _snapshotter(storage: InstantStorage, **bounds: int) -> Snapshotter:
    settings = NodeSettings(
        cluster=ClusterId(1),
        node=NodeId(1),
        name="n1",
        client_address="tcp://h:1",
        members={1: ("n1", "tcp://h:2")},
        snapshot_chunk_bytes=1000,
        **bounds,  # type: ignore[arg-type]
    )
    return Snapshotter(settings, storage, None)


def _finish(snapshotter: Snapshotter) -> None:
    while snapshotter.busy:
        snapshotter.go_on()


def _saved_digest(storage: InstantStorage) -> bytes:
    return load_store(iter(storage.saved), parts=storage.open_parts()).digest()


def test_late_result_of_an_abandoned_snapshot_does_not_affect_the_next() -> None:
    storage = InstantStorage()
    snapshotter = _snapshotter(storage)
    snapshotter.want(LogIndex(5))
    assert snapshotter.maybe_start(_store(10), LogIndex(5), _TERM, _MEMBERS)
    _finish(snapshotter)
    given_up = SnapshotMeta(5, _TERM, _MEMBERS)
    snapshotter.abandon()
    snapshotter.replaced(SnapshotMeta(7, _TERM, _MEMBERS))
    snapshotter.want(LogIndex(9))
    store = _store(20)
    assert snapshotter.maybe_start(store, LogIndex(9), _TERM, _MEMBERS)
    snapshotter.go_on()
    snapshotter.saved(SnapshotSaved(given_up, 0))  # overtaken by what replaced the store
    assert not snapshotter.maybe_start(store, LogIndex(9), _TERM, _MEMBERS)
    _finish(snapshotter)
    assert _saved_digest(storage) == store.digest()
    snapshotter.saved(SnapshotSaved(SnapshotMeta(9, _TERM, _MEMBERS), 1000, storage.open_parts()))
    assert snapshotter.want(LogIndex(9)) is not None


def _starts(snapshotter: Snapshotter, feed: Feed) -> bool:
    return snapshotter.maybe_start(feed.store, LogIndex(9), _TERM, _MEMBERS)


def test_snapshot_is_not_started_if_it_would_need_the_reserve() -> None:
    storage, feed = InstantStorage(), Feed()
    feed.many(*(Put(b"k%04d" % number, bytes(100_000)) for number in range(300)))
    snapshotter = _snapshotter(
        storage, disk_reserve_bytes=10_000_000, snapshot_log_bytes=20_000_000
    )
    storage.log_bytes = 30_000_000
    storage.free = 39_000_000
    assert not _starts(snapshotter, feed)
    storage.free = 41_000_000
    assert _starts(snapshotter, feed)


def test_a_full_disk_gets_its_snapshot_once_what_filled_it_is_deleted() -> None:
    storage, feed = InstantStorage(), Feed()
    feed.many(*(Put(b"k%04d" % number, bytes(100_000)) for number in range(300)))
    snapshotter = _snapshotter(
        storage, disk_reserve_bytes=10_000_000, snapshot_log_bytes=50_000_000
    )
    snapshotter.disk.is_nearly_full = True
    storage.log_bytes, storage.free = 31_000_000, 9_000_000
    assert not _starts(snapshotter, feed)
    feed.do(DeleteRange(b"k", b"l"))
    assert not _starts(snapshotter, feed)  # history has it all
    feed.do(Compact(feed.store.revision))
    assert _starts(snapshotter, feed)


def test_a_snapshot_refused_for_want_of_room_is_tried_again_when_the_store_has_shrunk() -> None:
    storage, feed = InstantStorage(), Feed()
    feed.many(*(Put(b"k%04d" % number, bytes(100_000)) for number in range(300)))
    snapshotter = _snapshotter(storage, snapshot_log_bytes=20_000_000)
    storage.log_bytes, storage.free = 30_000_000, 10**9
    assert _starts(snapshotter, feed)
    while snapshotter.busy:
        snapshotter.go_on()
    storage.log_bytes = 30_000_000
    snapshotter.saved(SnapshotSaved(SnapshotMeta(9, _TERM, _MEMBERS), 0))
    assert not _starts(snapshotter, feed)
    feed.do(DeleteRange(b"k", b"l"))
    feed.do(Compact(feed.store.revision))
    assert _starts(snapshotter, feed)


def test_a_refused_snapshot_is_tried_again_without_a_write() -> None:
    storage, feed = InstantStorage(), Feed()
    feed.do(Put(b"k", bytes(1000)))
    snapshotter = _snapshotter(storage, snapshot_log_bytes=1_000)

    def fails_again() -> bool:
        storage.log_bytes = 1_000
        if starts := _starts(snapshotter, feed):
            _finish(snapshotter)
            snapshotter.saved(SnapshotSaved(SnapshotMeta(9, _TERM, _MEMBERS), 0))
        return starts

    assert [fails_again(), fails_again()] == [True, False]
    storage.free += 10_000_000
    assert [fails_again(), fails_again()] == [True, False]
    snapshotter.replay.tick(10_000.0)  # a quota does not show in the free space
    assert [fails_again(), fails_again()] == [True, False]


def test_a_snapshot_that_does_not_fit_for_a_second_is_reported_once() -> None:
    storage, feed = InstantStorage(), Feed()
    feed.do(Put(b"k", bytes(100_000)))
    snapshotter = _snapshotter(storage, disk_reserve_bytes=10_000, snapshot_log_bytes=1_000)
    storage.log_bytes, storage.free, reported = 1_000, 60_000, []
    for now_ms in (0.0, 500.0, 1_000.0, 9_000.0):
        snapshotter.replay.tick(now_ms)
        assert not _starts(snapshotter, feed)
        reported.append(snapshotter.disk.insufficient_bytes)
        snapshotter.disk.insufficient_bytes = 0
    assert reported == [0, 0, 50_000, 0]


def test_a_snapshot_that_does_not_fit_asks_for_the_reserve_once_keys_are_deleted(monkeypatch):
    storage, feed, asked = InstantStorage(), Feed(), []
    monkeypatch.setattr(storage, "make_room", lambda: asked.append(feed.store.key_count))
    feed.many(Put(b"a", bytes(100_000)), Put(b"b", bytes(100_000)))
    snapshotter = _snapshotter(storage, disk_reserve_bytes=10_000, snapshot_log_bytes=1_000)
    storage.log_bytes, storage.free = 1_000, 60_000
    assert not _starts(snapshotter, feed)
    feed.do(DeleteRange(b"a"))
    assert not any(_starts(snapshotter, feed) for _ in range(3))
    assert asked == [1]


def test_the_next_snapshot_needs_the_new_values_also_after_a_compaction() -> None:
    storage, feed = InstantStorage(), Feed()
    snapshotter = _snapshotter(storage)
    feed.many(*(Put(b"old%d" % number, bytes(100_000)) for number in range(5)))
    snapshotter.want(LogIndex(9))
    assert _starts(snapshotter, feed)
    _finish(snapshotter)
    (saved,) = storage.poll()
    assert isinstance(saved, SnapshotSaved)
    snapshotter.saved(saved)
    assert snapshotter.next_bytes(feed.store) == 0
    feed.many(*(Put(b"new%d" % number, bytes(100_000)) for number in range(3)))
    feed.do(Compact(feed.store.revision))
    assert snapshotter.next_bytes(feed.store) == pytest.approx(300_000, rel=0.01)


def test_snapshot_for_a_peer_is_retried_at_its_next_request() -> None:
    storage, feed = InstantStorage(), Feed()
    feed.do(Put(b"k", bytes(1000)))
    snapshotter = _snapshotter(storage)
    for _ in range(3):
        snapshotter.want(LogIndex(9))
        assert _starts(snapshotter, feed)
        _finish(snapshotter)
        snapshotter.saved(SnapshotSaved(SnapshotMeta(9, _TERM, _MEMBERS), 0))
        assert not _starts(snapshotter, feed)


def _slices_of_a_tick(snapshotter: Snapshotter, store: Store, operations: int) -> int:
    snapshotter.pace(store, operations)
    count = 0
    while snapshotter.can_go_on:
        snapshotter.go_on()
        count += 1
    return count


@pytest.mark.parametrize("hurry", ["few clients", "a peer waits"])
def test_a_snapshot_that_only_shortens_the_start_yields_to_clients(hurry: str) -> None:
    storage, store = InstantStorage(), _store(200)
    snapshotter = _snapshotter(storage)
    snapshotter.replay.tick(0.0)
    snapshotter.replay.spent_ms = 5_000
    snapshotter.replay.tick(10_000.0)
    assert snapshotter.maybe_start(store, LogIndex(5), _TERM, _MEMBERS)
    assert [_slices_of_a_tick(snapshotter, store, 1_000) for _ in range(3)] == [2, 2, 2]
    if hurry == "a peer waits":
        snapshotter.want(LogIndex(5))
    assert _slices_of_a_tick(snapshotter, store, 10 if hurry == "few clients" else 1_000) > 2
    assert _saved_digest(storage) == store.digest()


@pytest.mark.parametrize(("value_bytes", "slices"), [(10_000, 4), (300_000, 2)])
def test_a_snapshot_hurries_while_it_keeps_compacted_history_in_memory(
    value_bytes: int, slices: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    storage, feed = InstantStorage(), Feed()
    feed.many(*(Put(b"k%04d" % number, bytes(value_bytes)) for number in range(100)))
    snapshotter, whole = _snapshotter(storage), feed.store.digest()
    snapshotter.want(LogIndex(9))
    assert _starts(snapshotter, feed)
    snapshotter.go_on()

    save_chunk = Mock(wraps=storage.save_chunk)
    monkeypatch.setattr(storage, "save_chunk", save_chunk)

    def slices_of_an_iteration() -> int:
        before = save_chunk.call_count
        snapshotter.pace(feed.store, 1_000)
        snapshotter.go_on()
        return save_chunk.call_count - before

    assert slices_of_an_iteration() == 1
    feed.do(Compact(10))
    assert slices_of_an_iteration() == slices
    _finish(snapshotter)
    assert _saved_digest(storage) == whole


def test_the_time_that_a_snapshot_yields_is_not_taken_for_a_slow_disk() -> None:
    storage = InstantStorage()
    store, snapshotter, now_ms = _store(200), _snapshotter(storage), 10_000.0
    snapshotter.replay.tick(0.0)
    snapshotter.replay.spent_ms = 5_000
    snapshotter.replay.tick(now_ms)
    assert snapshotter.maybe_start(store, LogIndex(5), _TERM, _MEMBERS)
    while snapshotter.busy:
        snapshotter.replay.tick(now_ms := now_ms + TICK_MS)
        _slices_of_a_tick(snapshotter, store, 1_000)
    snapshotter.saved(
        SnapshotSaved(SnapshotMeta(5, _TERM, _MEMBERS), 100_000, storage.open_parts())
    )
    snapshotter.replay.spent_ms = 5_000
    assert not snapshotter.maybe_start(store, LogIndex(6), _TERM, _MEMBERS), "there is a pause"
    snapshotter.replay.tick(now_ms + 10 * TICK_MS)
    assert snapshotter.maybe_start(store, LogIndex(6), _TERM, _MEMBERS)


def test_a_snapshot_is_tried_on_a_full_disk_although_not_all_keys_would_fit() -> None:
    storage, store = InstantStorage(), _store(4_000)
    snapshotter = _snapshotter(storage, disk_reserve_bytes=800_000)
    for index in (1, 2):
        snapshotter.want(LogIndex(index))
        assert snapshotter.maybe_start(store, LogIndex(index), _TERM, _MEMBERS)
        _finish(snapshotter)
        (saved,) = storage.poll()
        assert isinstance(saved, SnapshotSaved)
        snapshotter.saved(saved)
        storage.free, snapshotter.disk.is_nearly_full = 400_000, True
        frame = WriteFrame(INTERNAL_WRITER, 0, 1, (DeleteRange(b"k%04d" % index),))
        store.apply(index + 1, Batch(0, (frame,)))
