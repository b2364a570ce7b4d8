"""Estimates how long a restart would need to apply the log, and when a snapshot is worth its cost.

The size of the log does not tell: a byte of jobs takes several times as long as a byte of puts.
"""

from coord.store.footprint import Footprint

_LOOK_MS = 1_000.0
_QUIET_SHARE = 0.1  # of the time spent on applying entries, below which a member has time to spare
# A snapshot follows the last one only after so many times its own duration.
_QUIET_PAUSES, _BUSY_PAUSES = 5, 25
# Above this share, applying limits the rate of writes, so that a snapshot would slow them. It must
# then save a restart so many times its own duration.
_FULL_SHARE, _FULL_GAIN = 0.25, 25


class ReplayTime:
    """The time spent on applying entries since the newest snapshot began."""

    def __init__(self, limit_ms: int) -> None:
        """Want a snapshot from `limit_ms` on; 0: never."""
        self.spent_ms = 0.0
        self._limit_ms = limit_ms
        self._now_ms = 0.0
        self._since_ms: float | None = None
        self._looked = (0.0, 0.0)  # when, and `spent_ms` then
        self._share = _QUIET_SHARE  # of the last second
        self._took_ms = 0.0  # the last snapshot, which a slow disk makes longer than estimated

    def tick(self, now_ms: float) -> None:
        """Note the time."""
        self._now_ms = now_ms
        if self._since_ms is None:
            self._since_ms, self._looked = now_ms, (now_ms, 0.0)
        looked_ms, spent_ms = self._looked
        if now_ms - looked_ms >= _LOOK_MS:
            self._share = (self.spent_ms - spent_ms) / (now_ms - looked_ms)
            self._looked = (now_ms, self.spent_ms)

    def restart(self) -> None:
        """Note that a snapshot begins."""
        self._looked = (self._now_ms, 0.0)
        self._since_ms, self.spent_ms, self._share = self._now_ms, 0.0, _QUIET_SHARE

    def ended(self) -> None:
        """Note that the snapshot is over."""
        self._took_ms = self._now_ms - (self._since_ms or self._now_ms)

    def is_due(self, footprint: Footprint, is_packed: bool) -> bool:
        """Whether the replay is too long, and a snapshot of this store can be afforded now."""
        if not 0 < self._limit_ms <= self.spent_ms or self._since_ms is None:
            return False
        cost_ms = footprint.snapshot_ms(is_packed)
        if self._share > _FULL_SHARE and self.spent_ms < _FULL_GAIN * cost_ms:
            return False
        pauses = _QUIET_PAUSES if self._share < _QUIET_SHARE else _BUSY_PAUSES
        return self._now_ms - self._since_ms >= pauses * max(cost_ms, self._took_ms)
