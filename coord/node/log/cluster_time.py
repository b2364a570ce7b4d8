"""Cluster time: the replicated clock for leases.

The leader adds a timestamp to every entry. It continues from the last applied timestamp, at the
rate of its own monotonic clock. Without a leader, the time does not advance. Nor does it while the
leader is too busy to read what arrives, or is suspended: renewals that came in time must be applied
before their leases end. Wall clocks are not used.
"""

from math import inf


class ClusterTime:
    """Derives increasing timestamps from a node's monotonic clock.

    Between two calls of restart(), the time at the start of iterations never goes back.
    """

    def __init__(self, turn_ms: float = inf) -> None:
        """Start at 0; an iteration of the loop counts for at most `turn_ms`."""
        self._turn_ms = turn_ms
        self._base_ms = 0
        self._since_ms = 0.0
        self._read_ms = 0.0  # when the last iteration started

    def restart(self, stamp_ms: int, now_ms: float) -> None:
        """Continue from exactly `stamp_ms` at local time `now_ms`.

        A follower does this at every entry that it applies. A new leader does it once, after
        applying the first entry of its term, and then creates the timestamps itself.
        """
        self._base_ms = stamp_ms
        self._since_ms = now_ms

    def begin_turn(self, now_ms: float, idle_ms: float = 0.0) -> None:
        """Start an iteration of the loop, which will read what has arrived since the last one.

        `idle_ms` is a sleep that the loop has chosen, which is not a stall.
        """
        missed_ms = now_ms - max(self._read_ms, self._since_ms) - self._turn_ms - idle_ms
        if missed_ms > 0:
            self._since_ms += missed_ms
        self._read_ms = now_ms

    def counted_until_ms(self, now_ms: float) -> float:
        """Return the local time up to which the running iteration counts, for `reckon_ms`."""
        return min(now_ms, max(self._read_ms, self._since_ms) + self._turn_ms)

    def reckon_ms(self, now_ms: float) -> int:
        """Return this node's estimate of the cluster time."""
        return self._base_ms + max(0, int(now_ms - self._since_ms))
