"""Celery's side of the fleet: late acknowledgements, and no more jobs than a worker has slots."""

import os

from celery import Celery

from benchmarks.workers.fleet_systems.job import LOAD, Call, work

app = Celery("fleet", broker=os.environ["FLEET_REDIS"], backend=os.environ["FLEET_REDIS"])
app.conf.update(
    task_acks_late=True,
    worker_prefetch_multiplier=32 if LOAD.is_backlog else 1,  # a backlog drains faster so
    worker_enable_remote_control=False,
    broker_connection_retry_on_startup=True,
    broker_pool_limit=32,
)
job = app.task(name="work")(work)


def prepare() -> None:
    app.finalize()


def worker_command(name: str) -> list[str]:
    return [
        *("celery", "-A", __name__, "worker", "-n", name, "-Q", ",".join(LOAD.queue_names)),
        *("-c", str(LOAD.slots), "-l", "WARNING"),
        *("--without-gossip", "--without-mingle", "--without-heartbeat"),
    ]


def send(calls: list[Call]) -> None:
    with app.producer_pool.acquire(block=True) as producer:
        for call in calls:
            job.apply_async(call[1:], queue=call.queue, producer=producer)
