"""Replays the suspended jobs of a worker's queues after a reload, which may have brought their fix.

The waker cannot do this, because it sees only workers that start or stop.
"""

import asyncio
from collections.abc import Callable
from functools import partial

from coord.client.retrying import until_answered
from coord.errors import CoordError
from coord.process.event_log import EventLog
from coord.workers.jobs.role_fallback import send
from coord.workers.jobs.store import JobStore
lazy from coord.workers.flows.suspensions import build_replay_txns, suspended_jobs

log = EventLog("workers")


async def replay_after_reloads(
    store: JobStore, serves: Callable[[str], bool], has_reloaded: asyncio.Event
) -> None:
    """Wake the suspended jobs of the served queues whenever the event is set, until cancelled."""
    while True:
        await has_reloaded.wait()
        has_reloaded.clear()
        try:
            await until_answered(partial(_wake_suspended, store, serves))
        except CoordError as error:  # such as a missing permission; the periodic replays remain
            log.warning("cannot wake the suspended jobs after the reload", error=str(error))


async def _wake_suspended(store: JobStore, serves: Callable[[str], bool]) -> None:
    for queue in filter(serves, await store.queues()):
        async for page in suspended_jobs(store.job_space, queue):
            if not page:
                continue
            repeated = {job for job, record in page.items() if record.retry_until_unix_ms}
            for txn in await build_replay_txns(store.job_space, queue, list(page), repeated):
                await send(store.client, store.places, txn.compare, txn.ops)
