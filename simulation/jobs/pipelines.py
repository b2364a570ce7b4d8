"""Simulated programs that start, cancel and retry pipelines, and the checks of their history.

The checks verify that each pipeline starts once, runs its stages in order, begins no job that a
stop forbids, and finishes. A `Play` is one simulated job space, and an `Actor` runs one program.
"""

import asyncio
import contextlib
from collections import Counter, defaultdict
from collections.abc import Mapping

from coord.errors import CoordError, Misuse
from coord.protocol.model import Event, EventKind, KeyValue
from coord.workers.errors import (
    NothingToRetry,
    PipelineEnded,
    PipelineStillRunning,
    UnknownPipeline,
)
from coord.workers.gates.conditions import AnyOf, Signal, Time
from coord.workers.jobs.fields.names import PIPELINE_GROUPS
from coord.workers.jobs.job import Backoff, JobId, JobOutcome, decode_outcome
from coord.workers.jobs.keys import Places
from coord.workers.pipelines.keys import PipelinePlaces, group_of, stage_of
from coord.workers.pipelines.run import (
    RUN_ENDED,
    STAGE_ENDED,
    Run,
    RunState,
    decode_pipeline,
    decode_run,
)
from coord.workers.pipelines.spec import Collect, ForEach, JobTemplate, Pipeline, Stage
from coord.workers.pipelines.stops import Stop, read_notice
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.schedule import Once, Overlap, Schedule
from coord.workers.schedules.store import ScheduleStore
from simulation.cluster.violation import Violation
from simulation.jobs.checks import verify_history
from simulation.jobs.play import FUNCTION, QUEUES, Play
from simulation.jobs.schedule_programs import LoopTimer
from simulation.recipes.actor import Actor, Program
from simulation.recipes.hold_checks import Observations
from simulation.recipes.journal import Order
from simulation.recipes.key_history import in_order

PIPELINES_MAX = 4  # per program
SIGNAL = "go"
SCHEDULE = "scheduled"
_KEEP_MS = 3_600_000
_REFUSALS = (NothingToRetry, PipelineEnded, PipelineStillRunning, UnknownPipeline)
_Began = Mapping[tuple[JobId, str], int]


def starting(play: Play) -> Program:
    """Return a program that starts pipelines, each with its own name, and waits for all of them."""

    async def start(actor: Actor) -> None:
        store = PipelineStore(actor.client, play.places, LoopTimer())
        started: list[str] = []
        with actor.at_work(play.busy):
            while len(started) < PIPELINES_MAX and not actor.is_over():
                await actor.think(5.0)
                name = f"{actor.name}.{len(started)}"
                pipeline = _drawn(actor, name, store.job_space.timer.now_unix_ms())
                started.append(await _start(actor, play, store, pipeline))
            if actor.rng.random() < 0.5:
                started += await _run_scheduled_pipelines(actor, play, store)
            for pipeline_id in started:
                await _wait_for(actor, store, pipeline_id)

    return start


async def _start(actor: Actor, play: Play, store: PipelineStore, pipeline: Pipeline) -> str:
    while True:
        try:
            pipeline_id = await store.start(pipeline, once=pipeline.name)
        except CoordError as error:
            actor.failed(error)
            await actor.think()
            continue
        name = pipeline.name.encode()
        actor.journal.orders.append(Order(_orders(play), name, pipeline_id))
        return pipeline_id


async def _run_scheduled_pipelines(actor: Actor, play: Play, store: PipelineStore) -> list[str]:
    """Let a schedule start pipelines for a while; return those that have not ended."""
    schedules = ScheduleStore(actor.client, play.places, LoopTimer())
    overlap = actor.rng.choice((Overlap.SKIP, Overlap.QUEUE, Overlap.CANCEL_OLD))
    pipeline = Pipeline(SCHEDULE, (Stage("only", (_call(actor),)),), keep_ms=_KEEP_MS)
    while True:
        try:
            # Single times, because a repeating rule would go on for ever if this program crashed.
            for _ in range(3):
                rule = Once(schedules.timer.now_unix_ms() + 100)
                with contextlib.suppress(Misuse):  # the time has passed during a fault
                    await schedules.set(
                        Schedule.of_pipeline(SCHEDULE, pipeline, rule, overlap=overlap)
                    )
                await asyncio.sleep(0.15)
            await schedules.forget(SCHEDULE)
            return [pipeline_id for pipeline_id, run in await store.list() if run.schedule]
        except CoordError as error:
            actor.failed(error)
            await actor.think()


async def _wait_for(actor: Actor, store: PipelineStore, pipeline_id: str) -> None:
    while True:
        try:
            run = await store.wait(pipeline_id)
        except CoordError as error:
            actor.failed(error)
            await actor.think()
            continue
        if run.state not in RUN_ENDED:
            raise Violation(f"pipeline {pipeline_id} was said to have ended: {run}")
        actor.count("ends of pipelines told")
        return


def meddling(play: Play) -> Program:
    """Return a program that cancels and retries pipelines, and gives them signals."""

    async def meddle(actor: Actor) -> None:
        store = PipelineStore(actor.client, play.places, LoopTimer())
        with actor.at_work(play.busy):
            while not actor.is_over():
                await actor.think(10.0)
                known = [o.id for o in actor.journal.orders if o.queue == _orders(play) and o.id]
                if not known:
                    continue
                try:
                    await _act(actor, store, actor.rng.choice(known))
                except _REFUSALS as refusal:
                    actor.count(f"pipelines: told {type(refusal).__name__}")
                except CoordError as error:
                    actor.failed(error)

    return meddle


async def _act(actor: Actor, store: PipelineStore, pipeline_id: str) -> None:
    draw = actor.rng.random()
    if draw < 0.2:
        await store.cancel(pipeline_id, "on purpose", hard=actor.rng.random() < 0.3)
        actor.count("pipelines: cancelled")
    elif draw < 0.5 and (await store.status(pipeline_id)).state is RunState.DONE:
        await store.retry(pipeline_id, "last", again=True, removed=())
        actor.count("pipelines: run anew")
    elif draw < 0.7:
        await store.retry(pipeline_id, removed=())
        actor.count("pipelines: taken up again")
    else:
        await store.signal(pipeline_id, SIGNAL, allow_unknown=True)
        actor.count("pipelines: signals given")


def _drawn(actor: Actor, name: str, now_unix_ms: int) -> Pipeline:
    """Return a random pipeline: a list of jobs, a dependent stage, a collector and a cleanup."""
    rng = actor.rng
    waits = AnyOf((Signal(SIGNAL), Time(now_unix_ms + rng.choice((0, 300, 900)))))
    jobs = tuple(_call(actor, f"{name}/{n}") for n in range(rng.randint(1, 5)))
    listed = rng.choice(
        (
            Stage("listed", jobs, on_failure="stop"),
            Stage("listed", jobs, on_failure="continue"),
            Stage("listed", jobs, on_failure="retry", retries=2),
        )
    )
    if rng.random() < 0.5:
        second = Stage("each", for_each=ForEach("listed", _call(actor), "result"), gate=waits)
    else:
        more = tuple(_call(actor, f"{name}/more/{n}") for n in range(2))
        second = Stage("each", jobs=more, after=("listed",), on_failure="continue")
    last = Stage("last", collect=Collect(("listed", "each"), _call(actor), "results"))
    collect = Collect(("listed", "last"), _call(actor), failures_arg="failures")
    tidy = Stage("tidy", collect=collect, when="always" if rng.random() < 0.5 else "failure")
    return Pipeline(name, (listed, second, last, tidy), keep_ms=_KEEP_MS)


def _call(actor: Actor, body: str = "") -> JobTemplate:
    return JobTemplate(
        FUNCTION,
        {"body": body} if body else {},
        queue=actor.rng.choice(QUEUES),
        attempts_max=actor.rng.choice((1, 3)),
        backoff=Backoff(base_ms=20, max_ms=100),
        result_ttl_ms=500,
    )


def _orders(play: Play) -> bytes:
    """Return the queue name under which the journal records each start, as an `Order`."""
    return play.space + b"pipelines"


def check_pipelines(told: Observations, play: Play) -> Counter[str]:
    """Check everything that happened to the jobs and pipelines of a play.

    Returns:
        Counters of what happened, by name.

    Raises:
        Violation: a rule does not hold.
    """
    counts = verify_history(told, play).counts
    log = read_pipelines(told, play.places)
    log.check_end(told, _orders(play))
    counts["pipelines started"] = len(log.started)
    counts["pipelines started by a schedule"] = len(log.dues)
    counts["claims after a stop"] = log.dropped
    for state in sorted(RUN_ENDED, key=lambda state: state.value):
        counts[f"pipelines {state.value}"] = sum(end is state for end in log.ends.values())
    return Counter({f"{play.name}: {what}": number for what, number in counts.items()})


def read_pipelines(
    observations: Observations,
    places: Places,
    *,
    may_overlap: bool = False,
    began: _Began | None = None,
) -> PipelineLog:
    """Return the pipelines in the log; those of a schedule must not overlap unless they may.

    `began` has the revision at which each job last began on each worker, where that is known.

    Raises:
        Violation: a rule does not hold.
    """
    log = PipelineLog(places, may_overlap=may_overlap, began=began)
    for event in in_order(observations.events):
        if event.kv.key.startswith(places.space):
            log.take(event)
    return log


class PipelineLog:
    """Follows the store's events in order, and checks the rules of pipelines at each event.

    A "group" holds the jobs of one stage, and an "open" job is an unfinished one. A "stop" is the
    stored notice that a pipeline was stopped by a cancellation or a failure.

    Attributes:
        started: the ID of each pipeline that was started with `once`, by that name.
        ends: the final state of each finished pipeline, by ID.
        dues: the ID of each scheduled pipeline, by the tags that identify its scheduled time.
        dropped: how often a job was claimed after a stop that applies to it.
    """

    def __init__(self, places: Places, *, may_overlap: bool, began: _Began | None = None) -> None:
        self.started: dict[str, str] = {}
        self.ends: dict[str, RunState] = {}
        self.dues: dict[tuple[str, ...], str] = {}
        self.dropped = 0
        self._stops: dict[str, list[tuple[Stop, int]]] = defaultdict(list)
        self._retries: Counter[str] = Counter()
        self._replaced: set[str] = set()
        self._may_overlap = may_overlap
        self._space = places
        self._places = PipelinePlaces(places)
        self._once = places.pipelines + b"once/"
        self._specs: dict[str, Pipeline] = {}
        self._has_ended: dict[str, bool] = {}  # by group
        self._open: dict[str, set[str]] = defaultdict(set)  # unfinished jobs, by group
        self._began = began or {}
        self._created_at: dict[bytes, int] = {}
        self._lives: dict[bytes, dict[int, int]] = defaultdict(dict)
        """For each key, the revisions that deleted it, each with the one that had created it."""

    def take(self, event: Event) -> None:
        """Check one event.

        Raises:
            Violation: it must not have happened.
        """
        kv = event.kv
        places = self._places
        if kv.key.startswith(self._space.groups + PIPELINE_GROUPS.encode()):
            self._take_job(event)
        if event.kind is not EventKind.PUT:
            self._lives[kv.key][kv.mod_revision] = self._created_at.pop(kv.key, 0)
            return
        self._created_at.setdefault(kv.key, kv.mod_revision)
        last = kv.key.rpartition(b"/")[2].decode()
        if kv.key.startswith(places.specs):
            self._specs[last] = decode_pipeline(kv.value)
        elif kv.key.startswith(places.stops):
            stop = read_notice(places, kv)
            self._stops[stop.pipeline].append((stop, kv.mod_revision))
        elif kv.key == places.run(last):
            self._take_run(last, kv)
        elif kv.key.startswith(self._once):
            name = kv.key.split(b"/")[-2].decode()
            if name in self.started:
                raise Violation(f"pipeline {name!r} was started twice")
            self.started[name] = last
        elif kv.key.startswith(places.ended):
            run = decode_run(kv.value)
            if run is None or run.state not in RUN_ENDED:
                raise Violation(f"{kv} is no end of a pipeline")
            self.ends[last] = run.state
            self._stops.pop(last, None)  # a user may replay its dead jobs

    def _take_run(self, pipeline_id: str, kv: KeyValue) -> None:
        run = decode_run(kv.value)
        for name, progress in run.stages.items() if run else ():
            self._has_ended[group_of(pipeline_id, name)] = progress.state in STAGE_ENDED
        if run is not None and run.retries > self._retries[pipeline_id]:
            self._retries[pipeline_id] = run.retries
            self._stops.pop(
                pipeline_id, None
            )  # a retry lifts them, also before the pipeline has ended
        if kv.version == 1:
            self._check_start(pipeline_id, run)

    def _check_start(self, pipeline_id: str, run: Run | None) -> None:
        """Check that a schedule starts one pipeline per scheduled time, after the previous one."""
        if run is not None and run.info is not None and run.info.cause == "backfill":
            self._replaced.update(
                self.dues[tags] for tags in self.dues if set(tags) <= set(run.tags)
            )
            return  # it repeats scheduled times on purpose; `schedule_checks` has its rules
        if run is not None and run.schedule and not run.retries:
            unfinished = set(self.dues.values()) - set(self.ends)
            overlaps = not all(map(self._has_given_way, unfinished))
            if run.tags in self.dues or (overlaps and not self._may_overlap):
                raise Violation(
                    f"pipeline {pipeline_id} {run.tags} repeats or overlaps {self.dues}"
                )
            self.dues[run.tags] = pipeline_id

    def _has_given_way(self, pipeline_id: str) -> bool:
        """Tell whether a backfill has replaced a pipeline, and none of its jobs is unfinished."""
        groups = (group_of(pipeline_id, stage.name) for stage in self._specs[pipeline_id].stages)
        return pipeline_id in self._replaced and not any(self._open[group] for group in groups)

    def _check_stop(self, group: str, kv: KeyValue) -> None:
        """Check that a job that was claimed after its pipeline stopped has not begun."""
        pipeline_and_stage = stage_of(group)
        outcome = decode_outcome(kv.value)
        assert pipeline_and_stage is not None
        assert outcome is not None
        pipeline_id, stage = pipeline_and_stage
        when = self._specs[pipeline_id].stage(stage).when
        for stop, revision in self._stops[pipeline_id]:
            # Cleanup stages still run after another stage fails, and "always" after a soft stop.
            is_other_failure = when != "success" and stop.stage not in ("", stage)
            is_spared = is_other_failure or (when == "always" and stop.is_soft)
            # The token is the revision at which the job was claimed.
            if outcome.token > revision and not is_spared:
                if outcome.started_unix_ms and not self._has_run_on(kv, outcome, revision):
                    raise Violation(f"{kv.key!r} began after {stop} at revision {revision}")
                self.dropped += 1

    def _has_run_on(self, ended: KeyValue, outcome: JobOutcome, stop_revision: int) -> bool:
        """Tell whether a job began before a stop, and was claimed again only after a lost lease."""
        job = JobId.parse(ended.key.rpartition(b"/")[2].decode())
        worker = outcome.worker
        claims = self._lives[self._space.queue(job.queue).held + f"{worker}/{job.item}".encode()]
        leases = self._lives[self._space.workers + worker.encode()]
        # Go back through the worker's claims of this job. Each must have ended together with the
        # worker's registration, which means that its lease was lost.
        first = outcome.token
        for lost, claimed in reversed(claims.items()):
            if lost < first and first > stop_revision:
                if lost not in leases:
                    return False
                first = claimed
        renewed = min(
            (revision for revision in claims.values() if revision > stop_revision),
            default=outcome.token,
        )
        return first <= stop_revision and self._began.get((job, worker), 0) < renewed

    def _take_job(self, event: Event) -> None:
        prefix = self._space.groups
        group, kind, job = event.kv.key.removeprefix(prefix).decode().split("/")
        if kind == "ended" and event.kind is EventKind.PUT:
            self._check_stop(group, event.kv)
        if kind != "open":
            return
        if event.kind is EventKind.DELETE:
            self._open[group].discard(job)
            return
        if self._has_ended.get(group):
            return  # a user has replayed a dead job, which does not open its stage again
        self._check_order(group, job)
        self._open[group].add(job)

    def _check_order(self, group: str, job: str) -> None:
        """Check that a stage has no jobs while a stage it waits for has unfinished ones."""
        pipeline_and_stage = stage_of(group)
        assert pipeline_and_stage is not None, group
        pipeline_id, stage = pipeline_and_stage
        for awaited in self._specs[pipeline_id].stage(stage).awaits:
            if self._open[f"pipeline.{pipeline_id}.{awaited}"]:
                raise Violation(f"{job} of {group} is there before {awaited} has ended")

    def check_end(self, observations: Observations, orders: bytes) -> None:
        """Check that all pipelines have ended, and that programs were told the right ids.

        Raises:
            Violation: a rule does not hold.
        """
        for order in observations.journal.orders:
            if order.queue == orders:
                is_known = self.started.get(order.body.decode()) == order.id
                if not is_known:
                    raise Violation(f"{order}, and the log says {self.started}")
        if any(self._open.values()):
            raise Violation(f"jobs of groups are open when all is over: {self._open}")
        if set(self.ends) != set(self._specs):
            raise Violation(f"started were {sorted(self._specs)}, ended {sorted(self.ends)}")
