"""Retries or gives up one failed job of a pipeline; the rest follows as for any retry."""

import logging
from contextlib import suppress

from attrs import evolve, frozen
from msgspec.structs import replace

from coord.client import ops
from coord.errors import Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import RangeReply, TxnOp
from coord.recipes.errors import Contended
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.errors import NotReplayable, PipelineStillRunning
from coord.workers.jobs.job import JobId, JobOutcome, decode_job, decode_outcome, encode_outcome
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import send
from coord.workers.jobs.states import State
from coord.workers.pipelines.journals import delete_stopped_journals
from coord.workers.pipelines.keys import PipelinePlaces, group_of, stage_of
from coord.workers.pipelines.missing_inputs import missing_inputs
from coord.workers.pipelines.repair import (
    collect_retry_warnings,
    log_new_warnings,
    read_schedule_warnings,
    try_commit_retry,
)
from coord.workers.pipelines.results import failures
from coord.workers.pipelines.retries import PreparedRetry, prepare_retry
from coord.workers.pipelines.retry_plan import RetryRequest
from coord.workers.pipelines.run import (
    STAGE_ENDED_WELL,
    Run,
    RunState,
    StageState,
    decode_pipeline,
    decode_run,
    encode_run,
)
from coord.workers.pipelines.run_steps import check_may_continue
from coord.workers.pipelines.stage_jobs import build_remove_failed_txn, build_revive_txn
from coord.workers.pipelines.stops import read_stops, stop_reads

PAGE_RUNS = 64
# The most given-up jobs that a stage lists. The activity log has all of them.
GIVEN_UP_NAMED = 10
# For this long after a repair, more jobs can join it without a retry plan of their own.
JOINING_MS = 5_000

log = logging.getLogger("coord.workers")


async def retry_job(
    job_space: JobSpace, status: JobStatus, extra_ops: tuple[TxnOp, ...]
) -> bool | None:
    """Retry a stage's dead job, and the stages that use its data.

    `extra_ops` are committed in the same transaction.

    Returns:
        True on success, and False after a concurrent change. None if the caller should retry only
        the job, because the pipeline cannot continue and has computed nothing without it.

    Raises:
        Refused: the job's stage is done and later stages cannot be corrected, or another run has
            replaced this one.
        NotReplayable: the pipeline is stopping, and would cancel the job.
    """
    assert status.job is not None
    pipeline, stage = stage_of(status.job.group) or ("", "")
    run_kv, run = await _read_run(job_space, pipeline)
    if run_kv is None or run is None or stage not in run.stages:
        return None
    run_guards = await check_may_continue(job_space, pipeline, run)
    stage_run = run.stages[stage]
    if await _can_join_repair(job_space, pipeline, run, stage):
        log_new_warnings(await read_schedule_warnings(job_space, run), set())
        revive_txn = await build_revive_txn(
            job_space, status.id, status.kv, status.job, stage_run.changes
        )
        # If the stage ended after the read, it would never notice the revived job.
        guards = [
            ops.modified(run_kv.key, "==", run_kv.mod_revision),
            *run_guards,
            *revive_txn.compare,
        ]
        return (
            await send(job_space.client, job_space.places, guards, [*revive_txn.ops, *extra_ops])
        ).succeeded
    try:
        retry = await _prepare_job_repair(
            job_space, pipeline, run, RetryRequest(stage, scope="job"), status.id
        )
    except Refused as error:
        if run.stages[stage].state in STAGE_ENDED_WELL:
            raise
        if (cause := await _read_stop_cause(job_space, pipeline, run, stage)) is not None:
            raise NotReplayable(
                f"job {status.id} stays dead, because its pipeline is stopping ({cause}); once "
                f"that has ended, `coord pipeline retry {pipeline}` continues it"
            ) from None
        log.warning("job %s runs again, but its pipeline does not continue: %s", status.id, error)
        return None
    stage_run = retry.after.stages[stage]
    extra_txn = PendingTxn(run_guards, extra_ops)
    # If the stage is not open, the steward revives the job once the stage's input is ready.
    if stage_run.state is StageState.OPEN:
        # Revive only this job. With `fail_fast`, the steward also revives those that were stopped.
        was_reviving = retry.run.stages[stage].reviving or retry.run.fail_fast
        retry = retry.with_stage(stage, replace(stage_run, reviving=was_reviving))
        revive_txn = await build_revive_txn(
            job_space, status.id, status.kv, status.job, stage_run.changes
        )
        extra_txn = PendingTxn((*run_guards, *revive_txn.compare), (*revive_txn.ops, *extra_ops))
    return await try_commit_retry(job_space, retry, overlap=True, beside=extra_txn)


async def plan_job_retry(job_space: JobSpace, job_id: JobId) -> PreparedRetry | None:
    """Return the pipeline retry that `retry_job` would perform, or None if there is none."""
    status = await find(job_space, job_id)
    if status is None or status.job is None or status.state is not State.DEAD:
        return None
    pipeline, stage = stage_of(status.job.group) or ("", "")
    with suppress(Refused):  # the retry itself says why
        _, run = await _read_run(job_space, pipeline) if pipeline else (None, None)
        if (
            run
            and stage in run.stages
            and not await _can_join_repair(job_space, pipeline, run, stage)
        ):
            await check_may_continue(job_space, pipeline, run)
            return await _prepare_job_repair(
                job_space, pipeline, run, RetryRequest(stage, scope="job"), status.id
            )
    return None


async def _can_join_repair(job_space: JobSpace, pipeline: str, run: Run, stage: str) -> bool:
    """Tell whether a repair restarted a stage within JOINING_MS, and it is not stopping."""
    stage_run = run.stages[stage]
    is_recent = job_space.timer.now_unix_ms() - stage_run.since_unix_ms < JOINING_MS
    is_repaired = (
        run.retries and is_recent and stage_run.state in (StageState.OPEN, StageState.RUNNING)
    )
    return bool(is_repaired) and await _read_stop_cause(job_space, pipeline, run, stage) is None


async def _read_stop_cause(job_space: JobSpace, pipeline: str, run: Run, stage: str) -> str | None:
    """Return why a pipeline stops the jobs of a stage, even if the steward has not yet noticed."""
    if run.state is RunState.STOPPING:
        return run.cause
    places = PipelinePlaces(job_space.places)
    reply = await job_space.client.txn(success=stop_reads(places, pipeline))
    replies = [op_reply for op_reply in reply.replies if isinstance(op_reply, RangeReply)]
    stages, stops = read_stops(places, pipeline, replies, [stage])
    return next((stop.cause for stop in stops if stop.applies_to(stage, stages[stage])), None)


async def _prepare_job_repair(
    job_space: JobSpace, pipeline: str, run: Run, request: RetryRequest, job: str = ""
) -> PreparedRetry:
    """Prepare a retry on behalf of one job.

    Raises:
        Refused: the retry would undo a cancel or timeout, or another failure would stop it again.
    """
    stage_option = f" --stage {request.stage}" if request.stage else ""
    advice = f"`coord pipeline retry {pipeline}{stage_option}` continues it"
    if run.state in (RunState.CANCELLED, RunState.FAILED) and not run.has_only_failed:
        raise Refused(f"it was stopped ({run.cause}); {advice}")
    for stage in run.causes if run.fail_fast else ():
        async for failure in failures(job_space.client, job_space.places, pipeline, stage):
            if failure.job != job:
                raise Refused(f"job {failure.job} has failed too; {advice}")
    return await prepare_retry(job_space, pipeline, request, None)


@frozen
class GiveUpPlan:
    """The changes that give up a job, which are committed in one transaction.

    Attributes:
        move: replaces the job's outcome and deletes the job. Without `retry`, it updates the run.
        function: the name of the job's function; "" if it is unknown.
        failed_revision: when the job's failure was stored.
        retry: the retry with which the pipeline continues, if it does.
        remarks: additional warnings.
        kept: the job's key in its group, if it was stopped and may have a journal.
    """

    move: PendingTxn
    function: str
    failed_revision: int
    retry: PreparedRetry | None = None
    remarks: tuple[str, ...] = ()
    kept: bytes = b""

    @property
    def lines(self) -> list[str]:
        """A description of the stages that will run."""
        return self.retry.lines if self.retry else []

    async def warnings(self, job_space: JobSpace) -> list[str]:
        """Return warnings about the work that this plan repeats, skips or outdates."""
        return [
            *self.remarks,
            *(await collect_retry_warnings(job_space, self.retry) if self.retry else ()),
        ]


async def give_up(job_space: JobSpace, job_id: JobId, reason: str) -> None:
    """Let a pipeline continue without a failed job; see `PipelineStore.give_up`."""
    logged_warnings: set[str] = set()
    for _ in range(TRIES_MAX):
        plan = await plan_give_up(job_space, job_id, reason)
        log_new_warnings(await plan.warnings(job_space), logged_warnings)
        guards = plan.move.compare
        if plan.kept and not await delete_stopped_journals(
            job_space.client, job_space.places, [plan.kept], guards
        ):
            continue
        if plan.retry is None:
            if (await send(job_space.client, job_space.places, guards, plan.move.ops)).succeeded:
                return
        elif await try_commit_retry(
            job_space, plan.retry, overlap=True, beside=plan.move, is_quiet=True
        ):
            return
    raise Contended


async def plan_give_up(job_space: JobSpace, job_id: JobId, reason: str) -> GiveUpPlan:
    """Plan giving up a job without writing anything; raise the same errors as `give_up`."""
    places = job_space.places
    encoded_id = job_id.encode()
    group = await _find_job_group(job_space, job_id)
    keys = (places.group_ended(group) + encoded_id, places.group_kept(group) + encoded_id)
    dead_key = places.queue(job_id.queue).dead + job_id.item.encode()
    outcome_kv, kept_kv, job_kv = await read_keys(job_space.client, [*keys, dead_key])
    outcome = outcome_kv and decode_outcome(outcome_kv.value)
    pipeline_and_stage = stage_of(group)
    if not outcome_kv or not outcome or not pipeline_and_stage or outcome.state is State.DONE:
        raise Refused(f"no pipeline has a failed job {job_id}; nothing was done")
    pipeline, stage = pipeline_and_stage
    run_kv, run = await _read_run(job_space, pipeline)
    if run_kv is None or run is None:
        raise Refused(f"the pipeline of job {job_id} was deleted; nothing was done")
    run_guards = await check_may_continue(job_space, pipeline, run)
    now_unix_ms = job_space.timer.now_unix_ms()
    skipped_outcome = JobOutcome(
        State.DONE, outcome.name, ended_unix_ms=now_unix_ms, skipped=reason
    )
    # A concurrent retry of the job changes its outcome key, and a step of the steward changes the
    # run. Either makes this plan invalid.
    guards = [
        ops.modified(read_kv.key, "==", read_kv.mod_revision) for read_kv in (outcome_kv, run_kv)
    ]
    txn_ops: list[TxnOp] = [ops.put(outcome_kv.key, encode_outcome(skipped_outcome))]
    job_kv = job_kv or kept_kv
    if job_kv:
        remove_txn = build_remove_failed_txn(job_space, job_id, job_kv, decode_job(job_kv.value))
        guards = [*guards, *remove_txn.compare]
        txn_ops = [*txn_ops, *remove_txn.ops]
    retry, remarks = await _plan_continuation(job_space, pipeline, run, stage, job_id)
    new_run = retry.after if retry else run
    texts = (*new_run.stages[stage].given_up, f"job {job_id} was {reason}")[-GIVEN_UP_NAMED:]
    # A stage that restarts from the beginning may succeed completely, so it gets no note.
    if new_run.stages[stage].opened_unix_ms:
        new_run = new_run.with_stage(stage, replace(new_run.stages[stage], given_up=texts))
    if retry:
        retry = evolve(retry, after=new_run)
    else:
        txn_ops.append(ops.put(run_kv.key, encode_run(new_run)))
    return GiveUpPlan(
        PendingTxn((*guards, *run_guards), tuple(txn_ops)),
        outcome.name,
        outcome_kv.mod_revision,
        retry,
        remarks,
        kept_kv.key if kept_kv else b"",
    )


async def _plan_continuation(
    job_space: JobSpace, pipeline: str, run: Run, stage: str, job_id: JobId
) -> tuple[PreparedRetry | None, tuple[str, ...]]:
    """Return the retry that continues a pipeline without a job, if any, and warnings."""
    async for failure in failures(job_space.client, job_space.places, pipeline, stage):
        if failure.job != job_id:
            return None, ()
    retry: PreparedRetry | None = None
    remarks: list[str] = []
    # With `fail_fast`, other stages may have failed whose jobs were given up before.
    request = RetryRequest() if run.fail_fast else RetryRequest(stage, scope="stage")
    if stage in run.causes:
        try:
            request = evolve(request, given_up=(stage, job_id))
            retry = await _prepare_job_repair(job_space, pipeline, run, request, job_id)
        except PipelineStillRunning:
            raise
        except Refused as error:  # no retry could leave out this job, so it is still given up
            remarks.append(f"the pipeline cannot continue yet: {error}")
    (spec_kv,) = await read_keys(
        job_space.client, [PipelinePlaces(job_space.places).spec(pipeline)]
    )
    spec = None
    if retry:
        spec = retry.spec
    elif spec_kv:
        spec = decode_pipeline(spec_kv.value)
    if spec:
        remarks += await missing_inputs(job_space, pipeline, spec, run, stage)
    return retry, tuple(remarks)


async def _find_job_group(job_space: JobSpace, job_id: JobId) -> str:
    """Return a job's group, or "". A deleted job is searched for in unsuccessful stages."""
    status = await find(job_space, job_id)
    record = (status.job or status.ending) if status else None
    if record and record.group:
        return record.group
    places = PipelinePlaces(job_space.places)
    for prefix in (places.live, places.ended):
        async for page in Pages(job_space.client, prefix, limit=PAGE_RUNS):
            groups = [
                group_of(kv.key.removeprefix(prefix).decode(), stage)
                for kv in page.kvs
                if (run := decode_run(kv.value)) and run.state is not RunState.DONE
                for stage, stage_run in run.stages.items()
                if stage_run.opened_unix_ms and stage_run.state not in STAGE_ENDED_WELL
            ]
            keys = [job_space.places.group_ended(group) + job_id.encode() for group in groups]
            for group, kv in zip(groups, await read_keys(job_space.client, keys), strict=True):
                if kv is not None:
                    return group
    return ""


async def _read_run(job_space: JobSpace, pipeline: str) -> tuple[KeyValue | None, Run | None]:
    """Read a live or finished pipeline's run, and return its key-value and decoded form."""
    places = PipelinePlaces(job_space.places)
    live_kv, ended_kv = await read_keys(
        job_space.client, [places.run(pipeline), places.end(pipeline)]
    )
    kv = live_kv or ended_kv
    return kv, decode_run(kv.value) if kv else None
