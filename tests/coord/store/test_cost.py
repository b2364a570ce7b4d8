"""No request takes much more memory than an answer, or works for long without a pause."""

import gc
import lzma
import tracemalloc
import weakref
from collections.abc import Callable
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from coord.protocol import limits
from coord.protocol.frames import Batch, Budget, WriteFrame
from coord.protocol.limits import MIB
from coord.protocol.requests import (
    Claim,
    Compact,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    LeaseGrant,
    LeaseRevoke,
    OpenWriter,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from coord.store.dedup import INTERNAL_WRITER
from coord.store.loading.restore import SnapshotLoader
from coord.store.meter import PAUSE_WORK
from coord.store.mvcc import keyspace
from coord.store.mvcc.packer import PackingSettings
from coord.store.packed import block
from coord.wal.snapshot import CHUNK_BYTES_MAX
from simulation.cluster.harness.feed import Feed, load
from tests.coord.store.on_disk import reloaded

KEYS, VALUE = 2000, bytes(8000)  # 16 MB when they are unpacked
ALLOWED_BYTES = 6 * MIB
ALL, DELETE, FAILS = Range(b"k", b"l"), DeleteRange(b"k", b"l"), Put(b"x", lease=99)
PAST = replace(ALL, revision=KEYS + 2)
PIECES = tuple(DeleteRange(b"k%02d" % at, b"k%02d~" % at) for at in range(20))


def pack(feed: Feed) -> None:
    while feed.store.pack(PackingSettings(1), 10**9, 0):
        pass


@cache
def _packed() -> Feed:
    feed = Feed()
    feed.many(LeaseGrant(10**9, 7), *[Put(b"k%04d" % at, VALUE, 7) for at in range(KEYS)])
    feed.many(Put(b"job"), Compact(KEYS + 2))
    pack(feed)
    assert feed.store.packed_count == KEYS
    return feed


@pytest.fixture
def feed(monkeypatch: pytest.MonkeyPatch) -> Feed:
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", MIB // 2)
    monkeypatch.setattr(block, "_CACHED_BLOCKS", 4)
    monkeypatch.setattr(keyspace, "RUN_KEYS", 256)
    return Feed(reloaded(_packed().store))


def peak_bytes(work: Callable[[], object]) -> int:
    tracemalloc.start()
    try:
        work()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


COSTLY: dict[str, tuple[Any, ...]] = {
    "filter": (Txn((), (Put(b"x"), replace(ALL, min_mod_revision=2))),),
    "names": (Txn((), (replace(ALL, keys_only=True),)),),
    "newest": (Txn((), (Range(b"k", b"l", 1900, 0, SortOrder.DESCEND, SortTarget.MOD),)),),
    "by value": (Txn((), (Range(b"k", b"l", 0, 0, SortOrder.ASCEND, SortTarget.VALUE),)),),
    "compare": (Txn((Compare(b"k", CompareTarget.VALUE, CompareResult.EQUAL, VALUE, b"l"),)),),
    "previous": (replace(DELETE, prev_kv=True),),
    "rollback": (Txn((), (DELETE, FAILS)),),
    "pieces": (Txn((), (*PIECES, FAILS)),),
    "deleted past": (Txn((), (DELETE, replace(PAST, limit=1))),),
    "lease with a claim": (Claim(b"job", b"k1000-", 7), LeaseRevoke(7)),
}


@pytest.mark.parametrize("budget", [None, Budget(MIB // 2)])
@pytest.mark.parametrize("name", COSTLY)
def test_an_entry_has_bounded_cost(feed: Feed, name: str, budget: Budget | None) -> None:
    store, meter = feed.store, feed.store.meter
    batch, marks = Batch(0, (WriteFrame(INTERNAL_WRITER, 0, 1, COSTLY[name]),), budget), [0]
    assert (
        peak_bytes(lambda: store.apply(9, batch, lambda: marks.append(meter.work))) < ALLOWED_BYTES
    )
    assert max(end - start for start, end in pairwise([*marks, meter.work])) < 2 * PAUSE_WORK


def test_a_failed_transaction_leaves_keys_packed(feed: Feed) -> None:
    feed.refused(Txn((), (DELETE, FAILS)))
    assert feed.store.packed_count == KEYS


@pytest.mark.parametrize(
    "compare",
    [
        Compare(b"k", CompareTarget.MOD, CompareResult.LESS, KEYS + 2, b"l"),
        Compare(b"k", CompareTarget.VERSION, CompareResult.NOT_EQUAL, 2, b"l"),
    ],
)
def test_summaries_answer_a_compare(feed: Feed, compare: Compare) -> None:
    assert feed.do(Txn((compare,))).succeeded
    assert feed.store.meter.work < 100


def test_deleted_keys_are_counted_without_visiting_them(feed: Feed) -> None:
    feed.do(DELETE)
    before = feed.store.meter.work
    assert feed.do(Txn((), (Put(b"k"), replace(PAST, count_only=True)))).replies[1].count == KEYS
    assert feed.store.meter.work - before < 100


def test_reads_and_hashes_of_deleted_keys_have_bounded_memory(feed: Feed) -> None:
    feed.do(DELETE)
    assert peak_bytes(lambda: feed.store.read(PAST, Budget(MIB // 2))) < ALLOWED_BYTES
    assert (
        peak_bytes(lambda: sum(map(len, feed.store.content(PAST.revision)))) < 1.5 * ALLOWED_BYTES
    )


@pytest.mark.parametrize(
    ("name", "ops"), [("range", (DELETE,)), ("lease", (LeaseRevoke(7),)), ("pieces", PIECES)]
)
def test_deleted_keys_of_format_2_are_packed_again_by_a_start(
    feed: Feed, name: str, ops: tuple[Any, ...]
) -> None:
    feed.many(*ops)
    golden = Path(__file__).parents[2] / "golden" / f"store-2-deleted-{name}.snapshot.xz"
    whole, loader = lzma.decompress(golden.read_bytes()), SnapshotLoader()
    chunks = [whole[at : at + MIB // 4] for at in range(0, len(whole), MIB // 4)]
    assert peak_bytes(lambda: list(map(loader.feed, chunks))) < ALLOWED_BYTES
    store = loader.finish()
    assert store.digest() == feed.store.digest()
    assert store.footprint.held_bytes < ALLOWED_BYTES


def test_keys_that_return_and_are_packed_before_tidying_count_once() -> None:
    feed = Feed()
    feed.many(*[Put(b"k%04d" % at) for at in range(1100)], DELETE)
    feed.many(*[Put(b"k%04d" % at) for at in range(10)], *[Put(b"x")] * 3)
    feed.store.tidy(10_000)
    feed.do(Compact(past := feed.store.revision - 1))
    pack(feed)
    assert feed.store.packed_count == 10
    assert feed.do(Txn((), (Put(b"y"), replace(ALL, revision=past)))).replies[1].count == 10


def test_history_that_a_backup_pins_counts_until_it_ends() -> None:
    feed = Feed()
    backup = feed.store.snapshot()
    feed.many(*[Put(b"k", bytes(MIB))] * 10, Compact(11))
    assert feed.store.footprint.held_bytes > 10 * MIB
    backup.close()
    assert feed.store.footprint.held_bytes < 2 * MIB


def test_a_retired_store_is_freed_without_the_garbage_collector() -> None:
    store = reloaded(_packed().store)
    keys = weakref.ref(store._space.removals)
    store.retire()
    gc.disable()
    try:
        del store
        assert keys() is None
    finally:
        gc.enable()


def test_a_large_stored_answer_fits_into_the_chunks_of_a_snapshot() -> None:
    feed = Feed()
    writes = (Put(b"k", bytes(MIB)), Txn((), (Put(b"x"), *[ALL] * 17)))
    feed.entry(WriteFrame(2, 0, 0, (OpenWriter(),)), WriteFrame(2, 1, 1, writes))
    chunks = list(feed.store.snapshot())
    assert max(map(len, chunks)) <= CHUNK_BYTES_MAX < sum(map(len, chunks))
    assert list(load(b"".join(chunks)).snapshot()) == chunks
