"""Gives the packing of keys its share of the loop's time, and knows which keys are idle."""

from collections import deque
from sys import maxsize

import attrs

from coord.protocol.limits import MIB
from coord.store.mvcc.packer import PackingSettings
from coord.store.state_machine import Store

_SAMPLES = 30  # of the revision, during the time that a key must be idle
_EXCESS_PARTS = 8  # one more step for each such part of the limit beyond it
_EARLY_SHARE = 8  # of the limit, from which keys that were written once under a lease go to disk
# Large values cause frequent snapshots, each of which visits all unpacked keys.
_UNPACKED_LARGE_BYTES = 64 * MIB
_STEPS_MAX = 4  # per tick, of two milliseconds each


class PackingPace:
    """One step per tick, and more while they find keys to pack and there are far too many."""

    def __init__(self, packing: PackingSettings) -> None:
        self.steps = 0
        """How many are left until the next tick."""
        self._packing = self._usual = packing
        self._eager = attrs.evolve(
            packing, unpacked_keys=min(packing.unpacked_keys, 1), lease_lead_ms=0
        )
        self._early = attrs.evolve(packing, unpacked_keys=-(-packing.unpacked_keys // _EARLY_SHARE))
        self._large = attrs.evolve(packing, unpacked_keys=min(packing.unpacked_keys, 1))
        self._never = attrs.evolve(packing, unpacked_keys=0)
        self._samples: deque[tuple[float, int, int]] = deque()  # time, revision, number of keys
        self.has_begun = False
        """Whether the store has ever been large enough; most are not."""
        self.has_more = False
        """Whether the last step has left work, or more keys can be packed since."""
        self._idle_revision = 0  # this one and all before are old enough
        self._packable_below = 0

    def tick(
        self, store: Store, now_ms: float, is_tight: bool = False, lacks_disk: bool = False
    ) -> None:
        """Allow the steps of one tick. While memory is tight, all that can be packed is.

        Otherwise nothing is if the disk is nearly full: packing writes a key a second time.
        """
        self._packing = self._eager if is_tight else self._usual
        is_crowded = self._packing.is_crowded(store.key_count - store.packed_count)
        if store.inventory.used_bytes and not (is_tight or is_crowded):
            has_many_large = store.footprint.unpacked_large_disk_bytes > _UNPACKED_LARGE_BYTES
            self._packing = self._large if has_many_large else self._early
        if lacks_disk and not is_tight:
            self._packing = self._never
        self._sample(store, now_ms)
        most = self._packing.unpacked_keys
        packed = store.packed_count
        excess = max(store.key_count - packed - most, 0) if most else 0
        self.has_begun |= bool(excess or packed)
        more = excess and _EXCESS_PARTS * excess // most
        self.steps = min(1 + more, _STEPS_MAX) if self.has_begun else 0
        before = self._packable_below
        self._packable_below = store.packable_below
        self.has_more |= self.has_begun and before != self._packable_below

    def _sample(self, store: Store, now_ms: float) -> None:
        """Find the keys that are idle: old enough, or older than as many new keys as may stay.

        By time alone, the memory of a bulk load would grow with its rate.
        """
        packing = self._usual
        samples = self._samples
        if not samples or now_ms - samples[-1][0] >= packing.idle_ms / _SAMPLES:
            samples.append((now_ms, store.revision, store.key_count))
        while samples:
            at_ms, revision, keys = samples[0]
            if now_ms - at_ms < packing.idle_ms and not packing.is_crowded(store.key_count - keys):
                break
            self._idle_revision = revision
            samples.popleft()

    def go_on(self, store: Store, time_ms: int, unsaved_bytes_max: int = maxsize) -> None:
        """Do one of the steps; see `Store.pack`."""
        packed = store.packed_count
        idle = store.revision if self._packing is self._eager else self._idle_revision
        if self._packing is self._early or self._packing is self._large:
            idle = 0
        self.has_more = has_more = store.pack(self._packing, idle + 1, time_ms, unsaved_bytes_max)
        self.steps = max(self.steps - 1, 0) if has_more and store.packed_count != packed else 0

    def hurry(self, store: Store) -> bool:
        """Do a step out of turn, as while memory is tight; return whether there may be more."""
        return store.pack(self._eager, store.revision + 1, store.time_ms)
