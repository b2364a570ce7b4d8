"""taskiq on Redis streams, its Redis broker with acknowledgements, and with results."""

import asyncio
from typing import Any

import uvloop
from taskiq.api import run_receiver_task
from taskiq_redis import RedisAsyncResultBackend, RedisStreamBroker

from benchmarks.jobs.job_systems.durable_peer import BATCH, JOBS, PATIENCE_S, POLL_S, DurablePeer
from benchmarks.jobs.job_systems.redis_broker import URL


async def create() -> tuple[Any, dict[str, Any]]:
    """Return a started broker, and its tasks by name."""
    broker = RedisStreamBroker(URL, xread_count=BATCH)
    broker.with_result_backend(RedisAsyncResultBackend(URL, prefix_str="result"))
    tasks = {name: broker.task(name)(function) for name, function in JOBS.items()}
    await broker.startup()
    return broker, tasks


class TaskiqJobs(DurablePeer):
    """JobSystem over taskiq."""

    name = "taskiq"

    async def connect(self) -> None:
        broker, self._tasks = await create()
        self.stack.callback(lambda: self.run(broker.shutdown()))

    async def send(self, job: str, number: int) -> Any:
        return await self._tasks[job].kiq(number)

    async def send_many(self, job: str, numbers: range) -> None:
        """It has no bulk call, but concurrent ones share a sync. Each needs a connection."""
        for at in range(0, len(numbers), 100):
            await asyncio.gather(*map(self._tasks[job].kiq, numbers[at : at + 100]))

    async def wait(self, handle: Any) -> object:
        return (await handle.wait_result(check_interval=POLL_S, timeout=PATIENCE_S)).return_value


async def work() -> None:
    broker, _ = await create()
    await run_receiver_task(broker, validate_params=False, max_async_tasks=100, max_prefetch=BATCH)


if __name__ == "__main__":
    uvloop.run(work())
