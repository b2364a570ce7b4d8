"""Limits the bytes of the jobs that a worker prefetches, and of outcomes that are not yet stored.

Every member keeps a claimed job in memory, and the worker also keeps its result. Small values are
not tracked, because the limits on the number of jobs are enough for them.
"""

from collections.abc import Iterable, Mapping, Sequence

from coord.protocol.model import KeyValue
from coord.workers.worker.held_job import Claim, Decision, End, HeldJob, RetryLater, claim_of

HELD_BYTES_MAX = 8 * 1024 * 1024  # above this, jobs are claimed only for slots that have no job
UNCOMMITTED_BYTES_MAX = 32 * 1024 * 1024  # above this, no further job is started
SMALL_BYTES = 2 * 1024


class _Sizes:
    """The sizes of one kind of value, by claim."""

    def __init__(self) -> None:
        self.total_bytes = 0
        self.recent_bytes = 0
        """The average size of the values that were added last; 0 if they were small."""
        self._by_claim: dict[Claim, int] = {}

    def add(self, large: list[tuple[KeyValue, int]], count: int) -> None:
        """Track the `large` values (claim and bytes) among `count` new values."""
        added_bytes = 0
        for kv, size_bytes in large:
            self.total_bytes += size_bytes - self._by_claim.get(claim_of(kv), 0)
            self._by_claim[claim_of(kv)] = size_bytes
            added_bytes += size_bytes
        self.recent_bytes = added_bytes // count if added_bytes else 0

    def remove(self, jobs: Iterable[HeldJob]) -> None:
        if self._by_claim:
            self.total_bytes -= sum(self._by_claim.pop(claim_of(held.kv), 0) for held in jobs)


class HeldBytes:
    """The sizes of the jobs and outcomes that one session holds."""

    def __init__(self) -> None:
        self._jobs = _Sizes()
        self._outcomes = _Sizes()

    @property
    def is_congested(self) -> bool:
        """Whether outcomes must be stored before another job may start."""
        return self._outcomes.total_bytes > UNCOMMITTED_BYTES_MAX

    def room(self, unfinished_jobs: int) -> int | None:
        """Return how many more jobs like the recent ones fit; None if those were all small.

        Space is reserved for the outcomes of the held jobs that have not finished.
        """
        free_bytes = HELD_BYTES_MAX - self._jobs.total_bytes - self._outcomes.total_bytes
        free_bytes -= unfinished_jobs * self._outcomes.recent_bytes
        if free_bytes <= 0:
            return 0
        job_bytes = self._jobs.recent_bytes + self._outcomes.recent_bytes
        return free_bytes // job_bytes if job_bytes else None

    def add_jobs(self, kvs: Sequence[KeyValue]) -> None:
        """Count jobs that were just claimed."""
        self._jobs.add([(kv, len(kv.value)) for kv in kvs if len(kv.value) > SMALL_BYTES], len(kvs))

    def add_outcomes(
        self, decisions: Sequence[tuple[HeldJob, Decision]], log_bytes: Mapping[HeldJob, int]
    ) -> None:
        """Count outcomes that are about to be stored, and the log pages that they wait for."""
        large_outcomes = []
        for held, decision in decisions:
            size_bytes = log_bytes.get(held, 0) if log_bytes else 0
            if type(decision) is End:
                outcome = decision.ending
                size_bytes += len(outcome.result) + len(outcome.result_msgpack) + len(outcome.log)
                if decision.pages or decision.spawned:
                    size_bytes += sum(map(len, decision.pages))
                    size_bytes += sum(len(spawned.value) for spawned in decision.spawned)
                if held.spawn_pages is not None:
                    size_bytes += held.spawn_pages.size_bytes
            elif type(decision) is RetryLater:
                size_bytes += len(decision.attempt.log) + len(decision.attempt.cause)
            if size_bytes > SMALL_BYTES:
                large_outcomes.append((held.kv, size_bytes))
        self._outcomes.add(large_outcomes, len(decisions))

    def remove(self, jobs: Sequence[HeldJob]) -> None:
        """Stop counting jobs whose outcomes the store has answered."""
        self._jobs.remove(jobs)
        self._outcomes.remove(jobs)
