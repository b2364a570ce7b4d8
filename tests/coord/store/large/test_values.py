"""Large values are written once, leave memory, and are read only for answers."""

import tracemalloc
from pathlib import Path
from random import Random

import msgspec
import pytest

from coord.backup.scratch import ScratchStore
from coord.errors import ErrorCode
from coord.node.clients.watch_frames import encode_events
from coord.node.clients.watch_history import Position, next_part
from coord.protocol.frames import Budget
from coord.protocol.parts import DamagedPart
from coord.protocol.requests import (
    Claim,
    Compact,
    DeleteRange,
    LeaseGrant,
    LeaseRevoke,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from coord.raft.messages import ChunkReceived, ChunkStored
from coord.store.large.values import location_of
from coord.store.loading.conversion import as_incremental
from coord.store.watches import WatchSpec
from coord.wal.part_files import OpenPartFile
from simulation.cluster.harness.feed import Feed, load
from simulation.cluster.machines.disk import SimulatedDisk
from tests.coord.store.on_disk import OnDisk, meta_of, pack_all

GOLDEN = Path(__file__).parents[3] / "golden" / "store-5.snapshot"
SIZE = 40_000
COUNT = 70
ALL = (b"q/", b"q0")


def key_of(number: int) -> bytes:
    return b"q/%04d" % number


def value_of(number: int) -> bytes:
    return Random(number).randbytes(SIZE)


def saved_values(is_packed: bool = True, count: int = COUNT) -> tuple[Feed, OnDisk]:
    feed = Feed()
    folder = OnDisk()
    feed.many(LeaseGrant(3_600_000, 1), LeaseGrant(3_600_000, 2))
    feed.many(*[Put(key_of(number), value_of(number), 1) for number in range(count)])
    folder.save(feed.store)
    if is_packed:
        pack_all(feed.store)
        assert feed.store.packed_count == count
        folder.save(feed.store)
    return feed, folder


@pytest.fixture(params=[False, True], ids=["unpacked", "packed"])
def stored(request) -> tuple[Feed, OnDisk]:
    return saved_values(request.param)


@pytest.fixture
def value_reads(monkeypatch) -> list[int]:
    """The offsets of the large values that are read from disk."""
    offsets = []
    read = OpenPartFile.read

    def record(file, offset, size_bytes):
        if size_bytes >= SIZE:
            offsets.append(offset)
        return read(file, offset, size_bytes)

    monkeypatch.setattr(OpenPartFile, "read", record)
    return offsets


def test_a_value_is_written_once_in_its_whole_life(stored) -> None:
    feed, folder = stored
    for op in (Claim(b"q/", b"held/", 2, COUNT), LeaseRevoke(2), DeleteRange(*ALL)):
        feed.do(op)
        folder.save(feed.store)
        assert feed.store.footprint.held_bytes < COUNT * SIZE / 20
    assert folder.written_bytes < 1.05 * COUNT * SIZE
    assert folder.load().read(Range(key_of(3), revision=10)).kvs[0].value == value_of(3)


@pytest.mark.parametrize(
    "op",
    [
        LeaseRevoke(1),
        DeleteRange(*ALL),
        Txn((), tuple(DeleteRange(key_of(n)) for n in range(COUNT))),
    ],
    ids=["lease", "range", "transaction"],
)
def test_deleting_and_watching_it_reads_no_value(stored, op, value_reads) -> None:
    feed, folder = stored
    feed.do(op)
    folder.save(feed.store)
    for store in (feed.store, folder.load()):
        part = next_part(store, WatchSpec(*ALL), Position(store.revision), 1 << 20, 10)
        assert len(part.events) == COUNT
    assert not value_reads


def test_reads_without_values_read_none(stored, value_reads) -> None:
    store = stored[0].store
    assert len(store.read(Range(*ALL, keys_only=True)).kvs) == COUNT
    assert store.read(Range(key_of(1), keys_only=True)).kvs[0].lease == 1
    assert store.read(Range(*ALL, size=True)).size_bytes == COUNT * (SIZE + len(key_of(0)))
    assert not store.read(Range(*ALL, value_prefix=b'{"state":"cancelled"')).kvs
    assert store.read(Range(*ALL), Budget(reply_bytes=5 * SIZE)).code == ErrorCode.REPLY_TOO_LARGE
    assert not value_reads


def test_only_the_values_of_the_answer_are_read(stored, value_reads) -> None:
    feed, _ = stored
    by_value = Range(*ALL, 1, sort_order=SortOrder.ASCEND, sort_target=SortTarget.VALUE)
    assert feed.store.read(by_value).kvs[0].value == min(map(value_of, range(COUNT)))
    feed.budget = Budget(reply_bytes=3 * SIZE)
    claimed = feed.do(Claim(b"q/", b"held/", 2, COUNT)).kvs
    assert [kv.value for kv in claimed] == [value_of(0), value_of(1)]
    assert len(value_reads) == 3


def test_a_value_that_was_not_loaded_cannot_be_sent(stored) -> None:
    with pytest.raises(TypeError, match="LargeValue"):
        msgspec.msgpack.encode(stored[0].store.unloaded_event(2, 0))


def test_values_leave_memory_while_a_backup_is_read() -> None:
    feed, folder = saved_values(count=2)
    digest = feed.store.digest()
    backup = feed.store.snapshot()
    feed.many(*[Put(key_of(number), value_of(-number - 9)) for number in range(COUNT)])
    folder.save(feed.store)
    assert feed.store.footprint.held_bytes < COUNT * SIZE / 20
    assert load(b"".join(backup)).digest() == digest


def test_compaction_frees_the_space_of_deleted_values(stored) -> None:
    feed, folder = stored
    feed.do(DeleteRange(key_of(2), ALL[1]))
    folder.save(feed.store)
    feed.do(Compact(feed.store.revision))
    assert feed.store.footprint.disk_bytes < 3 * SIZE
    for _ in range(2):  # the first finds the file nearly unused, and the second empties it
        folder.save(feed.store)
    assert folder.part_bytes < 3 * SIZE
    assert [kv.value for kv in folder.load().read(Range(*ALL)).kvs] == [value_of(0), value_of(1)]


@pytest.mark.parametrize("restore", [ScratchStore, lambda chunks: all(as_incremental(chunks, 1))])
def test_a_backup_and_its_restore_hold_few_values_at_a_time(restore) -> None:
    feed, _ = saved_values(count=200)
    feed.do(DeleteRange(key_of(100), ALL[1]))
    tracemalloc.start()
    try:
        restore(feed.store.snapshot(SIZE))
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak_bytes < 40 * SIZE


def test_a_damaged_value_loses_only_its_own_key(stored, monkeypatch) -> None:
    store = stored[1].load()
    damaged = location_of(store._space.current(key_of(5)))
    read = OpenPartFile.read

    def misread(file, offset, size_bytes):
        return read(file, offset + (offset == damaged.offset), size_bytes)

    monkeypatch.setattr(OpenPartFile, "read", misread)
    with pytest.raises(DamagedPart):
        store.current(key_of(5))
    assert [(lost.first, lost.count) for lost in store.drop_damaged()] == [(key_of(5), 1)]
    assert load(b"".join(store.snapshot(has_history=False))).key_count == COUNT - 1


@pytest.mark.parametrize("saves_meanwhile", [False, True])
def test_a_second_transfer_skips_the_files_of_the_first(saves_meanwhile: bool) -> None:
    feed, leader = saved_values()
    follower = OnDisk(SimulatedDisk(2))
    meta = meta_of(feed.store)
    assert follower.receive(meta, b"".join(leader.stream(meta, SIZE)), SIZE)
    emptied = Feed(follower.load())
    emptied.many(DeleteRange(*ALL), Compact(emptied.store.revision + 1))
    feed.do(Put(b"new", value_of(0)))
    feed.do(Put(b"newer", b""))
    leader.save(feed.store)
    meta = meta_of(feed.store)
    stream = b"".join(leader.stream(meta, SIZE))
    answer = ChunkStored(meta, 0)
    sent_bytes = 0
    while isinstance(answer, ChunkStored):
        offset = answer.next_offset
        chunk = stream[offset : offset + 1_000]
        is_last = offset + len(chunk) == len(stream)
        if is_last and saves_meanwhile:
            assert follower.save(emptied.store)  # its own snapshot no longer uses the files
        follower.storage.store_chunk(
            ChunkReceived(meta, len(stream), offset, chunk, is_last, False)
        )
        answer = follower._answer()
        sent_bytes += len(chunk)
    assert answer.accepted
    assert sent_bytes < 2 * SIZE
    assert sorted(follower.part_names) == sorted(leader.part_names)
    assert follower.load().digest() == feed.store.digest()


def golden_store() -> tuple[Feed, OnDisk]:
    """One value is packed, one is claimed, and one is only in the history."""
    feed, folder = saved_values(count=3)
    feed.many(Claim(b"q/", b"held/", 2), DeleteRange(key_of(1)))
    folder.save(feed.store)
    return feed, folder


def test_the_golden_snapshot_is_read() -> None:
    feed, _ = golden_store()
    folder = OnDisk(SimulatedDisk(2))
    assert folder.receive(meta_of(feed.store), GOLDEN.read_bytes())
    assert folder.load().digest() == feed.store.digest()
    assert folder.load().events(2, 100) == feed.store.events(2, 100)


def test_a_watch_frame_has_the_whole_new_and_previous_values() -> None:
    feed = Feed()
    old_value = b"o" * 20_000
    new_value = b"n" * 20_000
    feed.many(Put(b"key", old_value), Put(b"key", new_value))
    frame = bytes(encode_events([feed.store.unloaded_event(feed.store.revision, 0)]))
    assert old_value in frame
    assert new_value in frame
