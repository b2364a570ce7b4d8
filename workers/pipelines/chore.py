"""The steward's chore for pipelines: advances each one as soon as something it waits for happens.

Watches and one timer report what has happened; see `stepper`. All state can be read from the
store again, so a new steward continues where the last one stopped.
"""

import asyncio

from coord.client.concurrency.tasks import first_of
from coord.errors import CoordError
from coord.process.event_log import EventLog
from coord.recipes.mirror import Mirror
from coord.recipes.parts.timer import Timer
from coord.recipes.parts.waits import until_set
from coord.workers.pipelines.cache import PipelineCache
from coord.workers.pipelines.cleanup import forget_for_ever
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.stage_jobs import RetryChildren
from coord.workers.pipelines.stepper import Stepper
from coord.workers.steward.chore import Tenure

STEPS_AT_ONCE = 32

log = EventLog("pipelines")


class PipelineChore:
    """The steward's task that advances running pipelines and deletes expired ones."""

    name = "pipelines"

    def __init__(self, timer: Timer, children: RetryChildren | None = None) -> None:
        self._children = children
        self._timer = timer

    async def run(self, tenure: Tenure) -> None:
        """Advance pipelines until cancelled."""
        job_space = tenure.job_space
        places = PipelinePlaces(tenure.places)
        async with Mirror(tenure.client, places.live) as runs:
            cache = PipelineCache(tenure.client, places, runs)
            await first_of(
                cache.follow_runs(),
                cache.follow_groups(runs.revision),
                cache.gates.follow(),
                cache.gates.partitions.follow(tenure, self._timer, runs.revision),
                self._work(Stepper(tenure, job_space, cache, self._children), cache),
                forget_for_ever(tenure, self._timer),
            )

    async def _work(self, stepper: Stepper, view: PipelineCache) -> None:
        """Advance each pipeline that has changed or whose timer is due, until cancelled."""
        while True:
            now_unix_ms = self._timer.now_unix_ms()
            due_ids = [
                pipeline for pipeline, unix_ms in stepper.looks.items() if unix_ms <= now_unix_ms
            ]
            for pipeline in due_ids:
                stepper.ask_again(pipeline)
            ready_ids = sorted({*due_ids, *view.take_changed()})
            if ready_ids:
                await self._step_all(stepper, ready_ids)
            else:
                await until_set(view.news, self._timer, min(stepper.looks.values(), default=None))

    async def _step_all(self, stepper: Stepper, pipelines: list[str]) -> None:
        """Advance pipelines concurrently. Raise a CoordError afterwards; log other errors."""
        slots = asyncio.Semaphore(STEPS_AT_ONCE)

        async def step(pipeline: str) -> None:
            async with slots:
                try:
                    await stepper.step(pipeline)
                except CoordError:
                    raise
                except Exception:
                    # An error in one pipeline must not block the others; the next change tries it
                    # again.
                    log.exception("a step failed", pipeline=pipeline)

        outcomes = await asyncio.gather(*map(step, pipelines), return_exceptions=True)
        for outcome in outcomes:
            if isinstance(outcome, BaseException):
                raise outcome
