"""Carries out the next step of a pipeline for the steward.

A step reads the pipeline from the `PipelineCache`, decides with `plan`, and writes. Every change of
a run requires that the run is as it was read and that this process is still the steward. If two
stewards act at once, or a step is sent twice, only one of them takes effect.
"""

from collections.abc import Iterable, Mapping, Sequence

import msgspec
from attrs import evolve, field, frozen

from coord.client import ops
from coord.errors import Misuse
from coord.process.event_log import EventLog
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, Put, RangeReply, TxnOp
from coord.workers.gates.windows import Opening, own_opening_key
from coord.workers.jobs.errors import BeingCancelled, NotReplayable
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.events import EventType, LifecycleEvent, emit
from coord.workers.jobs.run_info import RunInfo, record_outcome
from coord.workers.pipelines.added_periods import add_missing_period
from coord.workers.pipelines.cache import PipelineCache
from coord.workers.pipelines.data_versions import find_unchanged_stage
from coord.workers.pipelines.gating.passed_runs import build_success_op
from coord.workers.pipelines.gating.run_gates import build_trim_openings_op
from coord.workers.pipelines.gating.source_check import check_sources, update_record
from coord.workers.pipelines.gating.stage_observation import StageObservation
from coord.workers.pipelines.job_notes import JobNotes
from coord.workers.pipelines.keys import PipelinePlaces, start_revision
from coord.workers.pipelines.lock_queue import LockQueue
from coord.workers.pipelines.overlap_lock import plan_lock_change
from coord.workers.pipelines.plan import (
    Clear,
    EndJobs,
    Facts,
    Release,
    RetryFailedJobs,
    advance,
    newly_ended,
    next_check_unix_ms,
    next_work,
    stopped_stages,
    with_failure,
)
from coord.workers.pipelines.release import BY_NUMBER, Batch, StagePages, limit_reads
from coord.workers.pipelines.release import next_batch as next_jobs
from coord.workers.pipelines.replacement import read_later_runs
from coord.workers.pipelines.results import is_mixed
from coord.workers.pipelines.run import (
    RUN_ENDED,
    STAGE_ENDED,
    Cursor,
    Run,
    RunState,
    StageState,
    changed_stages,
    decode_run,
    encode_run,
    reviving_stages,
    stages_in,
)
from coord.workers.pipelines.spec import Pipeline, Stage
from coord.workers.pipelines.stage_jobs import JOBS_AT_ONCE, JobsGone, RetryChildren, StageJobs
from coord.workers.pipelines.stage_reset import clear_stage
from coord.workers.pipelines.starting_stages import StageStarts, check_starts
from coord.workers.pipelines.stops import failed_stages, failure_cause
from coord.workers.pipelines.unchanged_runs import is_baseline_valid
from coord.workers.steward.chore import Tenure

# The most jobs that one step cancels or retries, because other pipelines wait meanwhile.
JOBS_A_STEP = 1024
CHILD_CHECK_MS = 1_000  # interval of checks for a child that has to stop before a retry
ASK_AGAIN_MS = 10_000  # interval of checks for the open jobs of a stopping pipeline
# A run that waits for the overlap lock is woken by the pipeline that frees it. This check covers
# other holders, such as a job that the schedule started before an edit.
LOCK_CHECK_MS = 600_000
# The most stages whose jobs are enqueued in one transaction.
STAGES_A_STEP = 64
# The most gates that open in one step. Each adds operations to the step's transaction.
GATES_A_STEP = 20

log = EventLog("pipelines")


@frozen
class _Snapshot:
    """The cached state of a pipeline on which one step is based.

    Attributes:
        id: the pipeline's ID.
        kv, run: the pipeline's run, stored and decoded.
        absent_cancels: the cancel keys that did not exist in the cache.
        observed: the external conditions of each stage's gate, once they have been read.
        source_records: operations that record the input of the stages that stop waiting.
        lacking: those of these stages that lack some input.
        starts: what the other runs of its scheduled time mean for the stages that open.
        lock_ops: operations that take or give up its overlap lock.
    """

    id: str
    kv: KeyValue
    run: Run
    absent_cancels: tuple[bytes, ...]
    observed: Mapping[str, StageObservation] = field(factory=dict, kw_only=True)
    source_records: tuple[TxnOp, ...] = field(default=(), kw_only=True)
    lacking: tuple[Stage, ...] = field(default=(), kw_only=True)
    starts: StageStarts = field(factory=StageStarts, kw_only=True)
    lock_ops: tuple[TxnOp, ...] = field(default=(), kw_only=True)


class Stepper:
    """Advances pipelines one step at a time, during one tenure of the steward."""

    def __init__(
        self,
        tenure: Tenure,
        job_space: JobSpace,
        view: PipelineCache,
        children: RetryChildren | None = None,
    ) -> None:
        self._children = children
        self._tenure = tenure
        self._job_space = job_space
        self._view = view
        self._places = PipelinePlaces(job_space.places)
        self._cancel_requested: dict[str, set[str]] = {}
        self._limited_queues: set[str] = set()
        self._notes = JobNotes(job_space)
        self._lock_queue = LockQueue(view.mark_changed)
        self._decoded_runs: dict[str, tuple[bytes, Run]] = {}
        """Each pipeline's last run with its encoded form, to avoid decoding it again."""
        self.looks: dict[str, int] = {}
        """When to step each pipeline again even if no key changes, in Unix milliseconds."""

    async def step(self, pipeline: str) -> None:
        """Advance a pipeline by one transaction; its own changes then cause the next step.

        Raises:
            NotLeader, MaybeDone, Unavailable: read the pipeline again.
        """
        self.looks.pop(pipeline, None)
        kv = self._view.run(pipeline)
        run = None if kv is None else self._decode_cached(pipeline, kv.value)
        if kv is None:
            self._forget(pipeline)
        elif run is None:
            log.error("invalid pipeline in the store", pipeline=pipeline)
        else:
            self._view.invalidate_if_repaired(pipeline, kv, run)
            try:
                await self._step(_Snapshot(pipeline, kv, run, self._view.absent_cancels(pipeline)))
            except Exception:
                self._lock_queue.leave(pipeline)  # other runs must not wait for a broken one
                raise

    def _decode_cached(self, pipeline: str, value: bytes) -> Run | None:
        if (cached_pair := self._decoded_runs.get(pipeline)) and cached_pair[0] == value:
            return cached_pair[1]
        if (run := decode_run(value)) is not None:
            self._decoded_runs[pipeline] = value, run
        return run

    def ask_again(self, pipeline: str) -> None:
        """Forget which workers were asked to cancel jobs, because they may have died since."""
        self._cancel_requested.pop(pipeline, None)

    async def _step(self, snapshot: _Snapshot) -> None:
        """Read a pipeline's counts and gates, plan its next state, and perform one step.

        `advance` is a pure function from the stored run to the next one. Some of its inputs are
        expensive to read, so they are read only if the plan depends on them. `advance` is then
        called again, and its result replaces the earlier plan.
        """
        spec = await self._view.spec(snapshot.id, snapshot.run)
        if spec is None:
            # A repair may also have replaced the definition before the cache has seen the new run.
            # The commit then fails its guard on the run, so the pipeline is not abandoned by
            # mistake.
            await self._abandon_pipeline(snapshot, "its definition is unreadable")
            return
        tallies = await self._view.tallies(snapshot.id)
        now_unix_ms = self._job_space.timer.now_unix_ms()
        observations = await self._view.gates.read(
            snapshot.id, spec, snapshot.run, snapshot.kv.mod_revision, now_unix_ms
        )
        snapshot = evolve(snapshot, observed=observations)
        # A stage is "reviving" while its failed jobs are being returned to their queues.
        reviving_revisions = dict.fromkeys(reviving_stages(snapshot.run), snapshot.kv.mod_revision)
        facts = self._view.facts(snapshot.id, spec, tallies, now_unix_ms)
        facts = evolve(facts, reviving=reviving_revisions, observed=observations)
        new_run = advance(spec, snapshot.run, facts)
        run = snapshot.run
        ends_early = find_unchanged_stage(new_run) and not find_unchanged_stage(run)
        if ends_early and not await is_baseline_valid(self._job_space, snapshot.id, new_run):
            # The run would reuse the output of an earlier run, its baseline, because the data is
            # unchanged. That output is no longer valid, so plan again without the baseline.
            run = msgspec.structs.replace(run, _baseline=None)
            new_run = advance(spec, run, facts)
        # No later plan may open a stage that this check has not seen.
        starts = await check_starts(self._job_space, snapshot.id, spec, run, new_run, facts)
        run = starts.with_rejections(run)
        if starts.held or starts.rejected:
            # Plan again without the stages that must not start by themselves.
            facts = evolve(facts, held=starts.held)
            new_run = advance(spec, run, facts)
        lock_change = await plan_lock_change(
            self._job_space, snapshot.id, spec, run, new_run, observations, self._lock_queue
        )
        if lock_change.must_wait:
            starts = evolve(starts, held=frozenset(run.stages))
            facts = evolve(facts, held=starts.held)
            new_run = advance(spec, run, facts)
        run = lock_change.apply(run)
        new_run = lock_change.apply(new_run)
        starts = evolve(starts, guards=(*starts.guards, *lock_change.guards))
        snapshot = evolve(snapshot, starts=starts, lock_ops=lock_change.ops)
        done_waiting = _find_stages_done_waiting(snapshot, new_run)
        if len(done_waiting) > GATES_A_STEP:
            # Plan again with only the first gates. The next step handles the others.
            first_gates = {name: observations[name] for name in done_waiting[:GATES_A_STEP]}
            snapshot = evolve(snapshot, observed=first_gates)
            facts = evolve(facts, observed=snapshot.observed)
            new_run = advance(spec, run, facts)
        snapshot = _with_version_deletes(snapshot, new_run)
        snapshot = await self._with_missing_sources(snapshot, spec, new_run)
        if any(observation.missing_text for observation in snapshot.observed.values()):
            # Plan again, so that a gate's timeout error names the missing sources.
            facts = evolve(facts, observed=snapshot.observed)
            new_run = advance(spec, run, facts)
        new_run, history_ops = await starts.record(self._job_space, snapshot.id, spec, run, new_run)
        snapshot = evolve(snapshot, source_records=(*snapshot.source_records, *history_ops))
        if new_run != snapshot.run and _is_new(snapshot):
            # Record the functions' declared options, so that a repair can tell what has changed.
            new_run = msgspec.structs.replace(new_run, declared=await self._view.declared(spec))
        if not stopped_stages(snapshot.run, facts):
            # Forget the cancel requests from before a retry, because those jobs may run again.
            self.ask_again(snapshot.id)
        self._schedule_check(snapshot.id, next_check_unix_ms(spec, new_run, now_unix_ms))
        for gate_observation in observations.values():
            self._schedule_check(snapshot.id, gate_observation.wake_unix_ms)
        await self._carry_out(snapshot, spec, new_run, facts)
        if starts.is_replaced:
            await self._give_up_lock(snapshot, new_run)
        elif starts.held:
            # The progress of another run does not wake this one, unless it frees the lock.
            is_queued = lock_change.must_wait and snapshot.id in self._lock_queue
            delay_ms = LOCK_CHECK_MS if is_queued else ASK_AGAIN_MS
            self._schedule_check(snapshot.id, now_unix_ms + delay_ms)

    async def _give_up_lock(self, snapshot: _Snapshot, run: Run) -> None:
        """Let a schedule start other runs once a replaced run has stopped between two stages."""
        if run == snapshot.run and not stages_in(run, StageState.OPEN, StageState.RUNNING):
            lock_key = self._places.space.schedule_unique(run.schedule) + snapshot.id.encode()
            await self._job_space.client.txn(self._build_guards(snapshot), [ops.delete(lock_key)])
            self._lock_queue.wake_first(run.schedule)

    async def _carry_out(
        self, snapshot: _Snapshot, spec: Pipeline, new_run: Run, facts: Facts
    ) -> None:
        """Enqueue the next jobs, store the planned run, or retry, cancel or clear jobs."""
        match next_work(new_run, facts):
            case Release():
                await self._release(snapshot, spec, new_run, facts)
            # Store the run before acting on jobs. Retrying and cancelling jobs is not conditional
            # on the run, so it must follow only from a decision that is already committed.
            case _ if new_run != snapshot.run:
                await self._commit(snapshot, new_run)
            case RetryFailedJobs(stage):
                failed_jobs = sorted(facts.to_revive(stage))
                await self._revive(snapshot, stage, failed_jobs[:JOBS_A_STEP])
            case EndJobs():
                await self._end_jobs(snapshot, facts)
            case Clear(stage):
                await self._clear(snapshot, spec, facts, stage)
            case None:
                pass

    async def _with_missing_sources(
        self, snapshot: _Snapshot, spec: Pipeline, new_run: Run
    ) -> _Snapshot:
        """Add the missing sources of each stage that stops waiting to the snapshot.

        This is done only at the end of the wait, because it is too expensive for every new
        partition.
        """
        for name in _find_stages_done_waiting(snapshot, new_run):
            if snapshot.observed[name].tallies:
                check = await check_sources(
                    self._job_space, new_run, spec.stage(name), snapshot.observed[name]
                )
                observed = {
                    **snapshot.observed,
                    name: evolve(snapshot.observed[name], missing_text=check.text),
                }
                snapshot = evolve(
                    snapshot,
                    observed=observed,
                    source_records=snapshot.source_records + check.steps,
                    lacking=snapshot.lacking + (spec.stage(name),) * check.has_record,
                )
        return snapshot

    def _schedule_check(self, pipeline: str, unix_ms: int | None) -> None:
        """Make sure that a pipeline is stepped no later than `unix_ms`, unless that is None."""
        if unix_ms is not None:
            self.looks[pipeline] = min(unix_ms, self.looks.get(pipeline, unix_ms))

    async def _release(self, snapshot: _Snapshot, spec: Pipeline, run: Run, facts: Facts) -> None:
        """Enqueue the next jobs of the open stages, as far as they fit into one transaction."""
        stopped = stopped_stages(run, facts)
        open_stages = stages_in(run, StageState.OPEN)
        names = [
            name for name in open_stages if not run.stages[name].reviving and name not in stopped
        ]
        info = run.info and await add_missing_period(
            self._job_space.client, self._job_space.places, run.info, start_revision(snapshot.id)
        )
        while True:
            batches: dict[str, Batch] = {}
            for name in names[:STAGES_A_STEP]:
                try:
                    batches[name] = await self._build_batch(
                        snapshot.id, spec, run, facts, info, name, [*batches.values()]
                    )
                except Misuse as error:
                    await self._fail_stage(snapshot, run, name, str(error))
                    return
                # A stage stays open if not all of its jobs fit, so the transaction is full.
                if batches[name].stage.state is StageState.OPEN:
                    break
            must_rebuild = await self._commit_batches(snapshot, run, batches)
            if not must_rebuild:
                return

    async def _build_batch(
        self,
        pipeline: str,
        spec: Pipeline,
        run: Run,
        facts: Facts,
        info: RunInfo | None,
        name: str,
        other_batches: Sequence[Batch],
    ) -> Batch:
        """Build a stage's next batch of jobs, to fit in a transaction with `other_batches`."""
        job_space = self._job_space
        stage = spec.stage(name)
        stage_run = run.stages[name]
        is_first = stage_run.cursor == Cursor() and (stage.inputs or not stage_run.released)
        source = stage.for_each.stage if stage.for_each and is_first else ""
        if source and await is_mixed(job_space.client, job_space.places, pipeline, source):
            stage_run = msgspec.structs.replace(stage_run, cursor=Cursor(BY_NUMBER))
        pages = StagePages.of(job_space, pipeline, spec, run, name)
        notes = await self._notes.prepare(pages, spec, run, facts.signals)
        now_unix_ms = job_space.timer.now_unix_ms()
        batch = await next_jobs(
            pages=pages,
            at=stage_run,
            now_unix_ms=now_unix_ms,
            limited=self._limited_queues,
            tags=run.tags,
            info=info,
            beside=other_batches,
            decide=notes.decide,
        )
        is_last = batch.stage.state is not StageState.OPEN
        return evolve(batch, steps=(*batch.steps, *notes.last_ops)) if is_last else batch

    async def _commit_batches(
        self, snapshot: _Snapshot, run: Run, batches: Mapping[str, Batch]
    ) -> bool:
        """Commit batches; return True if they must be rebuilt because a queue has a limit."""
        txn_ops = [*batch.steps for batch in batches.values()]
        new_run = run
        for name, batch in batches.items():
            new_run = new_run.with_stage(name, batch.stage)
            if batch.stage.state is StageState.OPEN:
                txn_ops += self._build_filling_markers(snapshot, name, batch.filled)
        guards = dict.fromkeys(*batch.compare for batch in batches.values())
        queues = tuple(dict.fromkeys(*batch.queues for batch in batches.values()))
        reads = limit_reads(self._job_space.places, queues)
        limit_replies = await self._commit(snapshot, new_run, txn_ops, tuple(guards), reads)
        limited_queues = {
            queue for queue, limit in zip(queues, limit_replies, strict=False) if limit.kvs
        }
        self._limited_queues |= limited_queues
        return bool(limited_queues)

    def _build_filling_markers(
        self, snapshot: _Snapshot, stage: str, queues: Iterable[str]
    ) -> tuple[TxnOp, ...]:
        """Build markers that make gates wait until a stage has enqueued all of its jobs.

        Without them, a queue could look drained, or a batch gate could open, between two
        transactions.
        """
        prefix = self._places.filling(snapshot.id, stage)
        return tuple(ops.put(prefix + queue.encode(), queue + "/") for queue in queues)

    async def _revive(self, snapshot: _Snapshot, stage: str, jobs: list[str]) -> None:
        """Requeue a stage's failed jobs, and fail the stage if one cannot be retried."""
        queues = sorted({JobId.parse(job).queue for job in jobs})[:JOBS_AT_ONCE]
        markers = self._build_filling_markers(snapshot, stage, queues) if len(jobs) > 1 else ()
        if not (await self._job_space.client.txn(self._build_guards(snapshot), markers)).succeeded:
            return  # the watches report the conflicting change, which causes another step
        # If a cancel arrives from here on, the next steps cancel the requeued jobs like any others.
        changes = snapshot.run.stages[stage].changes
        stage_jobs = StageJobs(
            tenure=self._tenure,
            job_space=self._job_space,
            pipeline=snapshot.id,
            stage=stage,
            children=self._children,
            changes=changes,
        )
        try:
            if not await stage_jobs.put_back(jobs):
                # Deleting a dead job changes no key that the cache watches.
                self._view.mark_changed(snapshot.id)
        except BeingCancelled:  # the child of a durable function; no watch reports its end
            self._schedule_check(snapshot.id, self._job_space.timer.now_unix_ms() + CHILD_CHECK_MS)
        except (JobsGone, NotReplayable, Misuse) as error:
            await self._fail_stage(snapshot, snapshot.run, stage, str(error))

    async def _end_jobs(self, snapshot: _Snapshot, facts: Facts) -> None:
        """Cancel the open jobs of stopped stages, up to JOBS_A_STEP for each stage."""
        requested_ids = self._cancel_requested.setdefault(snapshot.id, set())
        cause = snapshot.run.cause or "a repair is restarting its stage"
        for name in stopped_stages(snapshot.run, facts):
            jobs = sorted(facts.tally(name).open - requested_ids)
            if jobs:
                stage_jobs = StageJobs(self._tenure, self._job_space, snapshot.id, name)
                requested_ids.update(await stage_jobs.end(jobs[:JOBS_A_STEP], cause))
            if len(jobs) > JOBS_A_STEP:
                self._view.mark_changed(snapshot.id)
        if requested_ids:
            self._schedule_check(snapshot.id, facts.now_unix_ms + ASK_AGAIN_MS)

    async def _clear(self, snapshot: _Snapshot, spec: Pipeline, facts: Facts, name: str) -> None:
        """Delete one slice of a restarting stage's old data; set it to waiting when done."""
        guards = [*self._build_guards(snapshot), open_jobs(self._places, snapshot.id, name)]
        if await clear_stage(self._job_space, self._places, snapshot.id, spec.stage(name), guards):
            self._view.mark_changed(snapshot.id)
        # Wait until the cached counts have seen the deletions too. Otherwise the old jobs would
        # count towards the restarted stage and the gates that depend on it.
        elif not facts.tally(name).total:
            waiting_stage = msgspec.structs.replace(
                snapshot.run.stages[name], state=StageState.WAITING
            )
            await self._commit(snapshot, snapshot.run.with_stage(name, waiting_stage))

    async def _fail_stage(self, snapshot: _Snapshot, run: Run, name: str, cause: str) -> None:
        await self._commit(
            snapshot, with_failure(run, name, cause, self._job_space.timer.now_unix_ms())
        )

    async def _abandon_pipeline(self, snapshot: _Snapshot, cause: str) -> None:
        """End a pipeline as failed, without stopping its stages first."""
        log.error("gave up a pipeline", pipeline=snapshot.id, cause=cause)
        now_unix_ms = self._job_space.timer.now_unix_ms()
        final_fields = {"state": RunState.FAILED, "cause": cause, "ended_unix_ms": now_unix_ms}
        await self._commit(snapshot, msgspec.structs.replace(snapshot.run, **final_fields))

    async def _commit(
        self,
        snapshot: _Snapshot,
        new_run: Run,
        extra_ops: Sequence[TxnOp] = (),
        extra_guards: Sequence[Compare] = (),
        failure_reads: Sequence[TxnOp] = (),
    ) -> list[RangeReply]:
        """Store a pipeline's new run together with `extra_ops`, unless a guard fails.

        A conflict raises no error: the watches report the conflicting change, which causes another
        step.

        Returns:
            The replies to `failure_reads` if a guard failed, and otherwise an empty list.
        """
        # The cached counts may lack a job that was just spawned or retried. These guards keep a
        # stage from ending while it has such a job.
        no_open_jobs = [
            open_jobs(self._places, snapshot.id, name)
            for name in newly_ended(snapshot.run, new_run)
        ]
        # A job may also have entered a drained queue, or died, since a gate was read.
        opened_gates = (
            observation
            for name, observation in snapshot.observed.items()
            if new_run.stages[name].opened_unix_ms
        )
        gate_guards = dict.fromkeys(*observation.guards for observation in opened_gates)
        # With `fail_fast`, each newly failed stage gets a notice that stops the pipeline's jobs.
        known_stops = failed_stages(snapshot.id, snapshot.run)
        stops = [] if new_run.state in RUN_ENDED else failed_stages(snapshot.id, new_run)
        notices = [stop.notice(self._places) for stop in stops if stop not in known_stops]
        marker_deletions = [
            ops.delete(self._places.filling(snapshot.id, name), prefix=True)
            for name in stages_in(snapshot.run, StageState.OPEN)
            if snapshot.run.stages[name].released or snapshot.run.stages[name].reviving
            if new_run.stages[name].state is not StageState.OPEN or new_run.state in RUN_ENDED
        ]
        extra_guards, extra_ops = await self._with_openings(
            snapshot, new_run, extra_guards, extra_ops
        )
        new_run, events = await self._announce_failures(snapshot.id, new_run)
        lock_ops = () if new_run.state in RUN_ENDED else snapshot.lock_ops
        run_ops = noting(self._places, snapshot.id, new_run)  # stores or finalises the run
        run_ops += await self._build_repaired_failure_ops(snapshot.id, new_run)
        reply = await self._job_space.client.txn(
            [
                *self._build_guards(snapshot),
                *no_open_jobs,
                *gate_guards,
                *extra_guards,
                *snapshot.starts.guards,
            ],
            [*run_ops, *lock_ops, *events, *notices, *marker_deletions, *extra_ops],
            failure_reads,
        )
        if reply.succeeded:
            _log_version_warnings(snapshot, new_run)
            if new_run.state not in RUN_ENDED and isinstance(run_ops[0], Put):
                self._decoded_runs[snapshot.id] = run_ops[0].value, new_run
            for stage in snapshot.lacking:
                observed = snapshot.observed[stage.name]
                await update_record(self._job_space, new_run, stage, observed, reply.revision)
            return []
        if snapshot.starts.guards:  # no watch of this pipeline reports a change of another run
            self._view.mark_changed(snapshot.id)
        return [op_reply for op_reply in reply.replies if isinstance(op_reply, RangeReply)]

    async def _build_repaired_failure_ops(self, pipeline: str, run: Run) -> list[TxnOp]:
        """Clear all failures of a scheduled time whose latest run has succeeded in a repair.

        `noting` clears only those of older pipelines. But a repaired pipeline keeps its ID, so a
        run of one stage can have a newer ID although it failed before the repair.
        """
        if run.info is None or not (run.retries and _resolves_failures(run)):
            return []
        if await read_later_runs(self._job_space, pipeline, run.info):
            return []
        return [ops.delete(self._places.failed_of(run.info), prefix=True)]

    async def _with_openings(
        self, snapshot: _Snapshot, new_run: Run, guards: Sequence[Compare], txn_ops: Sequence[TxnOp]
    ) -> tuple[Sequence[Compare], Sequence[TxnOp]]:
        """Add the guards and operations that record how a scheduled run's gates stopped waiting.

        If a stage ends, this also writes the key that wakes downstream runs waiting for that stage.
        """
        if new_run.info is None or not new_run.schedule:
            return guards, txn_ops
        space = self._places.space
        opening_ops: list[TxnOp] = []
        for name in _find_stages_done_waiting(snapshot, new_run)[:GATES_A_STEP]:
            opening_txn = snapshot.observed[name].step_to(new_run.stages[name])
            stage_run = new_run.stages[name]
            has_passed = stage_run.opened_unix_ms or stage_run.is_skipped_at_timeout
            if opening_txn.ops and has_passed:
                key = own_opening_key(space, new_run.info, snapshot.id, name)
                opening_ops.append(Opening(stage_run.since_unix_ms, is_open=True).put(key))
            guards = [*guards, *opening_txn.compare]
            opening_ops = [*opening_ops, *opening_txn.ops]
        if opening_ops:
            opening_ops.append(build_trim_openings_op(space, new_run.info))
        if new_run.state not in RUN_ENDED and any(
            new_run.stages[name].state in STAGE_ENDED - {snapshot.run.stages[name].state}
            for name in changed_stages(snapshot.run, new_run)
        ):
            opening_ops.append(ops.put(space.run_stages(new_run.schedule)))
        if snapshot.source_records:  # nested, so that they count as one operation
            opening_ops.append(ops.txn((), snapshot.source_records))
        return guards, [*txn_ops, *opening_ops]

    async def _announce_failures(self, pipeline: str, run: Run) -> tuple[Run, list[TxnOp]]:
        """Build the event and index entry for stages that failed while other branches run.

        Return the run with those stages marked as announced, and the operations.
        """
        causes = run.causes if run.state is RunState.RUNNING and not run.fail_fast else {}
        unannounced_stages = [name for name in causes if not run.stages[name].is_announced]
        if not unannounced_stages:
            return run, []
        for name in unannounced_stages:
            run = run.with_stage(name, msgspec.structs.replace(run.stages[name], is_announced=True))
        cause = "; ".join(failure_cause(name, causes[name]) for name in unannounced_stages)
        event = LifecycleEvent(
            EventType.PIPELINE_FAILED,
            run.name,
            pipeline,
            self._job_space.timer.now_unix_ms(),
            cause,
        )
        index_op = ops.put(self._places.failed_of(run.info) + pipeline.encode())
        return run, [emit(self._places.space, event, run.info), index_op]

    def _build_guards(self, snapshot: _Snapshot) -> list[Compare]:
        """Build the conditions that the tenure, the run and its cancel requests are unchanged."""
        # The cache may lag behind a user's repair, or behind this steward's own previous step.
        run_guard = ops.modified(snapshot.kv.key, "==", snapshot.kv.mod_revision)
        # Workers may see a cancel request before the cache does. Without the guards on the cancel
        # keys, the jobs that they drop would be recorded as failures of their stages.
        return [self._tenure.guard(), run_guard, *map(ops.missing, snapshot.absent_cancels)]

    def _forget(self, pipeline: str) -> None:
        """Drop all cached data of a pipeline that has ended. The store is not changed."""
        self._view.forget(pipeline)
        self._lock_queue.leave(pipeline)
        if decoded := self._decoded_runs.pop(pipeline, None):
            self._lock_queue.wake_first(decoded[1].schedule)
        self._notes.forget(pipeline)
        self._cancel_requested.pop(pipeline, None)


def _find_stages_done_waiting(snapshot: _Snapshot, new_run: Run) -> list[str]:
    """Return the stages whose gates were read, and that no longer wait."""
    return [
        name for name in snapshot.observed if new_run.stages[name].state is not StageState.WAITING
    ]


def _with_version_deletes(snapshot: _Snapshot, new_run: Run) -> _Snapshot:
    """Invalidate the versions of the running partitions that stages no longer wait for."""
    deletes = tuple(
        *tally.delete_running_versions()
        for name in _find_stages_done_waiting(snapshot, new_run)
        for tally in snapshot.observed[name].tallies.values()
    )
    return evolve(snapshot, source_records=deletes) if deletes else snapshot


def _log_version_warnings(snapshot: _Snapshot, new_run: Run) -> None:
    for name in stages_in(snapshot.run, StageState.RUNNING):
        reason = new_run.stages[name]._version_warning
        if reason and reason != snapshot.run.stages[name]._version_warning:
            log.warning(
                "ctx.data_version has no effect", pipeline=snapshot.id, stage=name, reason=reason
            )


def _is_new(snapshot: _Snapshot) -> bool:
    """Tell whether a pipeline's run has not been changed since it was started."""
    return snapshot.kv.version == 1 and not snapshot.run.retries


def open_jobs(places: PipelinePlaces, pipeline: str, stage: str) -> Compare:
    """Return the condition that a stage has no open (unfinished) job."""
    return ops.missing(places.groups(pipeline) + stage.encode() + b"/open/", prefix=True)


def noting(places: PipelinePlaces, pipeline: str, after: Run) -> list[TxnOp]:
    """Build the operations that store a run, or that finalise it if it has ended.

    Finalising moves the run to the finished pipelines, records its outcome, emits its event, and
    schedules its deletion.
    """
    if after.state not in RUN_ENDED:
        return [ops.put(places.run(pipeline), encode_run(after))]
    cancel_keys = places.cancel(pipeline), places.soft_cancel(pipeline)
    active_run_key = places.space.schedule_unique(after.schedule) + pipeline.encode()
    event = LifecycleEvent(
        EventType(f"pipeline.{after.state.value}"),
        after.name,
        subject=pipeline,
        unix_ms=after.ended_unix_ms,
        cause=after.cause,
        schedule=after.schedule,
    )
    is_announced = after.has_only_failed and all(
        after.stages[name].is_announced for name in after.causes
    )
    succeeded = after.info if _resolves_failures(after) else None
    return [
        *([ops.delete(active_run_key)] if after.schedule else []),
        ops.delete(places.run(pipeline), prefix=True),
        ops.delete(places.stops_of(pipeline), prefix=True),
        *record_outcome(places.space, after.info, pipeline, after.outcome, cancel_keys),
        *_build_failure_index_ops(places, pipeline, after),
        *([build_success_op(places.space, pipeline, succeeded)] if succeeded else []),
        *([] if is_announced else [emit(places.space, event, after.info)]),
        ops.put(places.end(pipeline), encode_run(after)),
        ops.put(places.forget_at(after.ended_unix_ms + after.keep_ms, pipeline)),
    ]


def _build_failure_index_ops(places: PipelinePlaces, pipeline: str, run: Run) -> list[TxnOp]:
    """Index a failed run, or clear its scheduled time's failures after a full success."""
    prefix = places.failed_of(run.info)
    if run.state is RunState.FAILED:
        return [ops.put(prefix + pipeline.encode())]
    # IDs are ordered by their start. The success of a replaced run does not repair a later run.
    end = ops.key_after(prefix + pipeline.encode())
    return [ops.delete(prefix, range_end=end)] if _resolves_failures(run) else []


def _resolves_failures(run: Run) -> bool:
    """Tell whether a run is a full success of a scheduled time."""
    return run.state is RunState.DONE and bool(run.schedule) and not run.is_partial
