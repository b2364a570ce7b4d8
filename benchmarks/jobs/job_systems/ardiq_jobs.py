"""ArdiQ on Redis streams, with results."""

from typing import Any

import uvloop
from ardiq import Ardiq

from benchmarks.jobs.job_systems.durable_peer import BATCH, JOBS, PATIENCE_S, DurablePeer
from benchmarks.jobs.job_systems.redis_broker import URL


def create() -> tuple[Any, dict[str, Any]]:
    """Return the application, and its tasks by name."""
    app = Ardiq(URL, "bench", concurrency=BATCH)
    return app, {name: app.task(name=name)(function) for name, function in JOBS.items()}


class ArdiqJobs(DurablePeer):
    """JobSystem over ArdiQ."""

    name = "ardiq"
    results_pattern = "*:task:results:*"

    async def connect(self) -> None:
        self._app, self._tasks = create()

    async def send(self, job: str, number: int) -> Any:
        return await self._tasks[job].enqueue(number)

    async def send_many(self, job: str, numbers: range) -> None:
        await self._app.enqueue_many(map(self._tasks[job].prepare, numbers))

    async def wait(self, handle: Any) -> object:
        return (await handle.result(timeout=PATIENCE_S)).value

    def results(self, wanted: int) -> int:
        """Count only once the queue is empty: waiting jobs are keys too, which makes it slow."""
        return 0 if self.run(self._app.queue_size()) else super().results(wanted)


if __name__ == "__main__":
    uvloop.run(create()[0].run())
