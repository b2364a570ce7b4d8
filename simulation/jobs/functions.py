"""The job function of simulated runs: succeeds, fails, hangs, or enqueues more jobs."""

import asyncio
from collections.abc import Coroutine, Mapping
from typing import Any, Self

import attrs

from coord.workers.child.job_context import JobContext
from coord.workers.functions.context import Retry, Snooze
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.fleet.functions import Parameters
from coord.workers.jobs.job import Job
from simulation.jobs.play import FUNCTION, NAMES, QUEUES, Play
from simulation.jobs.schedule_programs import LoopTimer
from simulation.recipes.actor import Actor
from simulation.recipes.journal import Delivery

CHILD = ">"  # in the body of a job that was enqueued by another one
_LONG_S = 0.4


@attrs.frozen
class SimFunctions:
    """The job functions, and also the only one of them; see `coord.workers.child.attempt`."""

    actor: Actor
    play: Play
    run_in: str = "loop"
    no_retry_for: tuple[type[BaseException], ...] = ()
    names: tuple[str, ...] = NAMES
    parameters: Parameters = attrs.field(default=Parameters(extra=True))

    def _find(self, name: str) -> Self | None:
        """Return the function with a name; None if there is none."""
        return self if name in self.names else None

    def call(
        self, context: JobContext, args: Mapping[str, object]
    ) -> Coroutine[Any, Any, list[int]]:
        """Return the coroutine that runs the job."""
        return self._work(context, str(args.get("body", "")))

    async def _work(self, context: JobContext, body: str) -> list[int]:
        rng = self.actor.rng
        actor = self.actor
        context.report_start()
        actor.journal.deliveries.append(
            Delivery(self.play.space, context.id, b"", body.encode(), 0, context.attempt, 0)
        )
        way = rng.random()
        await actor.think(0.5)
        if way < 0.1:
            raise ValueError("on purpose")
        if way < 0.13:
            raise Retry(after=rng.randrange(80) / 1000)
        if way < 0.17:
            raise Snooze(after=rng.randrange(80) / 1000)
        if way < 0.27:
            await asyncio.sleep(_LONG_S)
        elif way < 0.30:
            await self._be_stubborn()
        elif way < 0.40 and body and CHILD not in body:
            self._enqueue_child(context, body)
        return [1] * rng.randrange(3)

    async def _be_stubborn(self) -> None:
        try:
            await asyncio.sleep(_LONG_S)
        except asyncio.CancelledError:
            self.actor.count("jobs that would not be cancelled")
            await asyncio.sleep(_LONG_S)

    def _enqueue_child(self, context: JobContext, body: str) -> None:
        queue = self.actor.rng.choice(QUEUES)
        now_unix_ms = LoopTimer().now_unix_ms()
        child = Job(
            FUNCTION, {"body": body + CHILD}, created_unix_ms=now_unix_ms, result_ttl_ms=300
        )
        context.enqueue_when_done(NewJob(queue, child, 4))
