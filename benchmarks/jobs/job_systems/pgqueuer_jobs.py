"""PgQueuer on PostgreSQL with synchronous commits. It logs the end of a job, but no result."""

import asyncio
import sys
from pathlib import Path
from typing import Any

import asyncpg
import uvloop
from pgqueuer import AsyncpgDriver, Queries, QueueManager

from benchmarks.jobs.job_systems.durable_peer import BATCH, JOBS, PATIENCE_S, POLL_S, DurablePeer
from tests.databases import started_database


class PgQueuerJobs(DurablePeer):
    """JobSystem over PgQueuer, which deletes the row of a job when it logs its end."""

    name = "pgqueuer"

    def serve(self, folder: Path) -> int:
        database = self.stack.enter_context(started_database("postgresql"))
        self.url = database.url
        return database.pid

    async def connect(self) -> None:
        self._sql = await asyncpg.connect(self.url)
        self.stack.callback(lambda: self.run(self._sql.close()))
        self._queries = Queries(AsyncpgDriver(self._sql))
        await self._queries.install()

    async def send(self, job: str, number: int) -> Any:
        (job_id,) = await self._queries.enqueue(job, b"%d" % number)
        return job_id, number

    async def send_many(self, job: str, numbers: range) -> None:
        payloads = [b"%d" % number for number in numbers]
        await self._queries.enqueue([job] * len(numbers), payloads, [0] * len(numbers))

    async def wait(self, handle: Any) -> object:
        job_id, number = handle
        async with asyncio.timeout(PATIENCE_S):
            while await self._sql.fetchval("SELECT 1 FROM pgqueuer WHERE id = $1", job_id):  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
        return number

    def results(self, wanted: int) -> int:
        if self.run(self._sql.fetchval("SELECT max(id) FROM pgqueuer")):
            return 0
        query = "SELECT count(*) FROM pgqueuer_log WHERE status = 'successful'"
        return int(self.run(self._sql.fetchval(query)))

    def forget(self) -> None:
        self.run(self._sql.execute("TRUNCATE pgqueuer_log"))


async def work(url: str) -> None:
    async def handle(job: Any) -> None:
        await JOBS[job.entrypoint](int(job.payload))

    manager = QueueManager(Queries(AsyncpgDriver(await asyncpg.connect(url))))
    for name in JOBS:
        manager.entrypoint(name)(handle)
    await manager.run(batch_size=BATCH)


if __name__ == "__main__":
    uvloop.run(work(sys.argv[1]))
