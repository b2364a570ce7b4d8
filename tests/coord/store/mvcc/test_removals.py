"""Many keys removed at once: the work is left for later, and no answer shows that."""

from random import Random

import pytest

from coord.protocol.requests import DeleteRange, LeaseGrant, LeaseRevoke, Put, Range, Txn, WriteOp
from coord.store import footprint
from coord.store.mvcc import changes_by_key, keyspace, leases
from simulation.cluster.harness.feed import Feed
from simulation.cluster.harness.store_ops import Draws
from tests.coord.store.test_machine_twin import Twins

COUNT = 20_000
ALL = DeleteRange(b"k/", b"k0")


@pytest.mark.parametrize("removal", [ALL, LeaseRevoke(7), Txn((), (Put(b"a"), ALL, Put(b"z")))])
def test_versions_of_removed_keys_are_created_lazily(removal: WriteOp) -> None:
    feed = Feed()
    store, removals = feed.store, feed.store._space.removals
    feed.many(LeaseGrant(1000, 7), *(Put(b"k/%05d" % at, b"old", 7) for at in range(COUNT)))
    feed.many(*(Put(b"other/%d" % at) for at in range(9)))
    store.tidy(1)
    before, wanted, running = store.revision, b"".join(store.snapshot()), store.snapshot()

    feed.many(removal, Put(b"k/00005", b"new"), LeaseRevoke(7))
    assert store.mod_revision(b"k/00006") == 0
    assert store.read(Range(b"k/", b"k0")).count == 1  # type: ignore[union-attr]
    assert store.read(Range(b"k/00007", revision=before)).kvs[0].value == b"old"  # type: ignore[union-attr]
    assert store.read(Range(b"other/", b"p", 1, before)).count == 9  # type: ignore[union-attr]
    changes = store.changes(b"k/00008", b"k/00009", before + 1)
    assert changes is not None
    assert [store.event(*row).kv.key for row in changes] == [b"k/00008"]
    assert removals.left == COUNT - 4

    assert store.tidy(1)
    assert COUNT - 3000 < removals.left < COUNT - 1000
    assert b"".join(running) == wanted
    assert not all(store.tidy(1) for _ in range(20))
    assert len(store._space.latest) == store.key_count


@pytest.mark.parametrize("seed", range(8))
def test_unfinished_removals_never_show(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whatever reads all changes finishes the removals, so that is rare here."""
    monkeypatch.setattr(keyspace, "RUN_KEYS", 1 + seed % 2)
    monkeypatch.setattr(keyspace, "RUN_STEP_KEYS", 0)
    monkeypatch.setattr(keyspace, "PORTION_KEYS", 2)
    monkeypatch.setattr(leases, "SORTED_KEYS", 1 + seed % 4)
    monkeypatch.setattr(footprint, "_PORTION_CHANGES", 2)
    monkeypatch.setattr(changes_by_key, "PAGE_CHANGES", 3)
    random, twins, unfinished = Random(seed), Twins(), 0
    store, twin = twins.feed.store, twins.twin
    for step in range(800):
        draws = Draws(random, twin)
        twins.write(draws.write())
        twins.read(draws.read())
        twins.move_time(twins.feed.time_ms + random.randrange(20))
        unfinished += store._space.removals.left > 0
        if step % 17 == 0:
            for lease in twin.leases:
                assert sorted(store.lease_keys(lease)) == twin._keys_of(lease)
        if step % 40 == 39:
            first = max(twin.compact_revision, twin.revision - 20, 2)
            events = [each for at in range(first, twin.revision + 1) for each in twin.events(at)]
            found = [store.event(*row) for row in store.changes(b"b", b"r", first) or ()]
            assert found == [each for each in events if b"b" <= each.kv.key < b"r"]
            store.tidy(30)
    assert unfinished > 50
