"""Waits for the running jobs of a worker that shuts down, as long as the urgency allows."""

import asyncio
from collections.abc import Coroutine, Sequence

from coord.client.concurrency.tasks import first_of
from coord.process.event_log import EventLog
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.settings import WorkerSettings
from coord.workers.worker.shutdown import Shutdown, Urgency
from coord.workers.worker_registry import JOBS_LISTED_MAX

CHECK_S = 0.25
REMINDER_S = 30.0

log = EventLog("workers")


async def wait_for_jobs(
    all_ended: Coroutine[object, object, None],
    shutdown: Shutdown,
    pool: ChildPool,
    settings: WorkerSettings,
) -> None:
    """Return with `all_ended`, or when the remaining jobs must be killed.

    A drain waits without limit. A stop waits for the grace time, interrupts the jobs, and waits for
    their cleanup. It spares jobs that cannot run again. The urgency can rise meanwhile.
    """
    if shutdown.urgency is Urgency.DRAIN:
        _log_running("draining: running jobs can finish", pool, settings.name)
    await first_of(
        all_ended, shutdown.at_least(Urgency.NOW), _run_grace_period(shutdown, pool, settings)
    )


async def _run_grace_period(shutdown: Shutdown, pool: ChildPool, settings: WorkerSettings) -> None:
    """Wait for a stop request and the grace period, then interrupt the remaining jobs."""
    await shutdown.at_least(Urgency.STOP)
    if shutdown.urgency is Urgency.STOP:
        _log_running("stopping", pool, settings.name, grace_s=float(settings.grace_s))
    pool.stopper.announce_stop()
    await asyncio.sleep(settings.grace_s)
    if not pool.assigned:
        return
    spared = {held for held in pool.assigned if held.started_unix_ms and not held.may_restart}
    await asyncio.gather(
        _stop_others(pool, spared, settings.cleanup_s),
        _wait_for_spared(pool, spared, settings.name),
    )


async def _stop_others(pool: ChildPool, spared: set[HeldJob], cleanup_s: float) -> None:
    """Interrupt all jobs except `spared`, and give them `cleanup_s` to end."""
    pool.interrupt(spared)
    await asyncio.sleep(cleanup_s)
    if spared:  # otherwise, the session now ends all jobs
        pool.stopper.terminate_others(spared)


async def _wait_for_spared(pool: ChildPool, spared: set[HeldJob], worker: str) -> None:
    """Wait until the spared jobs have ended, logging a reminder every REMINDER_S."""
    loop = asyncio.get_running_loop()
    remind_at_s = loop.time()
    while running := [held for held in pool.assigned if held in spared]:
        if loop.time() >= remind_at_s:
            remind_at_s = loop.time() + REMINDER_S
            log.warning(
                "waiting for jobs that cannot run again",
                worker=worker,
                jobs=_format_jobs(running),
                hint="a second TERM or Ctrl-C kills them, and they fail permanently",
            )
        await asyncio.sleep(CHECK_S)


def _log_running(event: str, pool: ChildPool, worker: str, **fields: float) -> None:
    running = pool.assigned
    log.info(event, worker=worker, running=len(running), **fields, jobs=_format_jobs(running))


def _format_jobs(jobs: Sequence[HeldJob]) -> str:
    names = [f"{held.id} {held.job.name}" for held in jobs[:JOBS_LISTED_MAX]]
    more = ["…"] if len(jobs) > JOBS_LISTED_MAX else []
    return ", ".join(names + more) or "none"
