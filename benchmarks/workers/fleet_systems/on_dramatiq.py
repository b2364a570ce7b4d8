"""Dramatiq's side of the fleet: a worker is one process with a thread for each slot."""

import os

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

from benchmarks.workers.fleet_systems.job import LOAD, Call, work

POLL_MS = 20  # Dramatiq polls each queue. Its default of 1,000 makes jobs wait for half a second.

broker = RedisBroker(url=os.environ["FLEET_REDIS"])
broker.add_middleware(Results(backend=RedisBackend(url=os.environ["FLEET_REDIS"])))
dramatiq.set_broker(broker)
_ON_QUEUE = {
    queue: dramatiq.actor(work, actor_name=queue, queue_name=queue, store_results=True)
    for queue in LOAD.queue_names
}


def prepare() -> None:
    os.environ["dramatiq_queue_prefetch"] = str(LOAD.slots)  # noqa: SIM112
    os.environ["dramatiq_worker_timeout"] = str(min(1000, POLL_MS * LOAD.queues))  # noqa: SIM112


def worker_command(_name: str) -> list[str]:
    return ["dramatiq", __name__, "-p", "1", "-t", str(LOAD.slots)]


def send(calls: list[Call]) -> None:
    for call in calls:
        _ON_QUEUE[call.queue].send(*call[1:])
