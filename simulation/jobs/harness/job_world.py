"""Jobs in a local cluster whose time is controlled by the test, to test chores and single steps.

async with at_work(JobWorld(), DueChore) as world:
    job_id = await world.enqueue(Job("f", due_unix_ms=world.in_ms(5)))
    await world.advance(5)
    assert await world.items(world.q.ready) == [job_id.item]
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from coord.protocol.model import KeyValue
from coord.protocol.requests import PutReply, TxnReply
from coord.recipes.parts.timer import Timer
from coord.testing.local import LocalClient, LocalCluster, LocalSession, settle
from coord.workers.jobs.job import Attempt, Job, JobId, JobOutcome, decode_job, encode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.transitions import (
    PendingTxn,
    end_held,
    enqueue,
    queue_limit,
    report_start,
    retry,
)
from coord.workers.jobs.states import State
from coord.workers.steward.chore import Chore
from coord.workers.testing.hand_timer import HandTimer
from simulation.jobs.harness.steward_term import new_term

TTL_MS = 1_000


class JobWorld:
    """One store, one queue "q" and one client; workers are created on demand."""

    def __init__(self) -> None:
        self.cluster = LocalCluster()
        self.client = self.cluster.client()
        self.timer = HandTimer()
        self.places = Places()
        self.q = self.places.queue("q")
        self.sessions: dict[str, LocalSession] = {}

    def in_ms(self, by_ms: int) -> int:
        """Return the time `by_ms` in the future."""
        return self.timer.now_unix_ms() + by_ms

    async def advance(self, by_ms: int) -> None:
        """Let time pass, and all tasks react to it."""
        self.timer.advance(by_ms)
        await settle()

    async def take(self, move: PendingTxn) -> TxnReply:
        """Send a step and return the reply."""
        return await self.client.txn(move.compare, move.ops)

    async def enqueue(self, job: Job, queue: str = "q", priority: int = 4) -> JobId:
        """Enqueue a job, under the limit of its queue if there is one."""
        at = self.places.queue(queue)
        if (await self.client.get(at.limit)).kvs and queue_limit(queue) not in job.limits:
            limits = (*job.limits, queue_limit(queue))
            job = Job(job.name, limits=limits, due_unix_ms=job.due_unix_ms)
        move = enqueue(self.places, queue, priority, job, self.timer.now_unix_ms())
        reply = await self.take(move)
        assert reply.succeeded
        put_reply = reply.replies[0]
        assert isinstance(put_reply, PutReply)
        return JobId(queue, put_reply.key.rpartition(b"/")[2].decode())

    async def claim(self, worker: str = "w", queue: str = "q") -> KeyValue | None:
        """Let a worker claim one job."""
        if worker not in self.sessions:
            self.sessions[worker] = await self.client.session(ttl=TTL_MS / 1000)
        at = self.places.queue(queue)
        lease = self.sessions[worker].lease
        claimed = await self.client.claim(at.ready, at.held_by(worker), lease)
        return claimed.kvs[0] if claimed.kvs else None

    async def start_all(self, queue: str = "q") -> list[KeyValue]:
        """Claim the jobs that are or become ready, and report that they start."""
        started: list[KeyValue] = []
        await settle()
        while held := await self.claim(queue=queue):
            job_id, _, job = read_held(self.places, held)
            await self.take(report_start(self.places, job_id, held, job))
            started.append(held)
            await settle()
        return started

    async def end(self, held: KeyValue, state: State = State.DONE) -> bool:
        """End a claimed job with the key `held`, as its worker; return whether that succeeded."""
        job_id, worker, job = read_held(self.places, held)
        outcome = JobOutcome(state, job.name, held.create_revision)
        move = end_held(self.places, job_id, job, worker, outcome)
        return (await self.take(move)).succeeded

    async def record_start(self, held: KeyValue) -> None:
        """Record the start of a claimed job with the key `held`, so that its loss is an attempt."""
        job = read_held(self.places, held)[2]
        job = attempts.started(job, held.claims, attempts.used(job) + 1, in_company=False)
        await self.client.put(held.key, encode_job(job), ignore_lease=True)

    async def retry(self, held: KeyValue, after_ms: int) -> bool:
        """Let a claimed job with the key `held` wait for a retry; return whether that succeeded."""
        job_id, worker, job = read_held(self.places, held)
        attempt = Attempt(job.tries + held.claims, "it failed", worker)
        due_ms = self.in_ms(after_ms)
        token = held.create_revision
        move = retry(self.places, job_id, job, worker, token, attempt, due_ms)
        return (await self.take(move)).succeeded

    async def items(self, prefix: bytes) -> list[str]:
        """Return the last parts of all keys under a prefix, in order."""
        reply = await self.client.get(prefix, prefix=True)
        return [kv.key.rpartition(b"/")[2].decode() for kv in reply.kvs]


def read_held(places: Places, held: KeyValue) -> tuple[JobId, str, Job]:
    """Return the job id, worker and job of a key under held/."""
    queue, _, worker, item = held.key.removeprefix(places.queues).decode().split("/")
    job = decode_job(held.value)
    assert job is not None
    return JobId(queue, item), worker, job


@asynccontextmanager
async def at_work(
    world: JobWorld, *chores: Callable[[Timer], Chore], client: LocalClient | None = None
) -> AsyncIterator[JobWorld]:
    """Run chores in one term within a block; they must not end before it."""
    client = client or world.cluster.client()
    tenure = await new_term(client, world.places, world.timer)
    running = [asyncio.create_task(chore(world.timer).run(tenure)) for chore in chores]
    await settle()
    try:
        yield world
        for task in running:
            if task.done():
                task.result()
            assert not task.done(), task
    finally:
        for task in running:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await asyncio.wait([task])
