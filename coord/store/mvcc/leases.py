"""Leases, which expire in cluster time, and the keys attached to them.

Every lease has exactly one entry in a heap. A renewal only changes the deadline of the lease; its
heap entry is corrected when it reaches the top, so renewals are cheap. claims.py handles the keys
of a lease that ends.
"""

from collections.abc import Mapping
from heapq import heapify, heappop, heappush, heapreplace

import msgspec

from coord.errors import ErrorCode
from coord.protocol import limits
from coord.store.mvcc.lease_keys import SortedKeys
from coord.store.order import OrderedKeys
from coord.store.rejection import Rejection
from coord.store.scan import FrozenScan, next_int

_HEAP_SLACK = 1024  # heap entries of ended leases that are tolerated
SORTED_KEYS = 16_384  # a lease that has had more keys keeps them in order


class Lease(msgspec.Struct, gc=False):
    """A lease; `keys` is None until the first key is attached.

    Packed keys are not among them, and a set may still have keys of an unfinished removal; see
    `Keyspace.keys_of`.
    """

    ttl_ms: int
    deadline_ms: int
    keys: set[bytes] | SortedKeys | None = None


class LeaseState(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A lease in a snapshot; its keys name it themselves."""

    lease: int
    ttl_ms: int
    deadline_ms: int


def freeze_lease(lease_id: int, lease: Lease) -> LeaseState:
    """Return the snapshot form of a lease."""
    return LeaseState(lease_id, lease.ttl_ms, lease.deadline_ms)


LeaseScan = FrozenScan[int, Lease, LeaseState]


class Leases:
    """All living leases."""

    __slots__ = ("_heap", "_order", "_sorted", "packed_counts", "scans", "table")

    def __init__(self) -> None:
        self.table: dict[int, Lease] = {}
        self._order: OrderedKeys[int] = OrderedKeys()
        self._heap: list[tuple[int, int]] = []
        self._sorted: dict[int, SortedKeys] = {}
        self.scans: list[LeaseScan] = []
        self.packed_counts: Mapping[int, int] = {}
        """The number of packed keys of each lease that has any."""

    @classmethod
    def restored(cls, states: list[LeaseState]) -> Leases:
        """Build from snapshot rows in ascending order of id."""
        leases = cls()
        leases.table = {row.lease: Lease(row.ttl_ms, row.deadline_ms) for row in states}
        leases._order = OrderedKeys.of_sorted([row.lease for row in states])
        leases._heap = [(row.deadline_ms, row.lease) for row in states]
        heapify(leases._heap)
        return leases

    def scan(self) -> LeaseScan:
        """Start a scan over all current leases; the caller must remove it from `scans`."""
        scan: LeaseScan = FrozenScan(self._order, self.table, freeze_lease, 0, next_int)
        self.scans.append(scan)
        return scan

    def grant(self, lease_id: int, ttl_ms: int, now_ms: int) -> int:
        """Create a lease.

        Returns:
            The granted time to live in milliseconds, at least LEASE_TTL_MS_MIN.

        Raises:
            Rejection: the id is in use, the time is too long, or there are too many leases.
        """
        if ttl_ms > limits.LEASE_TTL_MS_MAX:
            raise Rejection(
                ErrorCode.LEASE_TTL_TOO_LARGE,
                f"{ttl_ms} ms; at most {limits.LEASE_TTL_MS_MAX} ms",
            )
        if lease_id in self.table:
            raise Rejection(ErrorCode.LEASE_EXISTS, f"lease {lease_id}")
        if len(self.table) >= limits.LEASES_MAX:
            raise Rejection(ErrorCode.TOO_MANY_LEASES, f"at most {limits.LEASES_MAX} at once")
        ttl_ms = max(ttl_ms, limits.LEASE_TTL_MS_MIN)
        for scan in self.scans:
            scan.before_change(lease_id, None)
        deadline_ms = now_ms + ttl_ms
        self.table[lease_id] = Lease(ttl_ms, deadline_ms)
        self._order.add(lease_id)
        heappush(self._heap, (deadline_ms, lease_id))
        return ttl_ms

    def renew(self, lease_id: int, now_ms: int) -> int:
        """Renew a lease; return its time to live, or 0 if it does not exist."""
        lease = self.table.get(lease_id)
        if lease is None:
            return 0
        for scan in self.scans:
            scan.before_change(lease_id, lease)
        lease.deadline_ms = now_ms + lease.ttl_ms
        return lease.ttl_ms

    def drop(self, lease_id: int) -> None:
        """Remove a lease whose keys were deleted."""
        lease = self.table[lease_id]
        self._sorted.pop(lease_id, None)
        for scan in self.scans:
            scan.before_change(lease_id, lease)
        del self.table[lease_id]
        self._order.remove(lease_id)
        if len(self._heap) > 2 * len(self.table) + _HEAP_SLACK:
            self._heap = [(left.deadline_ms, key) for key, left in self.table.items()]
            heapify(self._heap)

    def attach(self, lease_id: int, key: bytes) -> None:
        """Attach a key to a lease.

        Raises:
            Rejection: the lease already has LEASE_KEYS_MAX keys.
        """
        lease = self.table[lease_id]
        if lease.keys is None:
            lease.keys = set()
        count = len(lease.keys)
        if count + self.packed_counts.get(lease_id, 0) >= limits.LEASE_KEYS_MAX:
            raise Rejection(
                ErrorCode.TOO_MANY_LEASES,
                f"lease {lease_id} already has {limits.LEASE_KEYS_MAX} keys; use another lease",
            )
        if count >= SORTED_KEYS and type(lease.keys) is set:
            lease.keys = self._sorted[lease_id] = SortedKeys(lease.keys)
        lease.keys.add(key)

    def try_attach_all(self, lease_id: int, keys: list[bytes]) -> bool:
        """Attach keys in one step, if the lease has a set with room for them; tell if it has."""
        attached = self.table[lease_id].keys
        most = min(SORTED_KEYS, limits.LEASE_KEYS_MAX - self.packed_counts.get(lease_id, 0))
        if type(attached) is not set or len(attached) + len(keys) > most:
            return False
        attached.update(keys)
        return True

    def detach(self, lease_id: int, key: bytes) -> None:
        """Detach a key from its lease."""
        keys = self.table[lease_id].keys
        assert keys is not None, "an attached key is known to its lease"
        keys.remove(key)

    def detach_all(self, lease_id: int, keys: list[bytes]) -> None:
        """Detach keys of a lease, given in ascending order."""
        lease = self.table[lease_id]
        attached = lease.keys
        assert attached is not None, "an attached key is known to its lease"
        bits = len(attached).bit_length()
        attached.difference_update(keys)
        # Even an empty set keeps its table, which is half as large as the packed keys.
        if type(attached) is set and len(attached).bit_length() < bits:
            lease.keys = set(attached)

    def detach_range(self, low: bytes, high: bytes | None) -> None:
        """Detach the keys of [low, high) from the leases that keep theirs in order."""
        for keys in self._sorted.values():
            keys.remove_range(low, high)

    def detach_removed(self, lease_id: int, key: bytes) -> None:
        """Detach a key of a large removal, unless `detach_range` or `drop` has done so."""
        if keys := self.unsorted_keys(lease_id):
            keys.discard(key)

    def unsorted_keys(self, lease_id: int) -> set[bytes]:
        """Return the keys of a lease if it has them as a set, else none."""
        lease = self.table.get(lease_id)
        return lease.keys if lease is not None and type(lease.keys) is set else set()

    def needs_exact_keys(self, lease_id: int) -> bool:
        """Whether the next `attach` puts the keys of a lease in order, or may refuse."""
        count = len(self.unsorted_keys(lease_id))
        packed = self.packed_counts.get(lease_id, 0)
        return count >= SORTED_KEYS or count + packed >= limits.LEASE_KEYS_MAX

    def reattach(self, lease_id: int, key: bytes) -> None:
        """Attach a key to its lease again, to undo `detach` or after unpacking it."""
        lease = self.table[lease_id]
        if lease.keys is None:
            lease.keys = set()
        lease.keys.add(key)

    def next_deadline_ms(self) -> int | None:
        """Return the time of the next expiry, None without leases."""
        heap = self._heap
        table = self.table
        while heap:
            deadline_ms, lease_id = heap[0]
            lease = table.get(lease_id)
            if lease is None or lease.deadline_ms < deadline_ms:
                heappop(heap)  # ended, or created again with a heap entry of its own
            elif lease.deadline_ms > deadline_ms:
                heapreplace(heap, (lease.deadline_ms, lease_id))
            else:
                return deadline_ms
        return None

    def next_due(self, now_ms: int) -> int | None:
        """Return the lease that expired first by `now_ms`, by id in a tie; None if none did."""
        deadline_ms = self.next_deadline_ms()
        if deadline_ms is None or deadline_ms > now_ms:
            return None
        return self._heap[0][1]

    def soonest_first(self) -> list[int]:
        """Return all lease ids in order of expiry, then of id."""
        return sorted(self.table, key=lambda lease: (self.table[lease].deadline_ms, lease))
