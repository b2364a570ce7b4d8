"""Estimates how many parked jobs a rate limit would admit if there were more workers.

A rate admits only its burst until those jobs have started, so the number of ready jobs says little
about the workers that are missing.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence

from coord.client import ops
from coord.recipes.parts.paging import read_page
from coord.workers.jobs.job import Job, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.jobs.states import State
from coord.workers.limits.default_costs import DefaultCosts
from coord.workers.limits.store import LimitView, read_limits

# The estimate is at most this share of the running jobs. Kubernetes ignores less than 0.1, and a
# large share would add many idle workers once the rate is fully used.
GROWTH = 0.25
SAMPLE_JOBS = 32


async def estimate_rate_demand(job_space: JobSpace, queue: QueueView) -> int:
    """Return how many parked jobs of an open queue an autoscaler should count."""
    parked_count = queue.counts[State.PARKED]
    ceiling = min(parked_count, math.ceil(GROWTH * queue.counts[State.RUNNING]))
    if not ceiling or not queue.counts[State.READY]:
        return 0
    prefix = job_space.places.queue(queue.name).parked
    page, _ = await read_page(job_space.client, prefix, ops.prefix_end(prefix), SAMPLE_JOBS)
    sample = [job for kv in page.kvs if (job := decode_job(kv.value))]
    windows = {name: 0 for job in sample for name in job.limits}
    limits = await read_limits(
        job_space.client, job_space.places, windows, job_space.timer.now_unix_ms()
    )
    rules = [limit.rule for limit in limits.values() if limit.rule]
    if any(rule.cost_of(job) is None for rule in rules for job in sample):
        defaults = DefaultCosts(job_space.client, job_space.places)
        await defaults.refresh()
        sample = list(map(defaults.add_to, sample))
    return min(ceiling, _count_admissible(sample, parked_count, limits))


def _count_admissible(
    sample: Sequence[Job], parked_count: int, limits: Mapping[str, LimitView]
) -> int:
    """Extrapolate from a sample to all parked jobs, within the free concurrency of their limits."""
    used_units = Counter({name: limit.units or limit.admitted for name, limit in limits.items()})
    total = 0
    for job in sample:
        if not _is_waiting_for_workers([limits[name] for name in job.limits]):
            continue
        count = math.ceil(parked_count / len(sample))
        costs = {}
        for name in job.limits:
            if (rule := limits[name].rule) and rule.concurrency:
                costs[name] = rule.cost_of(job) or 1
                count = min(count, max(0, rule.concurrency - used_units[name]) // costs[name])
        used_units.update({name: cost * count for name, cost in costs.items()})
        total += count
    return total


def _is_waiting_for_workers(limits: Sequence[LimitView]) -> bool:
    """Tell whether a rate waits for admitted jobs to start, and no other limit is exhausted."""
    has_pending = False
    for limit in limits:
        if limit.bucket and limit.bucket.pending and not limit.is_paused:
            has_pending = True
        elif limit.room == 0:
            return False
    return has_pending
