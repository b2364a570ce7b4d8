"""Measures the longest loop iteration of the last one to two minutes."""

_WINDOW_MS = 60_000.0


class LoopLatency:
    """The longest iteration; written by the loop, read by any thread."""

    __slots__ = ("_before_ms", "_now_ms", "_until_ms")

    def __init__(self) -> None:
        self._now_ms = self._before_ms = 0.0
        self._until_ms = 0.0

    @property
    def longest_ms(self) -> float:
        """The longest iteration of this minute and the previous one."""
        return max(self._now_ms, self._before_ms)

    def record(self, took_ms: float, ended_ms: float) -> None:
        """Record an iteration."""
        if ended_ms >= self._until_ms:
            # After a pause of more than a minute, earlier values are discarded.
            is_recent = ended_ms < self._until_ms + _WINDOW_MS
            self._before_ms = self._now_ms if is_recent else 0.0
            self._now_ms = took_ms
            self._until_ms = ended_ms + _WINDOW_MS
        elif took_ms > self._now_ms:
            self._now_ms = took_ms
