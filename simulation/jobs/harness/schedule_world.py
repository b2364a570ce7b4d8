"""Schedules in a local store, with stewards to start and kill, and a controlled clock."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from typing import Any

import msgspec
from attrs import evolve

from coord.errors import MaybeDone
from coord.recipes.errors import NotLeader
from coord.recipes.parts.timer import Timer
from coord.testing.local import LocalClient, LocalCluster, settle
from coord.workers.jobs.job import Job, JobId, JobOutcome, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import end_held
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Cron, Overlap, Schedule
from coord.workers.schedules.scheduler.chore import ScheduleChore
from coord.workers.schedules.store import ScheduleStore
from coord.workers.steward.chore import Tenure
from coord.workers.testing.hand_timer import HandTimer
from coord.workers.timetable.times import parse_time
from simulation.jobs.harness.faulty_client import FaultyClient
from simulation.jobs.harness.steward_term import new_term

PLACES = Places()
START_UNIX_MS = parse_time("2026-11-22T10:00:30")
MINUTE_MS = 60_000
MINUTELY = Schedule("s", Job("f", {"n": 1}), Cron("* * * * *"), overlap=Overlap.ALLOW)


class ScheduleWorld:
    """A store, a clock, and the running stewards."""

    def __init__(self) -> None:
        self.cluster = LocalCluster()
        self.client = self.cluster.client()
        self.timer = HandTimer(START_UNIX_MS)
        self.schedules = ScheduleStore(self.client, PLACES, self.timer)
        self.jobs = JobStore(self.client, PLACES, self.timer)
        self.places = SchedulePlaces(PLACES)
        self._stewards: dict[asyncio.Task[None], None] = {}

    async def steward(
        self,
        client: LocalClient | None = None,
        tenure: Tenure | None = None,
        timer: Timer | None = None,
    ) -> asyncio.Task[None]:
        """Start a steward, in a new term unless one is given; earlier ones lose their office."""
        tenure = tenure or await new_term(self.client, PLACES)
        job_space = JobSpace(client or self.cluster.client(), PLACES, timer or self.timer)
        tenure = evolve(tenure, job_space=job_space)
        chore = ScheduleChore(job_space.timer)
        task = asyncio.create_task(chore.run(tenure))
        self._stewards[task] = None
        await settle()
        return task

    async def kill(self, steward: asyncio.Task[None]) -> None:
        """Cancel a steward, whatever it is waiting for."""
        self._stewards.pop(steward, None)
        steward.cancel()
        with suppress(asyncio.CancelledError, NotLeader, MaybeDone):
            await steward

    async def kill_all(self) -> None:
        """Cancel all stewards, and ignore their errors."""
        for steward in list(self._stewards):
            await self.kill(steward)

    def forget(self, steward: asyncio.Task[None]) -> None:
        """Forget a steward that has ended as expected."""
        assert steward.done()
        steward.exception()
        self._stewards.pop(steward, None)

    def faulty_client(self) -> FaultyClient:
        """Return a client whose writes can be delayed or lost."""
        return FaultyClient(self.cluster)

    async def close(self) -> None:
        """Cancel all stewards, and raise the error of any that failed."""
        failed = [task for task in self._stewards if task.done() and not task.cancelled()]
        for task in list(self._stewards):
            if task not in failed:
                await self.kill(task)
        for task in failed:
            task.result()

    async def advance(self, by_ms: int, step_ms: int = 0) -> None:
        """Let time pass, in steps if given, and let all tasks react."""
        while by_ms > 0:
            step = min(by_ms, step_ms or by_ms)
            self.timer.advance(step)
            by_ms -= step
            await settle()

    async def advance_to(self, text: str) -> None:
        """Let time pass until a UTC time."""
        await self.advance(parse_time(text) - self.timer.now_unix_ms())

    async def tally(self, name: str = "s") -> tuple[int, int, int]:
        """Return how many jobs a schedule has enqueued, and scheduled times skipped and missed."""
        state = (await self.schedules.find(name)).state
        return state.firings, state.skipped, state.missed

    async def every_due(self, schedule: str, queue: str = "default") -> dict[JobId, str]:
        """Return the scheduled times of all jobs that a schedule has enqueued, in any state."""
        scheduled_times: dict[JobId, str] = {}
        for state in State:
            async for status in self.jobs.every(queue, state):
                if f"schedule:{schedule}" in status.tags:
                    scheduled_times[status.id] = _due_tag(status.tags)
        return scheduled_times

    async def waiting(self, queue: str = "default") -> list[Job]:
        """Return the ready jobs, in order."""
        reply = await self.client.get(PLACES.queue(queue).ready, prefix=True)
        jobs = [decode_job(kv.value) for kv in reply.kvs]
        return [job for job in jobs if job is not None]

    async def dues(self, queue: str = "default") -> list[str]:
        """Return the scheduled times of the ready jobs."""
        return [due_of(job) for job in await self.waiting(queue)]

    async def complete(self, queue: str = "default") -> JobId:
        """Claim and complete the first job of a queue."""
        held = await self.hold(queue)
        await self.end(held)
        return held

    async def hold(self, queue: str = "default", worker: str = "w") -> JobId:
        """Claim the first job of a queue."""
        at = PLACES.queue(queue)
        session = await self.cluster.client().session(ttl=3600)
        claimed = await self.client.claim(at.ready, at.held_by(worker), session.lease)
        return JobId(queue, claimed.kvs[0].key.rpartition(b"/")[2].decode())

    async def end(self, job_id: JobId, worker: str = "w") -> None:
        """Complete a claimed job."""
        key = PLACES.queue(job_id.queue).held_by(worker) + job_id.item.encode()
        (kv,) = (await self.client.get(key)).kvs
        job = decode_job(kv.value)
        assert job is not None
        outcome = JobOutcome(State.DONE, job.name, kv.create_revision, tags=job.tags)
        move = end_held(PLACES, job_id, job, worker, outcome)
        assert (await self.client.txn(move.compare, move.ops)).succeeded
        await settle()


def minutely(**changes: Any) -> Schedule:
    """Return a schedule for every minute, with some changes."""
    return msgspec.structs.replace(MINUTELY, **changes)


def due_of(job: Job) -> str:
    """Return the scheduled time for which a job was enqueued."""
    return _due_tag(job.tags)


def _due_tag(tags: Iterable[str]) -> str:
    (due,) = (tag.removeprefix("due:") for tag in tags if tag.startswith("due:"))
    return due


def in_world(
    test: Callable[[ScheduleWorld], Coroutine[Any, Any, None]],
) -> Callable[[], None]:
    """Turn a coroutine function with a ScheduleWorld as argument into a test."""

    def run() -> None:
        asyncio.run(_within(test))

    run.__name__ = test.__name__
    run.__doc__ = test.__doc__
    return run


async def _within(test: Callable[[ScheduleWorld], Coroutine[Any, Any, None]]) -> None:
    world = ScheduleWorld()
    try:
        await test(world)
    finally:
        await world.close()
