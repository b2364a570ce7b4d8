"""Pipelines in a local store, with the steward's chore, and a controlled worker and clock."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from attrs import define, evolve, field

from coord.testing.local import LocalClient, LocalCluster, settle
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import State
from coord.workers.pipelines.chore import PipelineChore
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.store import PipelineStore
from coord.workers.testing.hand_timer import HandTimer
from simulation.jobs.harness.hand_worker import HandWorker, Held
from simulation.jobs.harness.steward_term import new_term

ROUNDS_MAX = 10_000  # rounds in which every pipeline of a test ends


@define
class PipelineWorld:
    """A store with its clients, steward and workers."""

    cluster: LocalCluster = field(factory=LocalCluster)
    timer: HandTimer = field(factory=HandTimer)
    places: Places = field(factory=Places)
    ran: list[str] = field(factory=list)
    """Names of the successful jobs, in order."""

    @property
    def client(self) -> LocalClient:
        """A new client."""
        return self.cluster.client()

    @property
    def store(self) -> PipelineStore:
        """The store of pipelines, as programs use it."""
        return PipelineStore(self.client, self.places, self.timer)

    @asynccontextmanager
    async def steward(self, client: LocalClient | None = None) -> AsyncIterator[asyncio.Task[None]]:
        """Run the chore within a block; an earlier steward then loses its office."""
        tenure = await new_term(self.client, self.places, self.timer)
        if client is not None:
            tenure = evolve(tenure, job_space=JobSpace(client, self.places, self.timer))
        running = asyncio.create_task(PipelineChore(self.timer).run(tenure))
        await settle()
        try:
            yield running
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)

    async def worker(self) -> HandWorker:
        """Return a new worker, with a session that does not end."""
        session = await self.client.session(ttl=1000)
        return HandWorker(self.client, session.lease, self.places)

    async def advance(self, by_ms: int) -> None:
        """Let time pass."""
        self.timer.advance(by_ms)
        await settle()

    async def take(self, worker: HandWorker, queue: str = "default") -> list[Held]:
        """Claim the ready jobs after all tasks have settled."""
        await settle()
        return await worker.take(queue)

    async def work(self, pipeline: str, results: dict[str, object] | None = None) -> Run:
        """Complete all jobs until the pipeline has ended or there are no more jobs.

        Args:
            pipeline: the id of the pipeline.
            results: the results of the jobs, by function name.
        """
        worker = await self.worker()
        for _ in range(ROUNDS_MAX):
            held = await self.take(worker)
            if not held:
                break
            for job in held:
                assert await worker.complete(job, (results or {}).get(job.job.name))
                self.ran.append(job.job.name)
        await settle()
        return await self.store.status(pipeline)

    async def count(self, prefix: bytes) -> int:
        """Return the number of keys under a prefix."""
        return (await self.client.get(prefix, prefix=True, count_only=True)).count

    async def endings(self, state: State) -> int:
        """Return the number of jobs of all queues in the place of a state."""
        reply = await self.client.get(self.places.queues, prefix=True)
        return sum(f"/{state.value}/".encode() in kv.key for kv in reply.kvs)
