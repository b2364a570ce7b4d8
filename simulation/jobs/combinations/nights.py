"""A random pipeline through which data flows: one good night, and one that fails and is repaired.

Each result is a hash of all that its job was given and has found, so any difference upstream shows.
"""

import asyncio
import zlib
from collections import Counter, defaultdict
from collections.abc import Collection
from contextlib import suppress
from random import Random
from typing import Any

from msgspec.structs import replace

from coord.errors import Refused
from coord.workers.app.app import App
from coord.workers.flows.async_flow import AsyncFlow
from coord.workers.functions.context import Context, NoRetry, Skip
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.job import Backoff
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.run import LEFT_BEHIND, RunState, StageState, stages_in
from coord.workers.pipelines.spec import ForEach, JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.record import Record
from simulation.jobs.doctor_rules import Expectation

ATTEMPTS = 20  # more than lost workers can use up
_ROWS = 4
_RETRIES_MAX = 12


def _digest(*parts: object) -> int:
    return zlib.crc32(repr(parts).encode())


class Nights:
    """The pipeline of a seed, the world in which its jobs act, and the user who repairs it."""

    def __init__(self, record: Record, bad_night_ms: int) -> None:
        self._record = record
        self._bad_night_ms = bad_night_ms
        self._rng = Random(f"{record.plan.seed}/nights")
        self._pipeline = _draw_pipeline(self._rng)
        self._broken: set[str] = set()
        self._files: set[str] = set()
        self._charges: defaultdict[str, list[str]] = defaultdict(list)
        self._may_charge_again = False

    def __str__(self) -> str:
        return "\n".join(map(repr, (self._pipeline.fail_fast, *self._pipeline.stages)))

    def declare(self, app: App) -> None:
        """Declare the job functions in the application of one worker."""

        @app.job(name="count", max_attempts=ATTEMPTS)
        async def count(
            ctx: Context, label: str, given: list[int] | None = None, item: int = 0, ms: int = 0
        ) -> int:
            self._check(label)
            rows = 0
            input_files = self._found(label)
            try:
                while rows < _ROWS and not ctx.cancelled:
                    await asyncio.sleep(ms / _ROWS / 1000)
                    rows += 1
            except asyncio.CancelledError:
                if not ctx.cancelled:
                    raise
            if rows == _ROWS:
                self._files.add(label)
            return _digest(label, sorted(given or ()), item, input_files, rows)

        @app.job(name="bill")
        async def bill(
            flow: AsyncFlow, label: str, given: list[int] | None = None, ms: int = 0
        ) -> int:
            async def charge() -> None:
                self._charges[label].append(flow.key)

            await flow.step(charge)
            await flow.sleep(ms=ms)
            child = await count.enqueue_async(label, given, ms=ms)
            return _digest(await child.result())

        @app.job(name="idle")
        async def idle(label: str, given: list[int] | None = None, ms: int = 0) -> int:
            self._check(label)
            raise Skip

        @app.job(name="tidy")
        async def tidy() -> None:
            self._files.clear()

    def _check(self, label: str) -> None:
        if label in self._broken:
            raise NoRetry(f"{label} is broken")

    def _found(self, label: str) -> list[str]:
        """Return the files that the stages before a job's own have left."""
        sources = self._pipeline.stage(label.partition(".")[0]).awaits
        return sorted(file for file in self._files if file.partition(".")[0] in sources)

    async def live(self, store: PipelineStore) -> None:
        """Run both nights, and compare them.

        Raises:
            Violation: they differ.
        """
        rng = self._rng
        record = self._record
        pipeline_id = await store.start(self._pipeline)
        await store.wait(pipeline_id)
        good = await self._data(store, pipeline_id)
        skipped = stages_in(await store.status(pipeline_id), StageState.SKIPPED)
        if good != (expected := _predict(self._pipeline, skipped, ())):
            raise Violation(f"the good night has {good}, and a plain loop gives {expected}")
        record.expectations.append(Expectation(is_at_rest=True))
        self._files.clear()
        self._charges.clear()
        if (early_ms := self._bad_night_ms - record.schedule.now_ms) < 0:
            raise Violation("the good night has not ended before the faults")
        await asyncio.sleep(early_ms / 1000)
        labels = [
            str(call.args["label"])
            for at in self._pipeline.stages
            for call in at.calls
            if call.args
        ]
        self._broken = set(rng.sample(labels, rng.randint(1, 2)))
        pipeline_id = await store.start(self._pipeline)
        for _ in range(_RETRIES_MAX):
            if (await store.wait(pipeline_id)).state is RunState.FAILED:
                record.expectations.append(
                    Expectation((f"pipeline {pipeline_id}",), is_at_rest=True)
                )
            # Not always all at once: a retry may fail again.
            self._broken -= {label for label in sorted(self._broken) if rng.random() < 0.8}
            if not await self._retry(store, pipeline_id):
                break
        repaired = await self._data(store, pipeline_id)
        run = await store.status(pipeline_id)
        # No repair can delete the files of a stage that is skipped only now; the run must say so.
        expected = _predict(self._pipeline, skipped, self._files)
        if repaired != expected:
            raise Violation(f"the repaired night has {repaired}, and a plain loop gives {expected}")
        if expected != good:
            record.counts["nights: behind left files"] += 1
            if not any(LEFT_BEHIND in run.stages[name].lacks for name in skipped):
                raise Violation(f"the run does not report the files left in {sorted(self._files)}")
        self._check_charges()
        await self._check_dead_children(store)
        record.expectations.append(Expectation(is_at_rest=True))

    async def _check_dead_children(self, store: PipelineStore) -> None:
        """The night is complete, so the retry of any child would repeat work."""
        if not self._may_charge_again:
            return
        jobs = JobStore(store.job_space.client, store.job_space.places, store.job_space.timer)
        async for dead in jobs.every("default", State.DEAD):
            if dead.job and dead.job.has_parent:
                self._record.counts["nights: children dead after a new start"] += 1
                with suppress(NotReplayable):
                    await jobs.replay(dead.id)
                    raise Violation(f"the retry of {dead.id} repeats the work of a new run")

    async def _retry(self, store: PipelineStore, pipeline_id: str) -> bool:
        """Retry as the answers of the product advise; return False if nothing has failed."""
        stage = ""
        options = dict[str, Any]()
        if (await store.status(pipeline_id)).state is RunState.DONE:
            names = (stage.name for stage in self._pipeline.stages)
            ignored = [
                name
                for name in names
                if [failure async for failure in store.failures(pipeline_id, name)]
            ]
            if not ignored:
                return False
            stage = ignored[0]
        while True:
            try:
                await store.retry(pipeline_id, stage, **options)
            except Refused as error:
                self._record.counts["nights: retries refused"] += 1
                if "--removed" in str(error) and "removed" not in options:
                    options["removed"] = [stage.name for stage in self._pipeline.stages[:-1]]
                elif "--again" in str(error) and "again" not in options:
                    stage = "s0"
                    options["again"] = True
                    self._may_charge_again = True
                else:
                    raise
            else:
                self._record.counts["nights: retries"] += 1
                return True

    async def _data(self, store: PipelineStore, pipeline_id: str) -> dict[str, object]:
        run = await store.status(pipeline_id)
        if run.state is not RunState.DONE:
            raise Violation(f"the night ends as {run.state.value}: {run.cause}")
        return {
            name: (
                at.state.value,
                Counter([job_result async for job_result in store.results(pipeline_id, name)]),
            )
            for name, at in run.stages.items()
        }

    def _check_charges(self) -> None:
        """A step can repeat if its worker is lost before recording it, but with the same key."""
        for label, keys in self._charges.items() if not self._may_charge_again else ():
            self._record.counts["nights: charges"] += 1
            if len(set(keys) if self._record.plan.faults else keys) > 1:
                raise Violation(f"{label} was charged {len(keys)} times")


def _predict(
    pipeline: Pipeline, skipped: Collection[str], existing_files: Collection[str]
) -> dict[str, object]:
    """Compute the data of a night in a plain loop, starting with some files that already exist."""
    files = set(existing_files)
    results: dict[str, list[int]] = {stage.name: [] for stage in pipeline.stages}
    for stage in pipeline.stages:
        if stage.name in skipped or stage.name == "tidy":
            continue
        given = sorted(*results[source] for source in stage.input_stages)
        input_files = sorted(file for file in files if file.partition(".")[0] in stage.awaits)
        for call in stage.calls:
            label = str(call.args["label"])
            for item in results[stage.for_each.stage] if stage.for_each else [0]:
                result = _digest(label, given, item, input_files, _ROWS)
                results[stage.name].append(_digest(result) if call.name == "bill" else result)
                files.add(label)
    return {
        name: (
            "skipped" if name in skipped else "done",
            Counter([None] if name == "tidy" else values),
        )
        for name, values in results.items()
    }


def _draw_pipeline(rng: Random) -> Pipeline:
    """Return stages that all follow from the first, so that it can be run again as a whole."""
    stages = [Stage("s0", (_call("count", "s0.0", 0),))]
    for number in range(1, rng.randint(3, 5)):
        stages.append(_draw_stage(rng, f"s{number}", [stage.name for stage in stages]))
    if rng.random() < 0.5:
        names = tuple(stage.name for stage in stages)
        tidy = Stage(
            "tidy", (JobTemplate("tidy", attempts_max=ATTEMPTS),), after=names, when="always"
        )
        stages.append(replace(tidy, removes=names) if rng.random() < 0.6 else tidy)
    return Pipeline("night", tuple(stages), fail_fast=rng.random() < 0.5)


def _draw_stage(rng: Random, name: str, earlier: list[str]) -> Stage:
    sources = tuple(rng.sample(earlier, min(len(earlier), rng.randint(1, 2))))
    policy = rng.choice(("stop", "stop", "stop", "continue", "retry"))
    options: dict[str, Any] = {
        "inputs": {"given": sources},
        "on_failure": policy,
        "retries": int(policy == "retry"),
        "skip_if": rng.choice(("any", "all", "never")),
    }
    kind = rng.choice(("count", "count", "count", "bill", "bill", "each", "idle"))
    if kind == "each":
        for_each = ForEach(sources[0], _call("count", f"{name}.0", 20), "item")
        return Stage(name, for_each=for_each, **options)
    labels = (f"{name}.{number}" for number in range(rng.randint(1, 3)))
    return Stage(
        name, tuple(_call(kind, label, rng.choice((1, 80))) for label in labels), **options
    )


def _call(function: str, label: str, ms: int) -> JobTemplate:
    args: dict[str, object] = {"label": label, "ms": ms}
    return JobTemplate(
        function, args, attempts_max=ATTEMPTS, backoff=Backoff(base_ms=10, max_ms=50)
    )
