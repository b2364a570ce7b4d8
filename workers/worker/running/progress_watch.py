"""Stops attempts that have reported no progress for their `progress_timeout`.

Silence is counted in ticks. After each tick in which a job was silent, the worker waits for an
answer from the cluster. No ticks pass during an outage, in which jobs may be waiting for it too.

The timer restarts with the attempt, a checkpoint, a report with a new number or message, and when a
durable step starts, emits or is recorded. It is off in `handle.result()`, `handle.wait()`,
`app.results()` and durable waits, and restarts afterwards. Any other wait counts, such as for a
lock, a pipeline, a stream or room in a quota.

The worker notices a timeout up to a second late, or three seconds for a durable function. It then
raises `WorkerStopping` in a `child` function, cancels a coroutine, or sets `ctx.cancelled` for a
thread.

`coord job show` and the console show how long ago a running job last made progress, for up to 50
jobs of each worker.
"""

import asyncio
from collections.abc import Awaitable, Callable

from coord.client.retrying import until_answered
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.held_call import jobs_of
from coord.workers.worker.held_job import HeldJob

TICK_MS = 500
DURABLE_SLEEP_MS_MAX = 2_000  # a durable function stays in its process during so short a sleep


async def watch_progress(pool: ChildPool, ask_cluster: Callable[[], Awaitable[object]]) -> None:
    """Enforce the progress timeouts of a pool until cancelled."""
    await pool.has_progress_timeouts.wait()
    silences_ms: dict[tuple[int, int], int] = {}
    while True:
        await asyncio.sleep(TICK_MS / 1000)
        previous_ms = silences_ms
        silences_ms = {}
        for held, timeout_ms in list(pool.stopper.progress_timeouts()):
            state = (held.run, sum(job.progress_count for job in jobs_of(held)))
            is_silent = state in previous_ms and not _waits_for_job(held)
            silences_ms[state] = previous_ms[state] + TICK_MS if is_silent else 0
            allowed_ms = timeout_ms + (0 if held.flow is None else DURABLE_SLEEP_MS_MAX)
            if silences_ms[state] >= allowed_ms:
                pool.stop_stalled(held, f"progress timeout of {timeout_ms} ms exceeded")
        if any(silences_ms.values()):
            await until_answered(ask_cluster)


def _waits_for_job(held: HeldJob) -> bool:
    return any(job.open_waits for job in (held, *jobs_of(held)))
