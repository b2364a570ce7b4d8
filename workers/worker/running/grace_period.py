"""Waits for the running jobs of a worker that shuts down, as long as the urgency allows."""

import asyncio
from collections.abc import Coroutine

import structlog

from coord.client.concurrency.tasks import first_of
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.settings import WorkerSettings
from coord.workers.worker.shutdown import Shutdown, Urgency
from coord.workers.worker_registry import JOBS_LISTED_MAX

log = structlog.get_logger("workers")


async def wait_for_jobs(
    all_ended: Coroutine[object, object, None],
    shutdown: Shutdown,
    pool: ChildPool,
    settings: WorkerSettings,
) -> None:
    """Return with `all_ended`, or when the remaining jobs must be killed.

    A drain waits without limit. A stop waits for the grace time, interrupts the jobs, and waits for
    their clean-up. The urgency can rise meanwhile.
    """
    if shutdown.urgency is Urgency.DRAIN:
        _log_running("told to drain", pool, settings.name, for_s="as long as they take")
    await first_of(all_ended, shutdown.at_least(Urgency.NOW), _grace_over(shutdown, pool, settings))


async def _grace_over(shutdown: Shutdown, pool: ChildPool, settings: WorkerSettings) -> None:
    await shutdown.at_least(Urgency.STOP)
    if shutdown.urgency is Urgency.STOP:
        _log_running("told to stop", pool, settings.name, for_s=settings.grace_s)
    pool.announce_stop()
    await asyncio.sleep(settings.grace_s)
    if pool.assigned:
        pool.interrupt()
        await asyncio.sleep(settings.cleanup_s)


def _log_running(event: str, pool: ChildPool, worker: str, for_s: float | str) -> None:
    running = [f"{held.id} {held.job.name}" for held in pool.assigned]
    more = ["…"] if len(running) > JOBS_LISTED_MAX else []
    jobs = ", ".join(running[:JOBS_LISTED_MAX] + more) or "none"
    log.info(event, worker=worker, running=len(running), may_go_on_s=for_s, jobs=jobs)
