"""What all parts of a session share: its connection, its tasks and the jobs that it holds."""

import asyncio
from collections.abc import Coroutine, Mapping, Sequence
from functools import partial

import structlog
from attrs import Factory, define

from coord.client import ops
from coord.client.concurrency.tasks import join
from coord.client.retrying import until_answered
from coord.recipes.errors import SessionLost
from coord.recipes.parts.interfaces import KeptLease
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import Job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import retry_time
from coord.workers.statistics.writer import StatisticsWriter
from coord.workers.worker.children.child_pool import ChildPool, RunTimes
from coord.workers.worker.held_bytes import HeldBytes
from coord.workers.worker.held_job import (
    Claim,
    Draw,
    HeldJob,
    claim_of,
)
from coord.workers.worker.queue_slots import QueueSlots
from coord.workers.worker.settings import WorkerSettings
from coord.workers.worker.shutdown import Shutdown
from coord.workers.worker.telemetry import WorkerCounters


class HeldJobs:
    """The jobs that one session holds, from their claims until their outcomes are stored."""

    def __init__(self, queue_slots: Mapping[str, int]) -> None:
        self.by_claim: dict[Claim, HeldJob] = {}
        self.sizes = HeldBytes()
        self.settling = 0
        """How many jobs already have a `Decision`, so that their slots are free."""
        self.awaiting_space: set[HeldJob] = set()
        """The jobs whose outcomes the store has refused, because its memory or disk is full."""
        self.taken = 0
        """How many jobs were left by other workers."""
        self.queue_slots = QueueSlots(queue_slots)
        self._idle = asyncio.Event()

    def forget(self, jobs: Sequence[HeldJob]) -> None:
        """Drop jobs whose outcomes the store has answered."""
        self.settling -= len(jobs)
        self.sizes.remove(jobs)
        if self.awaiting_space:
            self.awaiting_space.difference_update(jobs)
        for held in jobs:
            self.by_claim.pop(claim_of(held.kv), None)
            self.taken -= held.taken is not None
        if not self.by_claim:
            self._idle.set()

    async def wait_until_empty(self) -> None:
        """Wait until no job is held."""
        while self.by_claim:
            self._idle.clear()
            await self._idle.wait()


@define(eq=False)
class SessionContext:
    """The state that a session's parts share. The pool, run times and counters outlive it.

    Attributes:
        is_claiming: whether the session still takes and starts jobs.
        group: has all its tasks, once it runs; a failure of any ends the session.
    """

    client: JobClient
    lease: KeptLease
    settings: WorkerSettings
    pool: ChildPool
    run_times: RunTimes
    counters: WorkerCounters
    timer: Timer
    draw: Draw
    statistics: StatisticsWriter | None
    held: HeldJobs
    log: structlog.typing.FilteringBoundLogger
    is_claiming: bool = True
    shutdown: Shutdown = Factory(Shutdown)
    group: asyncio.TaskGroup | None = None
    _background: list[asyncio.Task[None]] = Factory(list)
    job_space: JobSpace = Factory(
        lambda self: JobSpace(self.client, self.places, self.timer), takes_self=True
    )

    @property
    def places(self) -> Places:
        """The keys of the space."""
        return self.settings.places

    def with_retry_time(self, job: Job) -> Job:
        """Return a job with the `retry_for` that holds for it, if any."""
        return retry_time.apply_declared_retry_for(job, self.pool.known.functions)

    def spawn(self, work: Coroutine[object, object, None]) -> None:
        """Start work that ends by itself, and that the end of the session waits for."""
        assert self.group is not None
        join(self.group, work)

    def keep_running(self, *work: Coroutine[object, object, None]) -> None:
        """Start tasks that run until `stop_background` is called."""
        assert self.group is not None
        self._background += map(self.group.create_task, work)

    def stop_background(self) -> None:
        """Cancel all that `keep_running` has started."""
        for task in self._background:
            task.cancel()

    async def check_lease(self) -> None:
        """Return if the session's lease is still valid; otherwise end the session.

        If the lease is valid, a claim that has ended is permanently gone, and cannot be reclaimed.
        If it is not, this call blocks until the session cancels it.
        """
        registry_key = self.places.workers + self.settings.name.encode()
        is_ours = ops.leased(registry_key, "==", self.lease.lease)
        if not (await until_answered(partial(self.client.txn, [is_ours]))).succeeded:
            self.spawn(_raise_lost())
            await asyncio.Future()  # until the session ends its tasks


async def _raise_lost() -> None:
    raise SessionLost
