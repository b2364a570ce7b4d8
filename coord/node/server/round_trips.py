"""Measures the round-trip times of heartbeats to other members."""

from coord.monitoring.histogram import Histogram, doubling


class RoundTrips:
    """Times in seconds by peer; written by the loop, read by any thread."""

    def __init__(self) -> None:
        self._by_peer: dict[int, Histogram] = {}

    @property
    def by_peer(self) -> dict[int, Histogram]:
        """Node id to the times of its answers."""
        return dict(self._by_peer)

    def record(self, peer: int, took_ms: float) -> None:
        """Record an answer."""
        if peer not in self._by_peer:
            self._by_peer[peer] = Histogram(doubling(0.0001, 16))
        self._by_peer[peer].observe(took_ms / 1000)
