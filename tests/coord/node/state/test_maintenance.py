"""Chores: when history is compacted, and whose alarm is lifted by whom."""

from typing import Any

import pytest

from coord.node.settings import NodeSettings
from coord.node.state.maintenance import Maintenance
from coord.protocol.frames import Batch
from coord.protocol.ids import ClusterId, NodeId
from coord.protocol.requests import Compact, DeleteRange, Put
from simulation.cluster.harness.feed import Feed

_SECOND_MS = 1000.0


def _maintenance(**bounds: Any) -> Maintenance:
    settings = NodeSettings(
        cluster=ClusterId(1),
        node=NodeId(1),
        name="n1",
        client_address="tcp://h:1",
        members={1: ("n1", "tcp://h:2")},
        **bounds,
    )
    return Maintenance(settings)


def _most_kept_bytes(maintenance: Maintenance, feed: Feed, writes: int, value_bytes: int) -> int:
    """Rewrite one key, compact when it is due; return the most that history ever had."""
    most = 0
    for _ in range(writes):
        feed.do(Put(b"k", bytes(value_bytes)))
        most = max(most, feed.store.footprint.past_bytes)
        compaction = maintenance.compaction_due(feed.store)
        if compaction is not None:
            feed.do(compaction)
    return most


def test_history_has_a_bound_in_bytes_however_few_revisions_it_is() -> None:
    maintenance = _maintenance(history_bytes=20_000_000)
    feed = Feed()
    assert 15_000_000 < _most_kept_bytes(maintenance, feed, 100, 500_000) < 21_000_000
    assert feed.store.revision - feed.store.compact_revision > 20


def test_a_revision_larger_than_the_bound_stays_until_another_follows() -> None:
    maintenance, feed = _maintenance(history_bytes=1_000_000), Feed()
    feed.many(*(Put(b"k%d" % number, bytes(100_000)) for number in range(30)))
    feed.do(DeleteRange(b"k", b"l"))
    large = feed.store.revision
    compaction = maintenance.compaction_due(feed.store)
    assert compaction is not None
    assert compaction.revision == large - 1
    feed.do(compaction)
    assert maintenance.compaction_due(feed.store) is None
    assert all(event.prev_kv for event in feed.store.events(large, large)[0])
    feed.do(Put(b"other"))
    assert maintenance.compaction_due(feed.store) == Compact(large)


def test_watches_get_a_minute_for_a_removal_larger_than_the_bound() -> None:
    maintenance, feed = _maintenance(history_bytes=1_000_000), Feed()
    feed.many(*(Put(b"k%d" % number, bytes(100)) for number in range(11_000)))
    large = feed.do(DeleteRange(b"k", b"l")).revision
    feed.many(Put(b"other"), Put(b"other"))
    assert not all(feed.store.tidy(1) for _ in range(20))
    assert maintenance.compaction_due(feed.store) == Compact(large - 1)
    feed.at(60_000)
    assert maintenance.compaction_due(feed.store) == Compact(large + 1)


def test_without_a_bound_in_bytes_only_revisions_count() -> None:
    feed = Feed()
    assert _most_kept_bytes(_maintenance(history_bytes=0), feed, 600, 500_000) > 299_000_000
    assert feed.store.compact_revision == 0


def test_while_a_disk_is_full_little_history_is_kept() -> None:
    maintenance, feed = _maintenance(), Feed()
    assert _most_kept_bytes(maintenance, feed, 100, 500_000) > 49_000_000
    compaction = maintenance.compaction_due(feed.store, is_disk_full=True)
    assert compaction is not None
    feed.do(compaction)
    assert feed.store.footprint.past_bytes < 5_000_000


def test_the_history_of_a_full_disk_fits_into_a_small_reserve() -> None:
    maintenance, feed = _maintenance(disk_reserve_bytes=16 * 2**20), Feed()
    assert _most_kept_bytes(maintenance, feed, 7, 500_000) > 2**21
    compaction = maintenance.compaction_due(feed.store, is_disk_full=True)
    assert compaction is not None
    feed.do(compaction)
    assert feed.store.footprint.past_bytes < 2**20


def test_a_follower_does_not_wait_for_ever_for_a_compaction_that_only_it_finds_due() -> None:
    maintenance, feed = _maintenance(), Feed()
    _most_kept_bytes(maintenance, feed, 20, 500_000)
    waits = [
        maintenance.expects_compaction(feed.store, now_ms) for now_ms in (0, 1_000, 3_000, 9_000)
    ]
    assert waits == [True, True, False, False]
    feed.do(Compact(3))
    assert maintenance.expects_compaction(feed.store, 9_000)


@pytest.mark.parametrize("is_one_revision", [True, False])
def test_a_deletion_of_few_large_values_stays_readable_for_a_minute(is_one_revision) -> None:
    maintenance = _maintenance(history_bytes=4_000_000)
    feed = Feed()
    keys = [b"a%02d" % number for number in range(60)]
    for key in keys:
        feed.do(Put(key, bytes(100_000)))
    assert maintenance.compaction_due(feed.store) is None
    before = feed.store.revision
    for delete in [DeleteRange(b"a", b"b")] if is_one_revision else map(DeleteRange, keys):
        feed.do(delete)
    feed.do(Put(b"later"))
    for _ in range(2):
        if compaction := maintenance.compaction_due(feed.store):
            feed.do(compaction)
    assert feed.store.compact_revision <= before
    feed.store.apply(feed.store.applied_index + 1, Batch(feed.store.time_ms + 60_000, ()))
    compaction = maintenance.compaction_due(feed.store)
    assert compaction is not None
    assert compaction.revision > before
