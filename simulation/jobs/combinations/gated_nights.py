"""Schedules and a gate that wait for uploads and for each other, over several nights.

Each job checks in the world outside of the store that all it has waited for is there, and belongs
to its own night. A user repairs failures in any of the four ways, and no item may be sent twice.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from random import Random
from typing import Any

from coord.errors import Refused
from coord.workers.app.app import App
from coord.workers.functions.context import Context, NoRetry
from coord.workers.gates.conditions import (
    AllOf,
    Arrived,
    Condition,
    QueueSize,
    RunDone,
    Signal,
    all_done,
)
from coord.workers.gates.gate import Gate
from coord.workers.gates.store import GateStore
from coord.workers.jobs.job import DAY_MS, Job
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.spec import ForEach, JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.schedule import Every, Overlap, Schedule
from coord.workers.schedules.scheduler.intervals import FAILED
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.times import iso
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.nights import ATTEMPTS
from simulation.jobs.combinations.record import Record
from simulation.jobs.doctor_rules import Expectation
from simulation.jobs.schedule_programs import START_UNIX_MS

NIGHT_MS = 1_200
_NIGHTS = 3
_HOURS = 2  # scheduled times of the frequent schedule in a night
_ITEMS = 2
_LOOK_S = 0.3
_FIRST_UNIX_MS = START_UNIX_MS + NIGHT_MS


def _night(ctx: Context) -> int:
    return (ctx.run.due_unix_ms - _FIRST_UNIX_MS) // NIGHT_MS


class GatedNights:
    """The conditions of a seed, the world in which its jobs act, and the user."""

    def __init__(self, record: Record) -> None:
        self._record = record
        self._rng = rng = Random(f"{record.plan.seed}/gated")
        self._shops = shops = rng.randint(1, 3)
        self._ttl_ms = rng.choice((0, 300, DAY_MS))
        counts: list[Condition] = [QueueSize("uploads", shops, "done"), all_done("uploads", shops)]
        self._uploaded = rng.choice([*counts, Signal("uploaded")])
        self._rows = rng.choice([*counts, Arrived("rows", "prepare")])
        self._loaded = RunDone("load", rng.choice(("", "parse")))
        self._policy: Any = rng.choice(("stop", "continue"))
        breakable: list[tuple[object, ...]] = [
            ("hour", at) for at in range(1, _NIGHTS * _HOURS + 1)
        ]
        breakable += [("parse", n, item) for n in range(_NIGHTS) for item in range(_ITEMS)]
        breakable += [("report", n) for n in range(_NIGHTS)]
        self._broken = set(rng.sample(breakable, rng.randint(0, 3)))
        self._done: defaultdict[tuple[object, ...], set[str]] = defaultdict(set)
        """The jobs that have done each piece of work."""
        self._faults: list[str] = []
        self._changed_input: set[str] = set()
        if self._policy == "continue" and any(work[0] == "parse" for work in self._broken):
            self._changed_input.add("report")  # it does not wait for the repair of that item

    def __str__(self) -> str:
        drawn = (self._uploaded, self._rows, self._loaded, self._policy, self._ttl_ms)
        return f"{drawn} {sorted(self._broken)}"

    def declare(self, app: App) -> None:
        """Declare the job functions in the application of one worker."""

        @app.job(name="upload")
        async def upload(ctx: Context, night: int, shop: int) -> None:
            await self._work(ctx, ("upload", night, shop))

        @app.job(name="prepare")
        async def prepare(ctx: Context, night: int) -> None:
            await self._work(ctx, ("prepare", night))

        @app.job(name="row")
        async def row(ctx: Context, night: int) -> None:
            first = (
                [("prepare", night)] if isinstance(self._rows, Arrived) else self._uploads(night)
            )
            await self._work(ctx, ("row", night), *first)

        @app.job(name="scan")
        async def scan(ctx: Context) -> list[int]:
            await self._work(ctx, ("scan", _night(ctx)), *self._uploads(_night(ctx)))
            return list(range(_ITEMS))

        @app.job(name="parse")
        async def parse(ctx: Context, item: int) -> int:
            await self._work(ctx, ("parse", _night(ctx), item))
            return item

        @app.job(name="send")
        async def send(ctx: Context, item: int) -> None:
            await self._work(ctx, ("send", _night(ctx), item))

        @app.job(name="hour")
        async def hour(ctx: Context) -> None:
            at = (ctx.run.due_unix_ms - START_UNIX_MS) * _HOURS // NIGHT_MS
            await self._work(ctx, ("hour", at))

        @app.job(name="report")
        async def report(ctx: Context) -> None:
            night = _night(ctx)
            needs: list[tuple[object, ...]] = [("scan", night)]
            needs += [("hour", night * _HOURS + at + 1) for at in range(_HOURS)]
            needs += [("report", night - 1)] if night else []
            needs += [
                ("parse", night, number) for number in range(_ITEMS) if self._policy == "stop"
            ]
            await self._work(ctx, ("report", night), *needs)

    def _uploads(self, night: int) -> list[tuple[object, ...]]:
        return [("upload", night, shop) for shop in range(self._shops)]

    async def _work(self, ctx: Context, what: tuple[object, ...], *needs: object) -> None:
        """Do a piece of work, and record a violation for each of its `needs` that is not done."""
        self._faults += (
            f"{what} has begun without {need}" for need in needs if need not in self._done
        )
        await asyncio.sleep(self._rng.choice((0.001, 0.05)))
        if what in self._broken:
            raise NoRetry(f"{what} is broken")
        self._done[what].add(ctx.id)

    async def live(self, jobs: JobStore) -> None:
        """Upload and repair until all nights are done.

        Raises:
            Violation: a job has begun too early, or work was repeated.
        """
        store_args = jobs.client, jobs.places, jobs.job_space.timer
        schedules = ScheduleStore(*store_args)
        gates = GateStore(*store_args)
        await gates.set(Gate("rows", self._rows, "rows", "empty"))
        for schedule in self._schedules():
            await schedules.set(schedule)
        wanted: list[tuple[object, ...]] = [
            ("send", n, item) for n in range(_NIGHTS) for item in range(_ITEMS)
        ]
        wanted += [(what, n) for n in range(_NIGHTS) for what in ("report", "row")]
        async with asyncio.TaskGroup() as group:
            group.create_task(self._upload(jobs, schedules))
            while not self._faults and any(unit not in self._done for unit in wanted):
                await asyncio.sleep(_LOOK_S)
                await self._repair(jobs, schedules, PipelineStore(*store_args))
        self._faults += (
            f"{what} was done by {len(ids)} jobs"
            for what, ids in self._done.items()
            if len(ids) > 1
        )
        if self._faults:
            raise Violation(self._faults[0])
        changed = tuple(sorted(self._changed_input))
        self._record.expectations.append(Expectation(open_counts=("load",), changed_input=changed))
        for condition in (self._uploaded, self._rows):
            self._record.counts[f"gated nights: {type(condition).__name__}"] += _NIGHTS

    def _schedules(self) -> list[Schedule]:
        def call(name: str) -> JobTemplate:
            return JobTemplate(name, attempts_max=ATTEMPTS)

        load = (
            Stage("scan", (call("scan"),), gate=self._uploaded),
            Stage(
                "parse", for_each=ForEach("scan", call("parse"), "item"), on_failure=self._policy
            ),
            Stage("send", for_each=ForEach("parse", call("send"), "item")),
        )
        awaited = AllOf((RunDone("hours"), self._loaded, RunDone("report")))
        pipelines = (
            ("load", NIGHT_MS, load),
            ("hours", NIGHT_MS // _HOURS, (Stage("hour", (call("hour"),)),)),
            ("report", NIGHT_MS, (Stage("report", (call("report"),), gate=awaited),)),
        )
        return [
            Schedule.of_pipeline(
                name,
                Pipeline(name, stages, fail_fast=self._rng.random() < 0.3),
                Every(interval_ms=every_ms, anchor_unix_ms=START_UNIX_MS + every_ms),
                overlap=Overlap.QUEUE_ALL,
                keep_runs=10,
            )
            for name, every_ms, stages in pipelines
        ]

    async def _upload(self, jobs: JobStore, schedules: ScheduleStore) -> None:
        """Upload at any time, but not before the last night has been counted."""

        def job(name: str, **args: object) -> Job:
            now_unix_ms = jobs.job_space.timer.now_unix_ms()
            return Job(
                name, args, (), now_unix_ms, attempts_max=ATTEMPTS, result_ttl_ms=self._ttl_ms
            )

        for night in range(_NIGHTS):
            await jobs.enqueue("rows", job("row", night=night))
            for shop in range(self._shops):
                await asyncio.sleep(self._rng.random() * NIGHT_MS / 1000 / self._shops)
                is_early = jobs.job_space.timer.now_unix_ms() < _FIRST_UNIX_MS + night * NIGHT_MS
                if night and is_early and not isinstance(self._uploaded, Signal):
                    # Without partitions, this looks like a late upload for the previous night.
                    self._changed_input |= {"load", "report"}
                await jobs.enqueue("uploads", job("upload", night=night, shop=shop))
            if isinstance(self._rows, Arrived):
                await jobs.enqueue("rows", job("prepare", night=night))
            await self._until(*self._uploads(night))
            if isinstance(self._uploaded, Signal):
                await schedules.signal("load", "uploaded", iso(_FIRST_UNIX_MS + night * NIGHT_MS))
            await self._until(("scan", night), ("row", night))

    async def _until(self, *work: tuple[object, ...]) -> None:
        # The jobs run in other simulated processes, whose loops share no event with this one.
        while not self._faults and any(unit not in self._done for unit in work):  # noqa: ASYNC110
            await asyncio.sleep(_LOOK_S / 10)

    async def _repair(
        self, jobs: JobStore, schedules: ScheduleStore, pipelines: PipelineStore
    ) -> None:
        """Fix the cause of each dead job, and rerun it in a random way, unless that is refused."""
        died = (await jobs.list("default", State.DEAD)).jobs
        # If a job's cause is still broken, its death is new, and no earlier repair covers it.
        if any(
            str(broken_work) in status.job.history[-1].cause
            for status in died
            if status.job
            for broken_work in self._broken
        ):
            self._record.expectations.append(Expectation(("queue default",)))
        for dead in died:
            assert dead.job is not None
            pipeline_id, _, stage = dead.job.group.removeprefix("pipeline.").partition(".")
            run = await pipelines.status(pipeline_id)
            assert run.info is not None
            cause = dead.job.history[-1].cause
            self._broken -= {unit for unit in self._broken if str(unit) in cause}
            name = run.schedule
            due = iso(run.info.due_unix_ms)
            ways: dict[str, Callable[[], Awaitable[object]]] = {
                "job retry": partial(jobs.replay, dead.id),
                "pipeline retry": partial(pipelines.retry, pipeline_id, stage, overlap=True),
            }
            if run.outcome.state in FAILED and await schedules.get_backfill(name) is None:
                ways["run"] = partial(schedules.run, name, due=due)
                ways["backfill"] = partial(schedules.start_backfill, name, due, due, failed=True)
            way = self._rng.choice(sorted(ways))
            with contextlib.suppress(Refused):
                await ways[way]()
                self._record.counts[f"gated nights: {way}"] += 1
