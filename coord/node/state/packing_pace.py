"""Gives the packing of keys its share of the loop's time, and knows which keys are idle."""

from collections import deque

from coord.store.machine import Store
from coord.store.packer import PackingSettings

_SAMPLES = 30  # of the revision, during the time that a key must be idle
_EXCESS_PARTS = 8  # one more step for each such part of the limit beyond it
_STEPS_MAX = 4  # per tick, of two milliseconds each


class PackingPace:
    """One step per tick, and more while they find keys to pack and there are far too many."""

    def __init__(self, packing: PackingSettings) -> None:
        self.steps = 0
        """How many are left until the next tick."""
        self._packing = packing
        self._revisions: deque[tuple[float, int]] = deque()  # with the time at which each was seen
        self.has_begun = False
        """Whether the store has ever been large enough; most are not."""
        self._idle_revision = 0  # this one and all before are old enough

    def tick(self, store: Store, now_ms: float) -> None:
        """Allow the steps of one tick."""
        packing, revisions = self._packing, self._revisions
        if not revisions or now_ms - revisions[-1][0] >= packing.idle_ms / _SAMPLES:
            revisions.append((now_ms, store.revision))
        while revisions and now_ms - revisions[0][0] >= packing.idle_ms:
            self._idle_revision = revisions.popleft()[1]
        most, packed = packing.unpacked_keys, store.packed_count
        excess = max(store.key_count - packed - most, 0) if most else 0
        self.has_begun |= bool(excess or packed)
        more = excess and _EXCESS_PARTS * excess // most
        self.steps = min(1 + more, _STEPS_MAX) if self.has_begun else 0

    def go_on(self, store: Store, time_ms: int) -> None:
        """Do one of the steps; `time_ms` is the cluster time."""
        packed = store.packed_count
        has_more = store.pack(self._packing, self._idle_revision + 1, time_ms)
        self.steps = self.steps - 1 if has_more and store.packed_count != packed else 0
