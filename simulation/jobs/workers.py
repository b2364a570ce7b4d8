"""Simulated programs that run real workers and stewards, without child processes.

They run for a while, are told to stop in different ways, and start again, some under the same name.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from random import Random

import attrs
import msgspec

from coord.errors import CoordError
from coord.workers.jobs.interfaces import JobClient
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.worker.children.child_pool import ChildPool, RunTimes
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.telemetry import WorkerCounters
from coord.workers.worker.worker import Worker
from coord.workers.worker_registry import WorkerEntry
from simulation.jobs.doctor_rules import check_doctor
from simulation.jobs.functions import SimFunctions
from simulation.jobs.play import NAMES, QUEUES, Play
from simulation.jobs.schedule_programs import LoopTimer
from simulation.recipes.actor import Actor

_URGENCIES = (Urgency.DRAIN, Urgency.STOP, Urgency.NOW)
_STOP_TIMEOUT_S = 60.0  # a worker must end within this time after a shutdown request


class _FixedRunTimes(RunTimes):
    """Claims a fixed number of jobs ahead, regardless of real run times."""

    def __init__(self, jobs: int) -> None:
        super().__init__()
        self._jobs = jobs

    def is_short(self, name: str) -> bool:
        """Return whether jobs count as short, which claiming ahead requires."""
        return self._jobs > 0

    def is_instant(self, name: str) -> bool:
        """Return whether jobs count as instant, so that their writes wait for each other."""
        return self._jobs > 0

    def ahead(self, slots: int) -> int:
        """Return how many jobs to claim beyond the slots."""
        return self._jobs


class FixedPaceWorker(Worker):
    """A worker whose registry entry and claiming do not depend on the real machine."""

    def __init__(
        self, client: JobClient, settings: WorkerSettings, pool: ChildPool, rng: Random, ahead: int
    ) -> None:
        """Prepare a worker that claims `ahead` jobs beyond its slots."""
        super().__init__(client, settings, LoopTimer(), crew=pool, draw=rng.random)
        self._pace = _FixedRunTimes(ahead)

    def entry(self) -> WorkerEntry:
        """Return the current registry entry of this worker."""
        return msgspec.structs.replace(super().entry(), host="simulated", pid=1)


class SimWorker(FixedPaceWorker):
    """A worker with random settings, for one scenario (`Play`)."""

    def __init__(
        self, actor: Actor, play: Play, name: str, functions: tuple[str, ...] = NAMES
    ) -> None:
        rng = actor.rng
        pool_settings = PoolSettings(
            "inline:app",
            slots=rng.choice((1, 3)),
            jobs_per_child_max=rng.choice((0, 0, 5)),
            cancel_grace_ms=150,
        )
        settings = WorkerSettings(
            name,
            pool_settings,
            tuple(rng.sample(QUEUES, len(QUEUES))),
            fair=rng.random() < 0.5,
            ttl_ms=actor.ttl_ms,
            grace_s=0.1,
            places=play.places,
            hand_back_s=0.5,
        )
        default_functions = SimFunctions(actor, play, names=functions)
        job_functions = play.functions(actor) if play.functions else default_functions
        pool = InlineChildPool(pool_settings, LoopTimer(), job_functions, None)
        super().__init__(actor.client, settings, pool, rng, rng.choice((0, 0, 3)))


def working(play: Play) -> Callable[[Actor], Awaitable[None]]:
    """Return a program that runs workers of a play."""

    async def work(actor: Actor) -> None:
        run_over = asyncio.ensure_future(actor.until(lambda: play.is_over(actor)))
        worker_count = 0
        try:
            while not run_over.done():
                worker_count += 1
                await _run_one_worker(actor, play, worker_count, run_over)
            with suppress(CoordError):  # its member may still be out of reach
                await check_doctor(actor.client, play.places, LoopTimer(), frozenset())
                actor.count("doctors that name none")
        finally:
            run_over.cancel()

    return work


async def _run_one_worker(
    actor: Actor, play: Play, number: int, run_over: asyncio.Future[None]
) -> None:
    rng = actor.rng
    reuses_name = rng.random() < 0.3  # reuse an earlier name, which may still be registered
    machine, _, rest = actor.name.partition(".")
    name = f"{machine}.{rest.rpartition('.')[2]}" if reuses_name else f"{actor.name}.{number}"
    lifetime_s = rng.choice((None, None, 2.0, 0.5))
    # A worker that stays until the end must know all functions, as no other one might.
    is_partial = play.releases and lifetime_s is not None
    functions = (rng.choice(NAMES),) if is_partial else NAMES
    worker = SimWorker(actor, play, name, functions)
    running = asyncio.create_task(worker.run(), name=f"worker {name}")
    try:
        await asyncio.wait(
            (running, run_over), timeout=lifetime_s, return_when=asyncio.FIRST_COMPLETED
        )
        worker.shutdown.request(rng.choice(_URGENCIES))
        await asyncio.wait_for(running, _STOP_TIMEOUT_S)
        actor.count("workers ended as told")
    finally:
        running.cancel()
        for counter_name, number in _journal_counts(worker.tally).items():
            actor.journal.counts[counter_name] += number


def _journal_counts(tally: WorkerCounters) -> dict[str, int]:
    counts = attrs.asdict(tally)
    counts["handed_back"] = len(tally.handed_back)
    return {
        f"workers: {counter_name.replace('_', ' ')}": number
        for counter_name, number in counts.items()
        if isinstance(number, int)
    }
