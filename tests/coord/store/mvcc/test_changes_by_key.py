"""Looking changes up by key agrees with reading all of history, wherever one starts."""

from random import Random

import pytest

from coord.protocol.requests import Compact, DeleteRange, Put, Txn
from coord.store.mvcc import keyspace
from coord.store.mvcc.changes_by_key import PAGE_CHANGES
from coord.store.spans import high_of
from coord.store.state_machine import Store
from simulation.cluster.harness.feed import Feed


def looked_up(
    store: Store, key: bytes, end: bytes, revision: int, place: int
) -> list[tuple[int, int]]:
    while (found := store.changes(key, end, revision, place)) is None:
        pass
    return list(found)


def read_through(
    store: Store, key: bytes, end: bytes, revision: int, place: int
) -> list[tuple[int, int]]:
    high = high_of(end) if end else key + b"\0"
    return [
        (number, at)
        for number, events in enumerate(store.events(revision, store.revision), max(revision, 2))
        for at, event in enumerate(events)
        if event.kv.key >= key and (high is None or event.kv.key < high)
        if (number, at) >= (revision, place)
    ]


@pytest.mark.parametrize("seed", range(6))
def test_lookup_by_key_matches_a_full_scan(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keyspace, "RUN_KEYS", [1, 10, 1000][seed % 3])
    monkeypatch.setattr(keyspace, "RUN_STEP_KEYS", 0)
    random = Random(seed)
    feed = Feed()

    def name() -> bytes:
        return b"%03d" % random.randrange(300)

    for _ in range(60):
        feed.many(*(Put(name()) for _ in range(random.randrange(60))))
        names = {name() for _ in range(random.randrange(1, 200))}
        feed.do(Txn(success=tuple(Put(each) for each in sorted(names))))
        if random.random() < 0.3:
            feed.do(DeleteRange(name(), b"\0"))
        if random.random() < 0.3:
            feed.do(Compact(random.randrange(feed.store.compact_revision + 1, feed.store.revision)))
            while feed.store.tidy(100):
                pass
        for _ in range(random.choice([0, 0, 5])):
            first = random.randrange(max(feed.store.compact_revision, 2), feed.store.revision + 2)
            place = random.choice([0, 0, 3, 100])
            key, end = sorted([name(), name()])
            for span in ((key, b""), (key, end + b"~"), (key, b"\0"), (b"0", b"\0")):
                found = looked_up(feed.store, *span, first, place)
                assert found == read_through(feed.store, *span, first, place)
                for revision, at in found[:3]:
                    event = feed.store.event(revision, at)
                    assert event == feed.store.events(revision, revision)[0][at]


def test_a_long_history_is_sorted_a_part_at_a_time_and_only_once() -> None:
    feed = Feed()
    for _ in range(50):
        feed.many(*(Put(b"k%d" % at) for at in range(PAGE_CHANGES)))
    tries = 1
    while feed.store.changes(b"a", b"b", 2) is None:
        tries += 1
    assert tries > 3
    assert feed.store.changes(b"a", b"b", 2) is not None
    feed.do(Put(b"a"))
    assert feed.store.changes(b"a", b"b", 2) is not None
