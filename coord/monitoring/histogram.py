"""A histogram that is cheap to update: two additions and one search."""

from bisect import bisect_left


class Histogram:
    """The number of values per bucket. One thread at a time may write; any thread may read."""

    __slots__ = ("bounds", "counts", "total")

    def __init__(self, bounds: tuple[float, ...]) -> None:
        """Create an empty histogram.

        Args:
            bounds: upper bounds of the buckets, ascending; another bucket counts larger values.
        """
        assert list(bounds) == sorted(set(bounds)), "bounds rise"
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.total = 0.0
        """The sum of all values."""

    def observe(self, value: float, times: int = 1) -> None:
        """Count a value."""
        self.counts[bisect_left(self.bounds, value)] += times
        self.total += value * times


def doubling(first: float, count: int) -> tuple[float, ...]:
    """Return `count` bounds, each twice the one before."""
    return tuple(first * 2**step for step in range(count))
