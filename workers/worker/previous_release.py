"""What a worker does only beside members of 0.4.0, during a rolling upgrade."""

from collections.abc import Callable, Iterable
from itertools import count

import structlog

from coord.protocol.waiting_claims import Demand
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.keys import KeyLayout
from coord.workers.jobs.queue_patterns import queues_with
from coord.workers.worker.settings import WorkerSettings

POLL_S = 0.2  # while the member cannot hold a claim, and there was no job

log = structlog.get_logger("workers")


async def find_ready(client: KeyStore, settings: WorkerSettings) -> list[str]:
    """Return the open queues of a worker that have ready jobs."""
    ready = await queues_with(client, settings.places, settings.queues, (b"ready/",))
    closed = set(await queues_with(client, settings.places, ready, (b"shut/",)))
    return [queue for queue in ready if queue not in closed]


class Turns:
    """Chooses among queues as a member would, one queue at a time."""

    def __init__(self, places: KeyLayout) -> None:
        self._places = places
        self._last: dict[str, int] = {}
        self._turns = count(1)

    def choose(
        self, ready: Iterable[str], demand: Demand, rank: Callable[[str], int]
    ) -> tuple[bytes, int] | None:
        """Return the folder of the queue whose turn it is, and how many jobs to claim there."""
        self._last = {queue: self._last.get(queue, 0) for queue in ready}
        bounds = {name[:-1].decode(): (fitting, most) for name, fitting, most in demand.bounds}
        for queue in sorted(self._last, key=lambda each: (rank(each), self._last[each])):
            fitting, most = bounds.get(queue, (0, demand.room))
            if demand.room and most and not 0 < demand.ranks <= rank(queue):
                self._last[queue] = next(self._turns)
                return self._places.queue(queue).prefix, min(max(demand.room, fitting), most)
        return None
