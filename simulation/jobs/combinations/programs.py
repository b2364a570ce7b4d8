"""The user of a run: sets up limits and gates, enqueues, starts pipelines, and meddles.

When faults stop, it only stops its schedule. Gates, limits and pauses stay as they are.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from datetime import timedelta
from functools import partial

from msgspec.structs import replace

from coord.errors import MaybeDone, Misuse, Refused, Unavailable
from coord.recipes.errors import Contended
from coord.workers.errors import (
    DuplicateJob,
    NotEnded,
    NothingToRetry,
    PipelineEnded,
    PipelineStillRunning,
    UnknownGate,
    UnknownJob,
    UnknownSchedule,
)
from coord.workers.gates.conditions import Condition, Signal, Size
from coord.workers.gates.store import GateStore
from coord.workers.jobs.job import JobId, encode_outcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.store import LimitStore
from coord.workers.pipelines.building.stages import listed
from coord.workers.pipelines.checks import check
from coord.workers.pipelines.spec import Collect, ForEach, JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.store import ScheduleStore
from simulation.cluster.actors.loop_process import LoopProcess
from simulation.jobs.combinations.application import Application
from simulation.jobs.combinations.deployments import Deployments
from simulation.jobs.combinations.features import JobFeature
from simulation.jobs.combinations.links import LinkedClient
from simulation.jobs.combinations.plan import (
    FAULTS_END_MS,
    PIPELINE_NAMES,
    SIGNAL,
    draw_condition,
    draw_gate,
    draw_limit,
)
from simulation.jobs.combinations.record import Cancel, EnqueueMethod, Record
from simulation.jobs.combinations.run_requests import SCHEDULE, RunRequests
from simulation.jobs.schedule_programs import LoopTimer
from simulation.recipes.journal import Receipt

_ENQUEUE_MS = 280  # the mean time between two calls, each of one or several jobs
_MEDDLE_MS = 900  # likewise, for each kind of meddling
_NO_ANSWER = (MaybeDone, Unavailable, Contended)
_TOO_LATE = (
    NotEnded,
    NothingToRetry,
    PipelineEnded,
    PipelineStillRunning,
    UnknownGate,
    UnknownJob,
    UnknownSchedule,
)
Act = Callable[[], Awaitable[object]]


class User:
    """One process, whose link loses messages in some runs.

    Attributes:
        is_done: whether it has made its last change.
    """

    def __init__(self, record: Record) -> None:
        self.is_done = False
        self.process = LoopProcess("user", record.schedule)
        self._record = record
        self._plan = record.plan
        self._rng = record.schedule.stream("user")
        self._client = client = LinkedClient(
            record.cluster, record.schedule, self.process, record.schedule.stream("user's link")
        )
        self._application = Application(record, self.process, client)
        store_args = client, Places(), LoopTimer()
        self._jobs = JobStore(*store_args)
        self._limits = LimitStore(*store_args)
        self._gates = GateStore(*store_args)
        self._pipelines = PipelineStore(*store_args)
        self._schedules = ScheduleStore(*store_args)
        self._started: list[str] = []
        self._sharing: list[Act] = []
        self._labels = 0
        self._waits = asyncio.TaskGroup()
        self.process.start(self._live())

    async def _live(self) -> None:
        await self._set_up()
        async with self._waits:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._repeat(self._enqueue, _ENQUEUE_MS))
                for act in (*self._meddling(), *self._sharing):
                    group.create_task(self._repeat(act, _MEDDLE_MS))
            with contextlib.suppress(UnknownSchedule):
                # A backfill and the deadlines of a paused one must still come to their end.
                stop = self._schedules.pause if self._rng.random() < 0.7 else self._schedules.remove
                await stop(SCHEDULE)
            self.is_done = True

    async def _set_up(self) -> None:
        plan = self._plan
        rng = self._rng
        for name, rule in plan.limits.items():
            await self._limits.set(name, rule)
        for gate in plan.gates:
            await self._gates.set(gate)
        if JobFeature.SCHEDULES in plan.features:
            what = self._application.call(
                self._application.request("regular", EnqueueMethod.SCHEDULE)
            )
            is_pipeline = JobFeature.PIPELINES in plan.features and rng.random() < 0.5
            times = (
                ("", "30ms", "200ms", "900ms") if JobFeature.DEADLINES in plan.features else ("",)
            )
            await self._application.app.schedule_async(
                SCHEDULE,
                timedelta(milliseconds=1_000 if is_pipeline else 400),
                self._pipeline(SCHEDULE) if is_pipeline else what,
                overlap=plan.overlap,
                start_by=rng.choice(times),
                finish_by=rng.choice(times),
                by="user",
            )
            declared = (await self._schedules.find(SCHEDULE)).schedule
            deployments = Deployments(self._record, self._jobs, declared)
            sharing: list[Act] = [deployments.edit, deployments.deploy]
            self._sharing = sharing * rng.choice((0, 2))
        if plan.faults:
            self._client.lossy_until_ms = FAULTS_END_MS
            self._client.loss = rng.choice((0, 0.1))

    def _meddling(self) -> list[Act]:
        """Return the user's interventions, such as cancels and pauses, for the run's features."""
        features = self._plan.features
        runs = RunRequests(self._schedules, self._pipelines, self._rng, self._record)
        acts: dict[JobFeature, list[Act]] = {
            JobFeature.CANCELS: [self._cancel, self._cancel, self._cancel],
            JobFeature.PAUSE: [self._pause, self._pause],
            JobFeature.GATES: [self._move_gate],
            JobFeature.PIPELINES: [self._start_pipeline, self._steer_pipeline],
            JobFeature.BACKFILLS: [runs.backfill, runs.steer],
            JobFeature.DURABLE: [self._signal],
        }
        changes = [self._change_limit] if self._plan.limits and not self._plan.is_steady else []
        return [
            self._repair,
            *changes,
            *(*acts.get(feature, ()) for feature in features),
        ]

    async def _repeat(self, act: Act, mean_ms: float) -> None:
        schedule = self._record.schedule
        while True:
            pause_ms = self._rng.expovariate(1 / mean_ms)
            await asyncio.sleep(min(pause_ms, FAULTS_END_MS - schedule.now_ms) / 1000)
            if schedule.now_ms >= FAULTS_END_MS:
                return
            try:
                await act()
            except (*_NO_ANSWER, *_TOO_LATE) as error:
                self._record.counts[f"programs told {type(error).__name__}"] += 1

    def _label(self) -> str:
        self._labels += 1
        return f"j{self._labels}"

    # --- jobs -----------------------------------------------------------------------------------

    async def _enqueue(self) -> None:
        application = self._application
        record = self._record
        count = self._rng.choice((1, 1, 1, 2, 3, 7))
        requests = [application.request(self._label(), EnqueueMethod.ENQUEUE) for _ in range(count)]
        calls = [application.call(request) for request in requests]
        try:
            if count == 1:
                handles = [await application.app.enqueue_async(calls[0])]
            else:
                handles = await application.app.enqueue_many_async(calls)
        except DuplicateJob as error:
            record.counts["programs told DuplicateJob"] += 1
            if count == 1:
                requests[0].answer = JobId.parse(error.job_id)
                requests[0].is_rejected = True
            return
        for request, handle in zip(requests, handles, strict=True):
            request.answer = handle.id
            request.answered_revision = record.revision
        if self._rng.random() < 0.3:
            self._waits.create_task(self._wait_for(handles[0].id))

    async def _wait_for(self, job_id: JobId) -> None:
        record = self._record
        record.waiting.append(job_id)
        with contextlib.suppress(Unavailable, UnknownJob):  # a dead one may have been deleted
            outcome = await self._jobs.wait(job_id)
            key = self._jobs.places.space + job_id.encode()
            record.journal.receipts.append(Receipt(key, encode_outcome(outcome), 0, 0.0))
        record.waiting.remove(job_id)

    def _some_job(self, *states: State) -> JobId | None:
        """Return a job in one of these states, as somebody would find it in the console."""
        places = self._jobs.places
        job_ids = []
        for key in self._record.cluster.keys(places.queues):
            queue, place, *rest = key.removeprefix(places.queues).decode().split("/")
            if place in (state.value for state in states):
                job_ids.append(JobId(queue, rest[-1]))
        return self._rng.choice(job_ids) if job_ids else None

    async def _cancel(self) -> None:
        waiting = (State.READY, State.LATER, State.PARKED)
        if job_id := self._some_job(*self._rng.choice((waiting, (State.RUNNING,)))):
            cancel = Cancel(job_id, self._record.revision)
            self._record.cancels.append(cancel)
            cancel.answer = await self._jobs.cancel(job_id, "on purpose")
            cancel.revision = self._record.revision

    async def _repair(self) -> None:
        if job_id := self._some_job(State.DEAD):
            with contextlib.suppress(Refused):  # it is no longer dead, or is one of a pipeline
                if self._rng.random() < 0.7:
                    await self._jobs.replay(job_id)
                else:
                    await self._jobs.delete(job_id, only_dead=True)

    async def _signal(self) -> None:
        if job_id := self._some_job(State.LATER, State.RUNNING):
            with contextlib.suppress(Refused):  # it has ended
                await self._jobs.signal(job_id, SIGNAL, 1)

    # --- queues, limits and gates ---------------------------------------------------------------

    async def _pause(self) -> None:
        queue = self._rng.choice(self._plan.queues)
        await self._jobs.pause(queue)
        if self._rng.random() < 0.85:
            await asyncio.sleep(self._rng.choice((0.05, 0.5, 1.5)))
            await self._jobs.resume(queue)

    async def _change_limit(self) -> None:
        name = self._rng.choice(list(self._plan.limits))
        if self._rng.random() < 0.3:
            await self._limits.remove(name)
        else:
            await self._limits.set(name, draw_limit(self._rng, self._plan.features))

    async def _move_gate(self) -> None:
        rng = self._rng
        gates = self._gates
        name = rng.choice(self._plan.gates).name
        acts: tuple[Act, ...] = (
            partial(gates.signal, name, SIGNAL),
            partial(gates.withdraw, name, SIGNAL),
            partial(gates.open, name),
            partial(gates.shut, name),
            partial(gates.set, draw_gate(rng, name, self._plan.queues), keep=False),
            partial(gates.remove, name),
        )
        await rng.choices(acts, (12, 1, 1, 2, 1, 0.5))[0]()

    # --- pipelines ------------------------------------------------------------------------------

    async def _start_pipeline(self) -> None:
        if len(self._started) < len(PIPELINE_NAMES):
            pipeline = self._pipeline(PIPELINE_NAMES[len(self._started)])
            self._started.append(await self._pipelines.start(pipeline, once=pipeline.name))

    async def _steer_pipeline(self) -> None:
        rng = self._rng
        pipelines = self._pipelines
        known = [pipeline_id for pipeline_id, _ in await pipelines.list()]
        if not known:
            return
        pipeline_id = rng.choice(known)
        way = rng.random()
        if way < 0.4 and JobFeature.CANCELS in self._plan.features:
            is_hard = rng.random() < 0.3
            self._record.hard_cancels += [pipeline_id] if is_hard else []
            await pipelines.cancel(pipeline_id, "on purpose", hard=is_hard)
        elif way < 0.6:
            await pipelines.retry(pipeline_id, removed=())
        elif SIGNAL in (await pipelines.spec(pipeline_id)).signal_names:
            await pipelines.signal(pipeline_id, SIGNAL)

    def _pipeline(self, name: str) -> Pipeline:
        rng = self._rng

        def job() -> JobTemplate:
            request = self._application.request(self._label(), EnqueueMethod.STAGE)
            return listed(self._application.call(request))[0]

        def gate(*more: Condition) -> Condition | None:
            drawn = draw_condition(rng, self._plan.queues, other=name == PIPELINE_NAMES[1])
            return rng.choice((None, None, Signal(SIGNAL), drawn, drawn, *more))

        jobs = tuple(job() for _ in range(rng.randint(1, 3)))
        first = rng.choice(
            (
                Stage("first", jobs, gate=gate()),
                Stage("first", jobs, gate=gate(), on_failure="continue"),
                Stage("first", jobs, gate=gate(), on_failure="retry", retries=1),
            )
        )
        second = rng.choice(
            (
                Stage("second", for_each=ForEach("first", job(), "item"), gate=gate()),
                Stage("second", (job(),), gate=gate(Size("first", 1)), on_failure="continue"),
            )
        )
        last = Stage(
            "last",
            collect=Collect(("first", "second"), job(), "item"),
            gate=rng.choice((None, None, gate())),
            when=rng.choice(("success", "failure", "always")),
        )
        return _accepted(Pipeline(name, (first, second, last)))


def _accepted(pipeline: Pipeline) -> Pipeline:
    """Return the pipeline, changed so that it passes validation.

    A dead job may block its order key. That rules out some options that continue after a failure.
    """
    first, second, last = pipeline.stages
    stopping = (
        replace(stage, on_failure="stop", retries=0)
        if any(call.order and call.order.on_dead == "block" for call in stage.calls)
        else stage
        for stage in (first, second)
    )
    pipeline = replace(pipeline, stages=(*stopping, last))
    try:
        check(pipeline)
    except Misuse as error:
        if "would block its order key" not in str(error):
            raise
        return replace(pipeline, stages=(*pipeline.stages[:2], replace(last, when="success")))
    return pipeline
