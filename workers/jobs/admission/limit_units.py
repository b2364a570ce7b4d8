"""How a rule counts, for the steward and for producers alike: bursts, and the costs of jobs."""

import math

from coord.workers.jobs.job import Job

NUMBER_MAX = 1_000_000_000
BURST_MS = 50  # default burst: what the rate allows in this time, the interval of the steward


def burst_of(rate: int, period_ms: int, burst: int) -> int:
    """Return how many units start at once after a quiet time, given a rule's numbers."""
    return burst or max(1, rate * BURST_MS // period_ms)


def units_of(job: Job, cost: str) -> int | None:
    """Return how many units a job takes under a rule with this cost; None if it does not say."""
    if not cost:
        return 1
    found = job.args.get(cost, job.headers.get(cost))
    try:
        return min(max(1, math.ceil(float(found))), NUMBER_MAX)  # type: ignore[arg-type]
    except (TypeError, ValueError, OverflowError):
        return None
