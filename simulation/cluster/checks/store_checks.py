"""Checks that nodes with the same applied entries have identical stores."""

from collections import Counter
from itertools import islice

from coord.store.state_machine import Store
from simulation.cluster.violation import Violation

# A digest is as expensive as a hundred iterations, so only every 13th index is checked.
_SAMPLE = 13


class StoreChecks:
    """The digests of stores at each index, over all nodes and the whole run."""

    def __init__(self) -> None:
        self.digests: dict[int, bytes] = {}
        self._shapes: dict[int, tuple[int, int, int, int, int]] = {}
        self._seen: dict[int, tuple[Store, int]] = {}
        self.revision = 1
        """The newest revision on any node."""
        self.seen_ms: dict[int, float] = {}
        """The time at which each revision was first seen."""
        self.packing: Counter[str] = Counter()
        """How often keys were packed and unpacked, and stores were loaded with packed keys."""
        self._packed: dict[int, int] = {}

    def observe(self, number: int, store: Store, now_ms: float) -> None:
        """Check a node's store after an iteration."""
        index = store.applied_index
        seen_store, seen_index = self._seen.get(number, (None, -1))
        self._count_packing(number, store, is_new=seen_store is not store)
        if seen_store is store and seen_index == index:
            return
        self._seen[number] = (store, index)
        self.glimpse(store, now_ms)
        shape = (
            int(store.revision),
            int(store.compact_revision),
            store.time_ms,
            store.key_count,
            store.lease_count,
        )
        known = self._shapes.setdefault(index, shape)
        if known != shape:
            raise Violation(f"node {number}: store at {index} is {shape}, elsewhere {known}")
        if index % _SAMPLE == 0:
            self.compare(number, store)

    def _count_packing(self, number: int, store: Store, is_new: bool) -> None:
        packed = store.packed_count
        more = packed - self._packed.get(number, 0)
        self._packed[number] = packed
        self.packing["iterations with history on disk"] += store.has_evicted_history
        self.packing["iterations with keys on disk"] += bool(store.inventory.pages)
        if is_new:
            self.packing["stores loaded from parts"] += bool(store.inventory.used_bytes)
            self.packing["stores loaded with packed keys"] += packed > 0
        elif more:
            self.packing["keys packed" if more > 0 else "keys unpacked"] += abs(more)
            _check_newest_key_is_unpacked(number, store)

    def glimpse(self, store: Store, now_ms: float) -> None:
        """Record the revisions visible in a store, possibly within an entry."""
        while self.revision < store.revision:
            self.revision += 1
            self.seen_ms[self.revision] = now_ms

    def compare(self, number: int, store: Store) -> None:
        """Compare the digest of a store with all others at the same index."""
        index = int(store.applied_index)
        digest = store.digest()
        if self.digests.setdefault(index, digest) != digest:
            raise Violation(f"node {number}: store at {index} differs from another node's")


def _check_newest_key_is_unpacked(number: int, store: Store) -> None:
    """Check that the keys of the history are not packed, using the last change as a sample.

    A snapshot with such a key cannot be loaded, but few runs would happen to load that snapshot.
    """
    space = store._space
    history = space.history
    if space.pending or history.revision < history.kept_from:
        return
    changes = list(islice(history.changes_since(history.revision), 2))
    if len(changes) == 1 and (kv := changes[0][0]).version and kv.key not in space.latest:
        raise Violation(f"node {number}: store has packed {kv.key!r}, which is in its history")
