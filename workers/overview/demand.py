"""Counts the jobs that need a worker now, for autoscalers."""

from collections.abc import Iterable

from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.queries.queue_patterns import check_queue_or_pattern, queues_with_jobs
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.overview.reader import count_startable


async def read_demand(store: JobStore, queues: Iterable[str]) -> dict[str, int]:
    """Return the numbers of `ready` and `running` jobs, and their sum as `jobs`.

    Args:
        store: the job space.
        queues: names or patterns. If there are none, all queues count.

    Raises:
        Misuse: a name or pattern is invalid.
    """
    patterns = [check_queue_or_pattern(queue) for queue in queues] or ["*"]
    names = await queues_with_jobs(store.client, store.places, patterns)
    views = await with_each(names, store.view)
    ready = sum([await count_startable(store, view) for view in views])
    running = sum(view.counts[State.RUNNING] for view in views)
    return {"jobs": ready + running, "ready": ready, "running": running}
