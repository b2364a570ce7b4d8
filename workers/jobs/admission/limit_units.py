"""Computes bursts and job costs in the same way for the steward and for producers.

Under a limit with a cost:

- If too few units are free, the job waits. The limit reserves units for it as they become free, so
  cheaper jobs cannot delay it forever.
- A job that costs more than the whole concurrency runs alone.
- A job that costs more than the burst starts when the full burst is available. Later jobs then wait
  until the rate has covered the excess. To avoid this, set the burst to at least the largest cost.
- Jobs that were admitted before the rule was set count as 1.
- If a debounced call costs more than the already admitted job with the same key, it replaces that
  job and waits for enough free units.
"""

import math
from collections.abc import Iterable, Mapping

from coord.workers.jobs.fields.headers import COST
from coord.workers.jobs.job import Job

NUMBER_MAX = 1_000_000_000
BURST_MS = 50  # default burst: what the rate allows in this time, the interval of the steward


def burst_of(rate: int, period_ms: int, burst: int) -> int:
    """Return how many units may start together after an idle time: `burst`, or a default."""
    return burst or max(1, rate * BURST_MS // period_ms)


def units_of(job: Job, cost: str) -> int | None:
    """Return a job's cost in units, from the argument or header that `cost` names.

    Return 1 if `cost` is empty, and None if neither is a finite number. An encrypted argument is
    not, so its header counts, or else the one from `with_cost_headers`.
    """
    if not cost:
        return 1
    stated = _to_units(job.args.get(cost)) or _to_units(job.headers.get(cost))
    return stated or _to_units(job.headers.get(COST + cost))


def find_units(costs: Iterable[str], args: Mapping[str, object]) -> dict[str, int]:
    """Return the units of those of these arguments that are numbers."""
    return {cost: units for cost in costs if (units := _to_units(args.get(cost)))}


def with_cost_headers(headers: Mapping[str, str], units: Mapping[str, int]) -> dict[str, str]:
    """Add the units of arguments that will be encrypted, unless a header already states them."""
    return {**headers} | {COST + cost: str(units[cost]) for cost in units if cost not in headers}


def _to_units(raw_cost: object) -> int | None:
    try:
        return min(max(1, math.ceil(float(raw_cost))), NUMBER_MAX)  # type: ignore[arg-type]
    except TypeError, ValueError, OverflowError:
        return None
