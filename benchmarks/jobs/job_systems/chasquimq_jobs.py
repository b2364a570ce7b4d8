"""ChasquiMQ on Redis streams: results are stored, events and schedules are off."""

from typing import Any

import uvloop
from chasquimq import Queue, Worker

from benchmarks.jobs.job_systems.durable_peer import BATCH, JOBS, PATIENCE_S, POLL_S, DurablePeer
from benchmarks.jobs.job_systems.redis_broker import URL


class ChasquiJobs(DurablePeer):
    """JobSystem over ChasquiMQ."""

    name = "chasquimq"

    async def connect(self) -> None:
        self._queue = Queue("bench", redis_url=URL)
        self.stack.callback(lambda: self.run(self._queue.close()))

    async def send(self, job: str, number: int) -> Any:
        return await self._queue.add(job, number)

    async def send_many(self, job: str, numbers: range) -> None:
        await self._queue.add_bulk([{"name": job, "data": number} for number in numbers])

    async def wait(self, handle: Any) -> object:
        return await handle.wait_for_result(timeout=PATIENCE_S, poll_interval=POLL_S)


async def work() -> None:
    async def handle(job: Any) -> int:
        return await JOBS[job.name](job.data)

    await Worker(
        "bench", handle, redis_url=URL, concurrency=BATCH, read_count=BATCH, store_results=True,
        events_enabled=False, delayed_enabled=False, run_scheduler=False,
    ).run()  # fmt: skip


if __name__ == "__main__":
    uvloop.run(work())
