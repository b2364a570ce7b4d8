"""The keys as of a revision: equal bytes wherever that revision was passed, whatever came since."""

from random import Random

import pytest

from coord.errors import Refused
from coord.protocol.requests import Compact, DeleteRange, Put
from simulation.cluster.checks.reference_store import DumbStore
from simulation.cluster.harness.feed import Feed
from simulation.cluster.harness.store_ops import Draws


def _content(feed: Feed, revision: int) -> bytes:
    return b"".join(feed.store.content(revision))


@pytest.mark.parametrize("seed", range(20))
def test_content_of_a_past_revision_is_unchanged(seed: int) -> None:
    feed, draws = Feed(), Draws(Random(seed), DumbStore())
    for _ in range(60):
        feed.do(draws.write())
    kept = feed.store.revision
    then = _content(feed, kept)
    under_way = feed.store.content(kept)
    parts = []
    for _ in range(200):
        write = draws.write()
        if not isinstance(write, Compact):
            feed.do(write)
        parts.append(next(under_way, b""))
    assert feed.store.revision > kept
    assert b"".join([*parts, *under_way]) == then
    assert _content(feed, kept) == then == _content(feed.restored(), kept)
    assert _content(feed, feed.store.revision) != then


def test_one_value_makes_a_difference() -> None:
    stores = [Feed(), Feed()]
    for number, feed in enumerate(stores):
        feed.many(Put(b"a", b"1"), Put(b"b", b"%d" % number), Put(b"c"))
    assert _content(stores[0], 2) == _content(stores[1], 2)
    assert _content(stores[0], 3) != _content(stores[1], 3)


def test_past_content_includes_keys_deleted_since() -> None:
    feed = Feed()
    feed.many(Put(b"a"), Put(b"b"), Put(b"c"))
    then = _content(feed, 4)
    feed.many(DeleteRange(b"b"), Put(b"a", b"new"))
    assert _content(feed, 4) == then


def test_a_revision_that_is_gone_or_to_come_is_refused() -> None:
    feed = Feed()
    feed.many(Put(b"a"), Put(b"a"), Put(b"a"), Compact(3))
    for revision in (2, 5):
        with pytest.raises(Refused):
            feed.store.content(revision)


def test_finished_content_scan_pins_no_history() -> None:
    feed = Feed()
    for _ in range(3000):
        feed.do(Put(b"a"))
    under_way = feed.store.content(feed.store.revision)
    feed.do(Compact(2900))
    assert not feed.store.tidy(10)
    for _ in under_way:
        continue
    assert feed.store.tidy(10)


def test_compacted_history_can_be_freed_during_a_content_scan() -> None:
    feed = Feed()
    for number in range(12):
        for _ in range(1_000):
            feed.do(Put(b"%02d" % number))
    revision = 5_000
    then = _content(feed, revision)
    feed.do(Compact(4_500))
    under_way = feed.store.content(revision)
    parts = [next(under_way)]
    while feed.store.tidy(1_000):
        continue
    assert b"".join([*parts, *under_way]) == then
