"""Keeps the Celery beat of one application from running the schedules of another that has stopped.

Every beat is a worker, and can be the steward. If it fired them, a returning beat would send every
missed run, and not only the latest. While any other worker is running, all schedules run.
"""

import re
from collections.abc import Mapping

from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.keys import Places
from coord.workers.worker_registry import WorkerEntry, read_entry

NEEDS_BEAT = "check that `celery beat -S coord` is running for its application"
RECHECK_MS = 500
PAGE_WORKERS = 16
STEWARD_SUFFIX = "-steward"
"""Ends the name of the second worker of a beat, which it starts when its space is held."""
_BEAT_QUEUE = re.compile(r"celery\.(?:.+\.)?beat(?:@.+)?")


async def without_beat(
    client: KeyStore, places: Places, queues: Mapping[str, str | None]
) -> set[str]:
    """Return the schedules that must wait for their beat; `queues` has the queue of each."""
    beat_queues = {name: queue for name, queue in queues.items() if is_beat_queue(queue)}
    if not beat_queues:
        return set()
    workers: list[WorkerEntry] = []
    async for page in Pages(client, places.workers, limit=PAGE_WORKERS):
        workers += filter(None, (read_entry(kv.value) for kv in page.kvs))
        if not all(_sends(worker) or worker.name.endswith(STEWARD_SUFFIX) for worker in workers):
            return set()
    senders = {worker.name for worker in workers if _sends(worker)}
    # A beat whose space is held has no sender. It sends every run after the hold.
    if any(worker.name.removesuffix(STEWARD_SUFFIX) not in senders for worker in workers):
        return set()
    served = {*worker.given_queues for worker in workers}
    return {name for name, queue in beat_queues.items() if queue not in served}


def _sends(worker: WorkerEntry) -> bool:
    return bool(worker.given_queues) and all(map(is_beat_queue, worker.given_queues))


def is_beat_queue(queue: str | None) -> bool:
    """Tell whether a queue is one from which a Celery beat takes its due tasks."""
    return queue is not None and _BEAT_QUEUE.fullmatch(queue) is not None
