"""Chooses the seeds of a simulator's run: a fixed number, and more while there is time."""

import time
from collections.abc import Iterator

SECONDS_HELP = "Continue with further seeds until this many seconds have passed."


def seeds_for(first: int, at_least: int, seconds: float) -> Iterator[int]:
    """Yield consecutive seeds. The time never reduces their number, which the coverage needs."""
    end = time.monotonic() + seconds
    seed = first
    while seed < first + at_least or time.monotonic() < end:
        yield seed
        seed += 1
