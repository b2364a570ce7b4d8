"""Measures how far a member has got with the entries that it missed, and estimates the rest."""

from collections import deque

from coord.protocol.requests import CatchUpStatus

_SAMPLE_MS = 1_000.0
_SAMPLES = 30  # the rate differs between kinds of entries, and a replay pauses for snapshots


class CatchUp:
    """The progress since the member fell behind or started."""

    def __init__(self) -> None:
        self._first_index = 0
        self._samples: deque[tuple[float, int]] = deque(maxlen=_SAMPLES)  # time, entries left
        self.status: CatchUpStatus | None = None
        """None while the member is not catching up."""

    def record(self, applied_index: int, last_index: int, now_ms: float) -> None:
        """Note the position of a member that has to reach `last_index`, which may grow."""
        left = max(last_index - applied_index, 0)
        samples = self._samples
        if not samples:
            self._first_index = applied_index
        if not samples or now_ms - samples[-1][0] >= _SAMPLE_MS:
            samples.append((now_ms, left))
        # The gain on the leader counts, because new writes have to be applied too.
        since_ms, left_before = samples[0]
        gained = left_before - left
        is_known = gained > 0 and len(samples) > 1
        left_ms = round(left * (now_ms - since_ms) / gained) if is_known else -1
        self.status = CatchUpStatus(applied_index - self._first_index, left, left_ms)

    def end(self) -> None:
        """Note that the member has caught up, or gets a snapshot instead."""
        self._samples.clear()
        self.status = None
