"""What is packed and when, what that saves, and the snapshots that contain it."""

import sys
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from coord.errors import ErrorCode, ProtocolError
from coord.protocol.model import KeyValue
from coord.protocol.requests import (
    Claim,
    ClaimReply,
    Compact,
    DeleteRange,
    LeaseGrant,
    LeaseKeepAlive,
    LeaseRevoke,
    Put,
    Range,
    SortOrder,
    SortTarget,
)
from coord.store.loading.restore import SnapshotLoader
from coord.store.mvcc.packer import VALUE_BYTES_MAX, PackingSettings
from coord.store.packed.table import PackedKeys
from coord.store.snapshots.blocks import PACKED_MAGIC, Block, End, Head, LeaseRows, PackedRows
from coord.store.snapshots.blockstream import BlockReader, BlockWriter
from coord.store.snapshots.restart import survey
from simulation.cluster.harness.feed import Feed, load
from tests.coord.store.on_disk import OnDisk, meta_of

GOLDEN = Path(__file__).parents[3] / "golden" / "store-2.snapshot"
ALL = PackingSettings(unpacked_keys=1)
HOUR_MS = 3_600_000
DONE, DONE_END = b"done/", b"done0"


def settle(feed: Feed, packing: PackingSettings = ALL) -> None:
    store = feed.store
    while store.tidy(10_000) or store.pack(packing, store.revision + 1, store.time_ms):
        pass


def forget_history(feed: Feed) -> None:
    feed.many(Put(b"newest"), Compact(feed.store.revision + 1))


def ended(count: int = 6_400, packing: PackingSettings = ALL) -> Feed:
    """Keys under two leases in turns, of which the second ends later; one is cancelled."""
    feed = Feed()
    feed.many(LeaseGrant(HOUR_MS, 1), LeaseGrant(2 * HOUR_MS, 2))
    for number in range(count):
        value = b"cancelled" if number == count // 2 else b"done without trouble: %d" % number
        feed.do(Put(DONE + b"%05d" % number, value, 1 + number % 2))
    forget_history(feed)
    settle(feed, packing)
    return feed


def opened(feed: Feed) -> int:
    """Return how often the values of a block were decompressed."""
    return feed.store._space.packed.cache.rest.cache_info().misses


def test_only_old_unclaimed_small_keys_that_will_stay_are_packed() -> None:
    feed = Feed()
    feed.many(
        LeaseGrant(HOUR_MS, 1), LeaseGrant(10_000, 2), Put(b"plain"), Put(b"kept", lease=1),
        Put(b"session", lease=2), Put(b"large", bytes(VALUE_BYTES_MAX + 1)), Put(b"q/1"),
        Claim(b"q/", b"c/", 1),
    )  # fmt: skip
    settle(feed)
    assert feed.store.packed_count == 0, "all are in the history"
    forget_history(feed)
    settle(feed)
    assert sorted(feed.store._space.latest) == [b"c/1", b"large", b"newest", b"session"]
    assert feed.store.packed_count == 2


def test_only_a_key_written_once_under_a_lease_need_not_be_idle() -> None:
    feed = Feed()
    feed.many(
        LeaseGrant(HOUR_MS, 1), Put(b"ended", lease=1), Put(b"waiting"),
        Put(b"progress", lease=1), Put(b"progress", lease=1),
    )  # fmt: skip
    forget_history(feed)
    while feed.store.pack(ALL, 0, 0):
        pass
    assert feed.store._space.packed.keys_of(1) == [b"ended"]
    assert feed.store.packed_count == 1


def test_a_round_passes_keys_in_use_quickly_and_finds_the_idle_ones_behind_them() -> None:
    feed = Feed()
    feed.many(*[Put(b"old/%05d" % number) for number in range(200)])
    forget_history(feed)
    feed.many(*[Put(b"new/%05d" % number) for number in range(20_000)])
    steps = 0
    while feed.store.pack(ALL, feed.store.revision, 0):
        steps += 1
    assert feed.store.packed_count == 200
    assert steps < 10


@pytest.mark.parametrize("most", [0, 1_000])
def test_nothing_is_packed_within_the_limit_or_without_one(most: int) -> None:
    assert ended(900, PackingSettings(unpacked_keys=most)).store.packed_count == 0


def test_packing_ends_near_the_limit() -> None:
    store = ended(3_000, PackingSettings(unpacked_keys=1_000)).store
    assert 400 < store.key_count - store.packed_count <= 1_000


def test_packed_keys_take_a_fraction_of_memory_and_of_a_snapshot() -> None:
    plain, packed = ended(packing=PackingSettings(0)).store, ended().store
    small, large = (
        each.footprint.memory_bytes - each.footprint.past_memory_bytes for each in (packed, plain)
    )
    assert small * 10 < large
    folder = OnDisk()
    assert folder.save(packed)
    size_bytes = folder.written_bytes
    assert size_bytes * 2 < len(b"".join(plain.snapshot()))


@pytest.mark.parametrize("left", [0, 3])
def test_a_lease_keeps_no_room_for_its_packed_keys(left: int) -> None:
    feed = Feed()
    feed.many(LeaseGrant(HOUR_MS, 1), *[Put(b"%04d" % number, lease=1) for number in range(4_000)])
    forget_history(feed)
    feed.many(*[Put(b"new %d" % number, lease=1) for number in range(left)])
    settle(feed)
    assert len(feed.store.lease_keys(1)) == 4_000 + left
    assert sys.getsizeof(feed.store._space.leases.table[1].keys) < 1_000


def test_reads_by_revision_and_by_value_open_a_few_blocks_of_a_hundred() -> None:
    feed = ended()
    before = opened(feed)

    def keys(**options: object) -> list[bytes]:
        op = msgspec.structs.replace(Range(DONE, DONE_END, limit=1), **options)
        assert feed.store.read_in_parts(op) is None
        return [kv.key for kv in feed.store.read(op).kvs]  # type: ignore[union-attr]

    assert keys(sort_target=SortTarget.MOD, sort_order=SortOrder.DESCEND) == [b"done/06399"]
    assert keys(sort_target=SortTarget.VERSION, sort_order=SortOrder.DESCEND) == [b"done/00000"]
    assert keys(min_mod_revision=1_002) == [b"done/01000"]
    assert keys(value_prefix=b"cancel") == [b"done/03200"]
    assert keys(value_prefix=b"expired") == []
    assert opened(feed) - before <= 6


def test_a_read_that_opens_many_blocks_is_done_in_parts() -> None:
    feed = ended()
    op = Range(DONE, DONE_END, limit=2, sort_order=SortOrder.ASCEND, sort_target=SortTarget.VALUE)
    wanted, parts = feed.store.read(op), feed.store.read_in_parts(op)
    assert parts is not None
    assert next(parts) is None
    feed.do(DeleteRange(DONE, DONE_END))
    assert [*parts][-1] == wanted


def test_new_keys_between_packed_ones_open_no_block() -> None:
    feed = ended()
    before = opened(feed)
    feed.many(*[Put(DONE + b"%05dx" % number) for number in range(0, 6_400, 7)])
    assert opened(feed) == before


@pytest.mark.parametrize("op", [LeaseRevoke(1), DeleteRange(DONE, DONE_END)])
def test_many_keys_are_removed_without_unpacking_their_values(op: LeaseRevoke) -> None:
    feed = ended()
    before = opened(feed)
    feed.do(op)
    assert opened(feed) == before
    event = feed.store.event(feed.store.revision, 0)
    assert event.prev_kv == KeyValue(b"done/00000", b"done without trouble: 0", 2, 2, 1, 1)


def test_the_keys_of_a_lease_are_unpacked_shortly_before_it_ends() -> None:
    feed = ended()
    feed.at(HOUR_MS - 20_000)
    settle(feed)
    assert feed.store.packed_count == 6_400
    feed.at(HOUR_MS - 5_000)
    settle(feed)
    assert feed.store.packed_count == 3_200
    feed.do(LeaseKeepAlive(1))
    forget_history(feed)
    settle(feed)
    assert feed.store.packed_count == 6_400


def test_deleted_values_leave_the_blocks() -> None:
    feed = ended(200)
    feed.do(DeleteRange(b"done/00100"))
    forget_history(feed)
    settle(feed)
    packed = feed.store._space.packed
    values = [packed.cache.rest(block.rest)[0] for block in packed.blocks(b"", None)]
    assert not any(b"cancelled" in some for some in values)


def test_a_plain_snapshot_is_packed_while_it_is_loaded() -> None:
    store = ended(3_000, PackingSettings(0)).store
    loader = SnapshotLoader(PackingSettings(unpacked_keys=1_000))
    for chunk in store.snapshot():
        loader.feed(chunk)
        assert len(loader._latest) <= 1_500
    assert loader.finish().digest() == store.digest()


def worn() -> Feed:
    """The store of the golden file: some keys are gone from their blocks."""
    feed = ended(150)
    feed.many(Put(b"done/00003", b"again"), DeleteRange(b"done/00070", b"done/00080"))
    return feed


def test_the_format_of_version_2_stays_readable() -> None:
    store, wanted = load(GOLDEN.read_bytes()), worn().store
    assert store.packed_count == wanted.packed_count == 139
    assert store.digest() == wanted.digest()
    assert store.mod_revision(b"done/00149") == 151
    assert sorted(store.lease_keys(2)) == sorted(wanted.lease_keys(2))
    assert len(store.read(Range(DONE, DONE_END, 1, value_prefix=b"d")).kvs) == 1  # type: ignore[union-attr]


def test_a_snapshot_file_of_version_2_is_received_and_replaced() -> None:
    wanted, folder = worn(), OnDisk()
    recorded = GOLDEN.with_name("store-2-file.snapshot").read_bytes()
    assert folder.receive(meta_of(wanted.store), recorded)
    upgraded = Feed(folder.load())
    for each in (wanted, upgraded):
        each.do(Put(b"new"))
    assert folder.save(upgraded.store)
    assert folder.load().digest() == wanted.store.digest()


def test_every_changed_byte_of_a_packed_snapshot_is_noticed() -> None:
    whole = GOLDEN.with_name("store-2-small.snapshot").read_bytes()
    assert load(whole).digest() == ended(3).store.digest()
    for at in range(len(whole)):
        with pytest.raises(ProtocolError):
            load(whole[:at] + bytes((whole[at] ^ 3,)) + whole[at + 1 :])


def test_tools_for_saved_snapshots_refuse_a_packed_one() -> None:
    with pytest.raises(ProtocolError, match="snapshot format 2") as refused:
        survey([GOLDEN.read_bytes()])
    assert refused.value.code == ErrorCode.WRONG_VERSION


def _reversed(block: Block) -> Block:
    return PackedRows(block.rows[::-1]) if type(block) is PackedRows else block


def _without_leases(block: Block) -> Block:
    return LeaseRows([]) if type(block) is LeaseRows else block


def _newer(block: Block) -> Block:
    return msgspec.structs.replace(block, compact_revision=9) if type(block) is Head else block


@pytest.mark.parametrize(
    ("spoil", "told"),
    [(_reversed, "out of order"), (_without_leases, "lease 1"), (_newer, "newer than")],
)
def test_packed_keys_that_do_not_fit_the_rest_are_refused(
    spoil: Callable[[Block], Block], told: str
) -> None:
    writer, blocks = BlockWriter(magic=PACKED_MAGIC), BlockReader(allows_packed=True)
    chunks = [
        writer.encode(spoil(b)) for b in blocks.feed(GOLDEN.read_bytes()) if type(b) is not End
    ]
    with pytest.raises(ProtocolError, match=told):
        load(b"".join([*chunks, writer.encode(writer.end())]))


def test_many_new_keys_open_no_block_and_a_packed_one_among_them_is_found() -> None:
    space = ended(640).store._space
    after, between = ([DONE + form % n for n in range(100)] for form in (b"9%04d", b"%05d+"))
    assert space.packed.count == 640
    assert not space.has_any(after)
    assert space.packed.cache.names.cache_info().misses == 0
    assert not space.has_any(between)
    for existing in (DONE + b"00000", DONE + b"00050", DONE + b"00639", b"newest"):
        assert space.has_any([*after, existing])
        assert space.has_any([*between, existing])
    assert space.has_any([b"a%d" % n for n in range(100)] + [DONE + b"00000"]), "as the greatest"


def test_a_claim_changes_each_packed_block_once_and_leaves_the_keys_that_it_skips(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    feed = ended(640)
    feed.many(Put(b"taken/00070"), Put(DONE + b"00100", b"unpacked"), Put(DONE + b"00100+"))
    packed = feed.store._space.packed
    drops: list[None] = []
    drop = PackedKeys._drop
    monkeypatch.setattr(PackedKeys, "_drop", lambda *given: drops.append(drop(*given)))

    claimed = feed.do(Claim(DONE, b"taken/", 1, 200))

    items = sorted([b"00100+", *(b"%05d" % number for number in range(200) if number != 70)])
    assert isinstance(claimed, ClaimReply)
    assert [kv.key for kv in claimed.kvs] == [b"taken/" + item for item in items]
    assert claimed.kvs[-1].value == b"done without trouble: 199"
    assert len(drops) == 4
    assert [kv.key for kv in packed.first(DONE, DONE_END, 2)] == [DONE + b"00070", DONE + b"00200"]
    assert packed.count == 441
    assert packed.lease_counts == {1: 221, 2: 220}


def test_no_block_is_rewritten_once_the_next_snapshot_has_no_room_for_more() -> None:
    """On a full disk, a snapshot that does not fit can never free the space of deleted keys."""
    feed = ended(640)
    store = feed.store
    assert OnDisk().save(store)
    feed.many(*[DeleteRange(DONE + b"%05d" % number) for number in range(0, 640, 10)])
    assert store.footprint.unsaved_bytes == 0
    store.pack(ALL, store.revision + 1, store.time_ms, unsaved_bytes_max=1)
    blocks = store._space.packed.blocks(b"", None)
    assert sum(isinstance(block.rest, bytes) for block in blocks) == 1
