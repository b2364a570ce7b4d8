"""Splits the dead jobs of each queue by function, because each function gets its own alert.

`coord doctor`, the console and the metrics show one finding for a queue, and skip these reads.
"""

from collections import defaultdict
from functools import partial

from attrs import evolve

from coord.workers.doctor.facts import REPAIRED_MAX, Facts, QueueFacts
from coord.workers.doctor.failed_pushes import read_push_time
from coord.workers.doctor.run_health import are_repaired
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.error_groups import ErrorGroup, read_dead_groups
from coord.workers.jobs.queries.listing import every_job
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.states import State

SAMPLES_MAX = 5  # per function


async def split_dead_jobs(job_space: JobSpace, facts: Facts) -> Facts:
    """Return a copy of `facts` in which the queues with lost work have `by_function`."""
    affected = [queue for queue in facts.queues if queue.dead and not queue.is_repaired]
    split_queues = await with_each(affected, partial(_split_queue, job_space))
    by_name = {queue.view.name: queue for queue in (*facts.queues, *split_queues)}
    return evolve(facts, queues=tuple(by_name.values()))


async def _split_queue(job_space: JobSpace, queue: QueueFacts) -> QueueFacts:
    groups = defaultdict[str, list[ErrorGroup]](list)
    for group in await read_dead_groups(job_space, queue.view.name):
        if not group.is_stopped:
            groups[group.name].append(group)
    # The dead jobs of early releases are in no group.
    names = sorted({*groups, *(status.name for status in queue.dead)})
    parts = {}
    for name in names:
        latest_first = sorted(groups[name], key=lambda group: -group.last_unix_ms)
        samples = [JobId.parse(group.sample) for group in latest_first[:SAMPLES_MAX]]
        found = await with_each(samples, partial(find, job_space))
        part = evolve(
            queue, dead_groups=tuple(latest_first), latest_dead=tuple(filter(None, found))
        )
        parts[name] = part if len(names) == 1 else await _read_function(job_space, part, name)
    return evolve(queue, by_function=parts)


async def _read_function(job_space: JobSpace, queue: QueueFacts, name: str) -> QueueFacts:
    """Return the facts of a queue as if only the function of its `dead_groups` had dead jobs."""
    groups = queue.dead_groups
    examples = {status.id: status for status in queue.dead if status.name == name}
    last_dead_unix_ms = groups[0].last_unix_ms if groups else 0
    push_unix_ms = None
    for status in queue.latest_dead[:1]:
        examples[status.id] = status
        push_unix_ms = await read_push_time(job_space, status)
    dead = tuple(examples.values())
    count = max(len(dead), sum(group.dead for group in groups))
    is_repaired = queue.view.counts[State.DEAD] <= REPAIRED_MAX and await are_repaired(
        job_space, dead
    )
    if is_repaired and count > len(dead):
        all_dead = every_job(job_space, queue.view.name, State.DEAD)
        is_repaired = await are_repaired(
            job_space, [job async for job in all_dead if job.name == name]
        )
    return evolve(
        queue,
        view=evolve(queue.view, counts={**queue.view.counts, State.DEAD: count}),
        dead=dead,
        blocked_keys=tuple(key for key in queue.blocked_keys if key.dead_job.name == name),
        is_repaired=is_repaired,
        last_dead_unix_ms=last_dead_unix_ms,
        failed_push_unix_ms=push_unix_ms,
    )
