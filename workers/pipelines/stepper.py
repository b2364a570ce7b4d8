"""Carries out the next step of a pipeline for the steward.

A step reads the pipeline from the `PipelineCache`, decides with `plan`, and writes. Every change of
a run requires that the run is as it was read and that this process is still the steward. If two
stewards act at once, or a step is sent twice, only one of them takes effect.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

import msgspec
import structlog
from attrs import evolve, field, frozen

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, RangeReply, TxnOp
from coord.recipes.parts.interfaces import only
from coord.workers.gates.condition_reads import Observation
from coord.workers.jobs.cancellation import cancelled
from coord.workers.jobs.events import EventType, LifecycleEvent, emit
from coord.workers.jobs.job import JobId, JobOutcome, decode_job, encode_ending
from coord.workers.jobs.lookup import JobStatus, find
from coord.workers.jobs.run_info import record_outcome
from coord.workers.jobs.site import Site
from coord.workers.jobs.states import ENDED, State
from coord.workers.jobs.transitions import Move, ask_to_end, replay
from coord.workers.pipelines.cache import PipelineCache
from coord.workers.pipelines.cleanup import clear_stage
from coord.workers.pipelines.keys import PipelineKeys, group_of
from coord.workers.pipelines.plan import (
    Clear,
    EndJobs,
    Facts,
    Release,
    Revive,
    advance,
    newly_ended,
    next_check_unix_ms,
    next_work,
    stopped_stages,
    with_failure,
)
from coord.workers.pipelines.release import Batch, StagePages, limit_reads
from coord.workers.pipelines.release import next_batch as next_jobs
from coord.workers.pipelines.run import (
    RUN_ENDED,
    Run,
    RunState,
    StageState,
    decode_run,
    encode_run,
)
from coord.workers.pipelines.spec import Pipeline
from coord.workers.pipelines.stops import STOPPED, failed_stages
from coord.workers.steward.chore import Tenure, make_moves

JOBS_A_STEP = 1024  # cancelled or retried at once; other pipelines wait meanwhile
ASK_AGAIN_MS = 10_000  # interval of checks for the open jobs of a stopping pipeline
JOBS_AT_ONCE = 256

RetryChildren = Callable[[Tenure, JobId], Awaitable[None]]
"""Retries the dead children of a durable function; journals are known only to a higher layer."""

log = structlog.get_logger("pipelines")


@frozen
class _At:
    """A pipeline as known to the view: its id, key, run, and the keys of absent cancels.

    `observed` has what the gates of its stages wait for outside of it, once that is read.
    """

    id: str
    kv: KeyValue
    run: Run
    absent_cancels: tuple[bytes, ...]
    observed: Mapping[str, Observation] = field(factory=dict, kw_only=True)


class Stepper:
    """Carries out steps of pipelines during one term."""

    def __init__(
        self, term: Tenure, site: Site, view: PipelineCache, children: RetryChildren | None = None
    ) -> None:
        self._children = children
        self._term = term
        self._site = site
        self._view = view
        self._places = PipelineKeys(site.places)
        self._asked: dict[str, set[str]] = {}
        self._limited: set[str] = set()
        self.looks: dict[str, int] = {}
        """When time alone may advance a pipeline, in Unix milliseconds."""

    async def step(self, pipeline: str) -> None:
        """Advance a pipeline by one transaction; its own changes then cause the next step.

        Raises:
            NotLeader, MaybeDone, Unavailable: read the pipeline again.
        """
        self.looks.pop(pipeline, None)
        kv = self._view.run(pipeline)
        run = None if kv is None else decode_run(kv.value)
        if kv is None:
            self._forget(pipeline)
        elif run is None:
            log.error("invalid pipeline in the store", pipeline=pipeline)
        else:
            await self._step(_At(pipeline, kv, run, self._view.absent_cancels(pipeline)))

    def ask_again(self, pipeline: str) -> None:
        """Forget which workers were asked to cancel jobs, because they may have died since."""
        self._asked.pop(pipeline, None)

    async def _step(self, at: _At) -> None:
        spec = await self._view.spec(at.id)
        if spec is None or any(stage.name not in at.run.stages for stage in spec.stages):
            await self._give_up(at, "its definition is unreadable")
            return
        tallies = await self._view.tallies(at.id)
        now_unix_ms = self._site.timer.now_unix_ms()
        observed = await self._view.gates.read(at.id, spec, at.run, at.kv.mod_revision, now_unix_ms)
        at = evolve(at, observed=observed)
        reviving = {
            name: at.kv.mod_revision for name, each in at.run.stages.items() if each.reviving
        }
        facts = self._view.facts(at.id, spec, tallies, now_unix_ms)
        facts = evolve(facts, reviving=reviving, observed=observed)
        after = advance(spec, at.run, facts)
        if at.run.state is RunState.RUNNING:
            self.ask_again(at.id)  # those asked before the pipeline was retried
        self._check_at(at.id, next_check_unix_ms(spec, after, now_unix_ms))
        for each in observed.values():
            self._check_at(at.id, each.wake_unix_ms)
        match next_work(after, facts):
            case Release(stage):
                await self._release(at, spec, after, stage)
            # Stored first: the steps below act on jobs, and rely on the run as it is in the store.
            case _ if after != at.run:
                await self._commit(at, after)
            case Revive(stage):
                failed = sorted(facts.to_revive(stage))
                await self._revive(at, stage, failed[:JOBS_A_STEP])
            case EndJobs():
                await self._end_jobs(at, facts)
            case Clear(stage):
                await self._clear(at, spec, facts, stage)
            case None:
                pass

    def _check_at(self, pipeline: str, unix_ms: int | None) -> None:
        if unix_ms is not None:
            self.looks[pipeline] = min(unix_ms, self.looks.get(pipeline, unix_ms))

    async def _release(self, at: _At, spec: Pipeline, after: Run, name: str) -> None:
        is_fed = any(name in stage.feeds for stage in spec.stages)
        stage = spec.stage(name)
        pages = StagePages(self._site.client, self._places, at.id, stage, is_fed, after.causes)
        while True:
            now_unix_ms = self._site.timer.now_unix_ms()
            try:
                batch = await next_jobs(
                    pages, after.stages[name], now_unix_ms, self._limited, after.tags, after.info
                )
            except Misuse as error:
                await self._fail(at, after, name, str(error))
                return
            if not await self._send(at, after.with_stage(name, batch.stage), name, batch):
                return

    async def _send(self, at: _At, after: Run, stage: str, batch: Batch) -> bool:
        """Send a batch; return whether it failed because of a limit that is known now."""
        reads = limit_reads(self._site.places, batch.queues)
        steps = batch.steps
        if batch.stage.state is StageState.OPEN:
            steps += self._filling(at, stage, batch.filled)
        found = await self._commit(at, after, steps, batch.compare, reads)
        limited = {queue for queue, limit in zip(batch.queues, found, strict=False) if limit.kvs}
        self._limited |= limited
        return bool(limited)

    def _filling(self, at: _At, stage: str, queues: Iterable[str]) -> tuple[TxnOp, ...]:
        """Return the marks by which conditions wait for the rest of a stage's jobs."""
        prefix = self._places.filling(at.id, stage)
        return tuple(ops.put(prefix + queue.encode(), queue + "/") for queue in queues)

    async def _revive(self, at: _At, stage: str, jobs: list[str]) -> None:
        queues = sorted({JobId.parse(job).queue for job in jobs})[:JOBS_AT_ONCE]
        if len(jobs) > 1 and (marks := self._filling(at, stage, queues)):
            await self._site.client.txn(self._guards(at), marks)
        try:
            await StageJobs(self._term, self._site, at.id, stage, self._children).put_back(jobs)
        except JobsGone as error:
            await self._fail(at, at.run, stage, str(error))

    async def _end_jobs(self, at: _At, facts: Facts) -> None:
        asked = self._asked.setdefault(at.id, set())
        cause = STOPPED + at.run.cause
        for name in stopped_stages(at.run, facts):
            jobs = sorted(facts.tally(name).open - asked)
            if jobs:
                ending = StageJobs(self._term, self._site, at.id, name)
                asked.update(await ending.end(jobs[:JOBS_A_STEP], cause))
            if len(jobs) > JOBS_A_STEP:
                self._view.mark_changed(at.id)
        if asked:
            self._check_at(at.id, facts.now_unix_ms + ASK_AGAIN_MS)

    async def _clear(self, at: _At, spec: Pipeline, facts: Facts, name: str) -> None:
        """Delete a slice of what a stage has left; once nothing is left, let it wait."""
        guards = [*self._guards(at), open_jobs(self._places, at.id, name)]
        if await clear_stage(self._site.client, self._places, at.id, spec.stage(name), guards):
            self._view.mark_changed(at.id)
        elif not facts.tally(name).total:
            waiting = msgspec.structs.replace(at.run.stages[name], state=StageState.WAITING)
            await self._commit(at, at.run.with_stage(name, waiting))

    async def _fail(self, at: _At, run: Run, name: str, cause: str) -> None:
        await self._commit(at, with_failure(run, name, cause, self._site.timer.now_unix_ms()))

    async def _give_up(self, at: _At, cause: str) -> None:
        log.error("gave up a pipeline", pipeline=at.id, cause=cause)
        now_unix_ms = self._site.timer.now_unix_ms()
        ended = {"state": RunState.FAILED, "cause": cause, "ended_unix_ms": now_unix_ms}
        await self._commit(at, msgspec.structs.replace(at.run, **ended))

    async def _commit(
        self,
        at: _At,
        after: Run,
        steps: Sequence[TxnOp] = (),
        compare: Sequence[Compare] = (),
        otherwise: Sequence[TxnOp] = (),
    ) -> list[RangeReply]:
        """Store the progress of a pipeline with the operations behind it, if its run is unchanged.

        Returns:
            The replies to `otherwise` if it has changed; none if all was done.
        """
        # The counts may lack a job that has just become open, so the store checks them again.
        ended = [open_jobs(self._places, at.id, name) for name in newly_ended(at.run, after)]
        opened = (each for name, each in at.observed.items() if after.stages[name].opened_unix_ms)
        drained = dict.fromkeys(guard for each in opened for guard in each.guards)
        known = failed_stages(at.id, at.run)
        stops = [] if after.state in RUN_ENDED else failed_stages(at.id, after)
        notices = [stop.notice(self._places) for stop in stops if stop not in known]
        filled = [
            ops.delete(self._places.filling(at.id, name), prefix=True)
            for name, each in at.run.stages.items()
            if each.state is StageState.OPEN
            if after.stages[name].state is not StageState.OPEN or after.state in RUN_ENDED
        ]
        reply = await self._site.client.txn(
            [*self._guards(at), *ended, *drained, *compare],
            [*noting(self._places, at.id, after), *notices, *filled, *steps],
            otherwise,
        )
        if reply.succeeded:
            return []
        return [found for found in reply.replies if isinstance(found, RangeReply)]

    def _guards(self, at: _At) -> list[Compare]:
        unchanged = ops.modified(at.kv.key, "==", at.kv.mod_revision)
        # Workers may hear of a cancel first; the jobs they drop for it are no failures.
        return [self._term.guard(), unchanged, *map(ops.missing, at.absent_cancels)]

    def _forget(self, pipeline: str) -> None:
        self._view.forget(pipeline)
        self._asked.pop(pipeline, None)


def open_jobs(places: PipelineKeys, pipeline: str, stage: str) -> Compare:
    """Return the condition that no job of a stage is open."""
    return ops.missing(places.groups(pipeline) + stage.encode() + b"/open/", prefix=True)


def noting(places: PipelineKeys, pipeline: str, after: Run) -> list[TxnOp]:
    """Return the operations that store the progress of a pipeline, or its end."""
    if after.state not in RUN_ENDED:
        return [ops.put(places.run(pipeline), encode_run(after))]
    cancels = places.cancel(pipeline), places.soft_cancel(pipeline)
    standing = places.space.standing(after.schedule) + pipeline.encode()
    event = LifecycleEvent(
        EventType(f"pipeline.{after.state.value}"),
        after.name,
        subject=pipeline,
        unix_ms=after.ended_unix_ms,
        cause=after.cause,
        schedule=after.schedule,
    )
    return [
        *([ops.delete(standing)] if after.schedule else []),
        ops.delete(places.run(pipeline), prefix=True),
        ops.delete(places.stops_of(pipeline), prefix=True),
        *record_outcome(places.space, after.info, pipeline, after.outcome, cancels),
        *_index_failure(places, pipeline, after),
        emit(places.space, event, after.info),
        ops.put(places.end(pipeline), encode_run(after)),
        ops.put(places.forget_at(after.ended_unix_ms + after.keep_ms, pipeline)),
    ]


def _index_failure(places: PipelineKeys, pipeline: str, ended: Run) -> list[TxnOp]:
    prefix = places.failed_of(ended.info)
    if ended.state is RunState.FAILED:
        return [ops.put(prefix + pipeline.encode())]
    makes_up = ended.state is RunState.DONE and prefix != places.failed
    return [ops.delete(prefix, prefix=True)] if makes_up else []


class JobsGone(Exception):
    """Failed jobs are no longer stored and cannot be retried."""


@frozen
class StageJobs:
    """Cancels the open jobs of a stage, or retries its failed ones, many at once.

    Both read all jobs first, and each job has its own conditions, so a job that changes its state
    meanwhile is simply handled again. The run is not changed, because the groups of the jobs show
    the progress.
    """

    term: Tenure
    site: Site
    pipeline: str
    stage: str
    children: RetryChildren | None = None

    async def end(self, jobs: Sequence[str], cause: str) -> list[str]:
        """Cancel open jobs: at once if they wait, by a request to their workers if they run.

        Returns:
            The jobs whose workers were asked.

        Raises:
            NotLeader: the term is over.
        """
        asked: list[str] = []
        for first in range(0, len(jobs), JOBS_AT_ONCE):
            names = jobs[first : first + JOBS_AT_ONCE]
            found = await asyncio.gather(*(find(self.site, JobId.parse(name)) for name in names))
            moves = []
            for name, job in zip(names, found, strict=True):
                moves.append(await self._ending(name, job, cause))
                if job is not None and job.state is State.HELD:
                    asked.append(name)
            await make_moves(self.term, moves)
        return asked

    async def put_back(self, jobs: Sequence[str]) -> None:
        """Return jobs that ended without success to their queues.

        Raises:
            JobsGone: some of them are no longer stored; the message names one.
            NotLeader: the term is over.
        """
        gone: list[str] = []
        for first in range(0, len(jobs), JOBS_AT_ONCE):
            names = jobs[first : first + JOBS_AT_ONCE]
            found = await asyncio.gather(*map(self._replaying, names))
            gone += [name for name, move in zip(names, found, strict=True) if move is None]
            moves = [move for move in found if move is not None and move.ops]
            await make_moves(self.term, moves)
        if gone:
            raise JobsGone(f"{len(gone)} jobs are no longer stored, {gone[0]} among them")

    async def _ending(self, name: str, found: JobStatus | None, cause: str) -> Move:
        if found is None or found.state in ENDED:
            return self._close(name)
        if found.state is State.HELD:
            return ask_to_end(self.site.places, found.id, found.kv, cause)
        return await cancelled(self.site, found, cause)

    def _close(self, name: str) -> Move:
        """Return the step for a job that is open in its group but was deleted from its queue."""
        places, group, key = self.site.places, group_of(self.pipeline, self.stage), name.encode()
        ending = JobOutcome(State.CANCELLED, "", cause="it was removed by hand")
        at, item = places.queue(JobId.parse(name).queue), JobId.parse(name).item.encode()
        return Move(
            (
                # If the job has ended properly meanwhile, its real ending must not be overwritten.
                ops.exists(places.group_open(group) + key),
                *(ops.missing(place + item) for place in (at.ready, at.later, at.parked)),
            ),
            (
                ops.delete(places.group_open(group) + key),
                ops.put(places.group_ended(group) + key, encode_ending(ending)),
            ),
        )

    async def _replaying(self, name: str) -> Move | None:
        """Return the step that retries a job, empty if that is done already; None if it is gone."""
        places, job_id = self.site.places, JobId.parse(name)
        group, at = group_of(self.pipeline, self.stage), places.queue(job_id.queue)
        item, key = job_id.item.encode(), name.encode()
        reads: list[TxnOp] = [
            ops.get(at.dead + item),
            ops.get(places.group_kept(group) + key),
            ops.get(places.group_ended(group) + key),
            ops.get(at.limit),
        ]
        reply = await self.site.client.txn(success=reads)
        dead, kept, ended, limit = map(only, reply.replies)
        if ended is None:
            return Move((), ())
        kv = dead or kept
        job = None if kv is None else decode_job(kv.value)
        if kv is None or job is None:
            return None
        if job.is_durable and self.children is not None:
            await self.children(self.term, job_id)
        return replay(places, job_id, kv, job, queue_limited=limit is not None)
