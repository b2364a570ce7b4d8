"""How long jobs take in this worker. Short jobs are claimed and given to children ahead of time.

A single long job raises the mean considerably. An estimate that is too long costs a little speed,
but with one that is too short, jobs wait although another worker could run them.
"""

from collections import defaultdict
from collections.abc import Sequence

from coord.workers.worker.held_job import Answer

AHEAD_IN_CHILD_US = 4_000  # of work that waits in a child behind its running job
AHEAD_IN_CHILD_MAX = 256
AHEAD_IN_WORKER_US = 20_000  # of work per slot that waits in the worker
AHEAD_IN_WORKER_MAX = 1024  # enough to fill four children
SHORT_US = 500_000  # the start of a longer job is always recorded first
LONG_US = 100_000
INSTANT_US = 1_000
_WEIGHT = 0.1


class RunTimes:
    """Moving averages of run times."""

    def __init__(self) -> None:
        self._by_name_us: dict[str, float] = {}
        self._all_us = float("inf")

    def record(self, name: str, took_us: float, count: int = 1) -> None:
        """Add the mean run time of `count` jobs."""
        self._by_name_us[name] = _mean(self._by_name_us.get(name), took_us, count)
        previous_mean_us = None if self._all_us == float("inf") else self._all_us
        self._all_us = _mean(previous_mean_us, took_us, count)

    def record_all(self, answers: Sequence[Answer]) -> None:
        """Add the run times of attempts."""
        times_us: defaultdict[str, list[int]] = defaultdict(list)
        for held, outcome in answers:
            times_us[held.job.name].append(outcome.took_us)
        for name, samples_us in times_us.items():
            self.record(name, sum(samples_us) / len(samples_us), len(samples_us))

    def expected_us(self, name: str) -> float:
        """Return the mean run time of jobs of this name; infinite until one has ended."""
        return self._by_name_us.get(name, float("inf"))

    def is_long(self, name: str) -> bool:
        """Tell whether a job of this name may keep its slot for longer than others should wait."""
        return self._by_name_us.get(name, LONG_US) >= LONG_US

    def is_short(self, name: str) -> bool:
        """Tell whether jobs of this name are known to be short."""
        return self._by_name_us.get(name, SHORT_US) < SHORT_US

    def is_instant(self, name: str) -> bool:
        """Tell whether jobs of this name are known to take less time than a write to the store."""
        return self._by_name_us.get(name, INSTANT_US) < INSTANT_US

    @property
    def are_instant(self) -> bool:
        """Whether the recent jobs took less time than a write to the store does."""
        return self._all_us < INSTANT_US

    def depth(self, name: str) -> int:
        """Return how many jobs a child may have that runs a job of this name; 1 or more."""
        mean_us = self._by_name_us.get(name)
        if mean_us is None:
            return 1
        return max(1, min(AHEAD_IN_CHILD_MAX, int(AHEAD_IN_CHILD_US / max(mean_us, 1.0))))

    def ahead(self, slots: int) -> int:
        """Return how many jobs a worker may claim beyond its slots; 0 if jobs are long."""
        return min(AHEAD_IN_WORKER_MAX, int(slots * AHEAD_IN_WORKER_US / max(self._all_us, 1.0)))


def _mean(before_us: float | None, took_us: float, count: int) -> float:
    """Return the exponential moving average after `count` more jobs of `took_us` each."""
    if before_us is None:
        return float(took_us)
    return took_us + (1 - _WEIGHT) ** count * (before_us - took_us)
