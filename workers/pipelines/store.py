"""PipelineStore: the operations on pipelines for programs.

A pipeline is started completely or not at all. To cancel, signal or retry one is a single
transaction, and the steward does the rest. If the answer to a change is lost, the call raises
MaybeDone. Repeating it does no harm, except for `start`, which starts a second pipeline unless it
has a key, and for `retry` with `again`, which restarts its stages a second time.
"""

import builtins
import functools
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Mapping
from datetime import date
from typing import Any, cast

from attrs import evolve

from coord.aliases import Duration, to_seconds
from coord.client import ops
from coord.client.concurrency.tasks import unless
from coord.client.reserve import using_reserve
from coord.errors import CoordError, Misuse
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import Put, SortOrder
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import UntilCompacted, next_batch, only
from coord.recipes.parts.paging import Pages
from coord.recipes.parts.timer import Timer
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.params import encode_run_params
from coord.workers.errors import (
    PipelineEnded,
    PipelineStillRunning,
    UnknownPipeline,
)
from coord.workers.gates.conditions import SignalRecord, encode_given
from coord.workers.jobs.activity import ActivityLog, recorded
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.interfaces import JobClient, user_of
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.operations.ids import (
    ROW_WAIT_MS,
    find_row_pipeline,
    is_row_id,
    resolved,
    wait_for_row_pipeline,
)
from coord.workers.jobs.queries.uncommitted import refuse_uncommitted
from coord.workers.jobs.queries.waits import time_limit
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunLabel
from coord.workers.pipelines import explanation, start
from coord.workers.pipelines import results as reading
from coord.workers.pipelines.cleanup import build_tombstone_ops, clear, removal
from coord.workers.pipelines.explanation import PipelineExplanation
from coord.workers.pipelines.gating.approve import approve, check_is_approval, reject
from coord.workers.pipelines.job_repair import give_up
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.repair import (
    check_no_overlap,
    format_decision,
    read_schedule_warnings,
    try_commit_retry,
)
from coord.workers.pipelines.replacement import overrule_replacement
from coord.workers.pipelines.results import Failure
from coord.workers.pipelines.retries import PreparedRetry, prepare_retry
from coord.workers.pipelines.retry_plan import (
    RetryRequest,
    StageRetry,
)
from coord.workers.pipelines.run import (
    RUN_ENDED,
    Run,
    decode_pipeline,
    decode_run,
    label_of,
)
from coord.workers.pipelines.run_steps import build_history_ops, check_may_continue
from coord.workers.pipelines.spec import Pipeline
from coord.workers.pipelines.stops import cancel_steps
from coord.workers.pipelines.unchanged_runs import find_pipeline_with_results

LIST_PIPELINES = 100


def _accepting_row_id[Method: Callable[..., Coroutine[Any, Any, Any]]](method: Method) -> Method:
    """Let a method take the ID that `start` has returned within a transaction."""

    @functools.wraps(method)
    async def resolving(store: PipelineStore, pipeline: str, *args: Any, **kwargs: Any) -> Any:
        refuse_uncommitted(pipeline, is_wait=method.__name__ == "wait")
        return await method(store, await store._resolve(pipeline), *args, **kwargs)

    return cast("Method", resolving)


class PipelineStore:
    """The pipelines of one space, accessed through one client."""

    def __init__(
        self,
        client: JobClient | JobSpace,
        places: Places | None = None,
        timer: Timer | None = None,
        before_start: Callable[[Pipeline], Pipeline] | None = None,
        codecs: Codecs | None = None,
    ) -> None:
        """Pass `app.before_start` and `app.codecs` to use an application's hooks and codecs."""
        self._codecs = codecs
        self._before_start = before_start
        self.job_space: JobSpace = JobSpace.of(client, places, timer)
        self.places: PipelinePlaces = PipelinePlaces(self.job_space.places)
        self.activity: ActivityLog = self.job_space.activity

    @recorded("pipeline")
    async def start(
        self,
        pipeline: Pipeline,
        once: str = "",
        *,
        due: date | None = None,
        params: Mapping[str, object] | None = None,
    ) -> str:
        """Start a pipeline.

        Args:
            pipeline: the pipeline.
            once: a key with which only one pipeline can be started until that one is deleted. A
                second call returns the id of the first pipeline and starts nothing.
            due: the scheduled time that its jobs find in `ctx.run`, in UTC or with a ZoneInfo; a
                date means its beginning in UTC.
            params: the parameters that they find there; without `due`, that time is now.

        Returns:
            The id of the pipeline.

        Raises:
            Misuse: it cannot run; the message says what is wrong. Nothing was started or stored.
            UnknownPipeline: a stage waits for the id of a pipeline that does not exist.
            QuotaExceeded: a quota over one of its queues is full; nothing was started.
            MaybeDone: it may have been started; with `once`, call again.
            Exception: whatever a hook raises; nothing was started.
        """
        params = params and encode_run_params(self._codecs, params, {})
        info = start.unscheduled_run(due, params, self.job_space.timer.now_unix_ms())
        if self._before_start is None:
            return await start.start(self.job_space, pipeline, once, hooked=False, info=info)
        return await start.start(
            self.job_space, self._before_start(pipeline), once, hooked=True, info=info
        )

    @_accepting_row_id
    async def status(self, pipeline: str) -> Run:
        """Return the progress of a pipeline, or how it ended.

        Raises:
            UnknownPipeline: there is no such pipeline, or it was deleted.
        """
        live_kv, ended_kv = await self._read_run(pipeline)
        kv = live_kv or ended_kv
        run = None if kv is None else decode_run(kv.value)
        if run is None:
            raise UnknownPipeline(f"no pipeline {pipeline!r}")
        return run

    @_accepting_row_id
    async def spec(self, pipeline: str) -> Pipeline:
        """Return the definition of a pipeline, without jobs stored in pages.

        Raises:
            UnknownPipeline: there is no such pipeline, or it was deleted.
        """
        kv = only(await self.job_space.client.get(self.places.spec(_check_pipeline_id(pipeline))))
        if kv is None:
            raise UnknownPipeline(f"no pipeline {pipeline!r}")
        return decode_pipeline(kv.value)

    async def list(
        self,
        *,
        ended: bool = False,
        limit: int = LIST_PIPELINES,
        after: str = "",
        newest_first: bool = False,
    ) -> builtins.list[tuple[str, Run]]:
        """Return the ids and progress of pipelines, oldest first.

        Args:
            ended: return those that have ended, instead of unfinished ones.
            limit: maximum number of pipelines.
            after: the id to continue after.
            newest_first: return them in the opposite order.
        """
        prefix = self.places.ended if ended else self.places.live
        start = prefix
        end = ops.prefix_end(prefix)
        if after:
            key = prefix + after.encode()
            if newest_first:
                end = key
            else:
                start = key + b"~"
        order = SortOrder.DESCEND if newest_first else SortOrder.NONE
        pipelines: list[tuple[str, Run]] = []
        pages = Pages(self.job_space.client, start, end, limit=limit, sort_order=order)
        while len(pipelines) < limit and (reply := await anext(pages, None)):
            for kv in reply.kvs:
                name = kv.key.removeprefix(prefix).decode(errors="replace")
                run = decode_run(kv.value) if "/" not in name else None
                if run is not None:
                    pipelines.append((name, run))
        return pipelines[:limit]

    @_accepting_row_id
    async def wait(self, pipeline: str, timeout: Duration | None = None) -> Run:
        """Wait until a pipeline has ended, with a watch, and return its final progress.

        Args:
            pipeline: the id of the pipeline.
            timeout: how long to wait at most; None for no limit.

        Raises:
            TimeoutError: the pipeline has not ended; it continues.
            UnknownPipeline: there is no such pipeline, or it was deleted.
        """
        timeout_s = to_seconds("timeout", timeout)
        refuse_uncommitted(pipeline, is_wait=True)  # now with its own ID
        async with time_limit(timeout_s, f"pipeline {pipeline} has not ended"):
            return await self._wait_until_ended(pipeline)

    async def _wait_until_ended(self, pipeline: str) -> Run:
        """Wait without a time limit until a pipeline has ended, and return its run."""
        key = self.places.end(_check_pipeline_id(pipeline))
        while True:
            reply = await self.job_space.client.txn(
                success=[ops.get(self.places.run(pipeline)), ops.get(key)]
            )
            live_kv, ended_kv = map(only, reply.replies)
            run = None if ended_kv is None else decode_run(ended_kv.value)
            if run is not None:
                return run
            if live_kv is None:
                raise UnknownPipeline(f"no pipeline {pipeline!r}")
            with UntilCompacted():
                # Watch from the read's revision, so that an end just after the read is not missed.
                return await self._watch_until_ended(key, reply.revision)

    @_accepting_row_id
    async def explain(self, pipeline: str, *, brief: bool = False) -> PipelineExplanation:
        """Return the progress of each stage, and what it waits for.

        See `job_explanation` for a single job.

        Args:
            pipeline: the id of the pipeline.
            brief: name only the first of a stage's cancelled jobs, and count the others.

        Raises:
            UnknownPipeline: there is no such pipeline, or it was deleted.
        """
        run = await self.status(pipeline)
        return await explanation.explain(
            self.job_space, pipeline, await self.spec(pipeline), run, brief=brief
        )

    @_accepting_row_id
    @recorded("pipeline", is_rare=True)
    async def cancel(self, pipeline: str, reason: str = "", *, hard: bool = False) -> None:
        """Request the cancellation of a pipeline.

        Jobs that are claimed after this call never start. As soon as workers learn of the
        cancellation, they drop prefetched jobs and ask running jobs to stop. Stages with
        when="always" still run, after the other stages have stopped.

        Args:
            pipeline: the id of the pipeline.
            reason: an explanation to display.
            hard: stop the stages with when="always" too; this can follow a cancel without it.

        Raises:
            PipelineEnded: it has already ended.
            UnknownPipeline: there is no such pipeline, or it was deleted.
        """
        user = await user_of(self.job_space.client)
        cause = (reason or "cancelled") + (f", by {user}" if user else "")
        cancel_ops = cancel_steps(self.places, _check_pipeline_id(pipeline), cause, hard=hard)
        await self._write_if_running(pipeline, *cancel_ops)

    @_accepting_row_id
    @recorded("pipeline", is_rare=True)
    async def signal(
        self,
        pipeline: str,
        name: str,
        message: str = "",
        by: str = "",
        *,
        allow_unknown: bool = False,
        if_retries: int | None = None,
        allow_outdated: bool = False,
    ) -> None:
        """Send a signal to the gates of a pipeline; it remains until the pipeline ends.

        This also gives an `Approval`, which remains only until its results are recomputed.

        Args:
            pipeline: the id of the pipeline.
            name: the name of the signal.
            message: a comment to display.
            by: who gives it.
            allow_unknown: store it even if no gate waits for it.
            if_retries: the value of `Run.retries` from before you read the results. If a repair
                has changed that number since, the signal is rejected. None skips this check.
            allow_outdated: approve the results even if the run's input has changed since, or
                another run for the same scheduled time has replaced it. A replaced run starts no
                further stage without this.

        Raises:
            PipelineEnded: it has already ended.
            UnknownPipeline: there is no such pipeline, or it was deleted.
            Misuse: the name is invalid, or no gate of the pipeline has it.
            Refused: it is an approval that was rejected or whose earlier stages have not ended, or
                `if_retries` does not match. An approval, or a signal with `if_retries`, is also
                refused if the run is outdated or was replaced. Nothing was stored.
        """
        check_name("signal", name)
        spec = await self.spec(pipeline)
        if not allow_unknown and name not in (names := spec.signal_names):
            detail = (
                f"no gate waits for the signal {name!r}; there are: {', '.join(names) or 'none'}"
            )
            raise Misuse(detail)
        user = await user_of(self.job_space.client)
        record = SignalRecord(self.job_space.timer.now_unix_ms(), by, message, user)
        if name in spec.approvals or if_retries is not None or allow_outdated:
            await approve(
                self.job_space, pipeline, name, record, if_retries, allow_outdated=allow_outdated
            )
            return
        key = self.places.signal(pipeline, name)
        await self._write_if_running(pipeline, ops.put(key, encode_given(record)))

    @_accepting_row_id
    @recorded("pipeline", is_rare=True)
    async def reject(
        self, pipeline: str, name: str, reason: str, *, by: str = "", if_retries: int | None = None
    ) -> None:
        """Reject the results that are waiting for an `Approval`.

        The gated stage and the stages that need it do not run. Cleanup stages and independent
        branches do. The run then ends as `cancelled`, and `Run.is_rejected` is true. With
        `recompute`, the next change of its input starts a new run, which asks again. Only
        a person can then release that period, even if the gate has a deadline.

        Args:
            pipeline: the id of the pipeline.
            name: the name of the approval.
            reason: an explanation, which the run's history and the activity log show.
            by: who decides it; by default, the user of the cluster.
            if_retries: as for `signal`.

        Raises:
            PipelineEnded: it has already ended.
            UnknownPipeline: there is no such pipeline, or it was deleted.
            Misuse: the pipeline has no such approval, or there is no reason.
            Refused: the earlier stages have not ended, somebody has already approved or rejected
                the results, or `if_retries` does not match. Nothing was changed.
        """
        check_is_approval(await self.spec(pipeline), name)
        decision_text = await format_decision(self.job_space, "rejected", reason, by)
        await reject(self.job_space, pipeline, name, decision_text, if_retries)

    @_accepting_row_id
    async def plan_retry(
        self,
        pipeline: str,
        stage: str = "",
        *,
        again: bool = False,
        overlap: bool = False,
        removed: Collection[str] | None = None,
        definition: Pipeline | None = None,
        allow_outdated: bool = False,
        keep_replaced: bool = False,
    ) -> tuple[StageRetry, ...]:
        """Return what `retry` would do with each stage, or refuse as it would; nothing changes."""
        request = RetryRequest(stage, again, stage_names(removed), keep_replaced=keep_replaced)
        retry = await self._prepare_retry(
            pipeline, request, definition, allow_outdated=allow_outdated
        )
        if not overlap:
            await check_no_overlap(self.job_space, retry)
        plan = [*retry.plan]
        schedule_warnings = await read_schedule_warnings(self.job_space, retry.run)
        for index, step in enumerate(plan):
            if schedule_warnings and step.action != "keep":
                reason = "; ".join(filter(None, (step.why, *schedule_warnings)))
                plan[index] = StageRetry(step.stage, step.action, reason)
                break
        return tuple(plan)

    @_accepting_row_id
    @recorded("pipeline", is_rare=True)
    async def retry(
        self,
        pipeline: str,
        stage: str = "",
        *,
        again: bool = False,
        overlap: bool = False,
        removed: Collection[str] | None = None,
        definition: Pipeline | None = None,
        allow_outdated: bool = False,
        keep_replaced: bool = False,
    ) -> None:
        """Retry a pipeline's failed jobs, and rerun the stages that used their data.

        Retried jobs get the current options of their functions. Other branches may still be
        running. A scheduled run, even a waiting one, switches to the schedule's current definition
        and keeps its completed work. coord warns if that schedule is paused or was removed.

        Args:
            pipeline: the id of the pipeline.
            stage: the first stage to retry, which may be a completed one whose failures were
                ignored; "" for all stages that did not succeed.
            again: discard the results of `stage` and all stages that depend on it, and rerun all
                their jobs. A warning is logged if unique keys would suppress spawned jobs.
                Without `stage`, this only restarts durable jobs whose journals 0.4.0 deleted.
                Repeated steps get new values of `flow.key`.
            overlap: retry even if the schedule has another unfinished run.
            removed: stages whose output was deleted by cleanup, in addition to those in `removes`.
                They restart if their output may be needed. An empty list means that no deleted
                output is needed. That also overrides `removes`, unless a stage with when="always"
                and no `removes` has run.
            definition: replaces the stored definition. Stages whose functions or arguments differ
                restart, and so do all later stages.
            allow_outdated: retry even if another run for the same scheduled time has replaced this
                one. It may then overwrite the newer results.
            keep_replaced: use the results of a finished stage, although a release has replaced it
                by one with another name and function.

        Raises:
            PipelineStillRunning: it is stopping, or is running without a failure or a new
                definition.
            NotEnded: another run of its schedule, which forbids overlap, has not ended.
            NothingToRetry: all jobs in question have succeeded.
            Refused: it was replaced, or the result could be wrong; the message says what to do.
            UnknownPipeline: there is no such pipeline, or it was deleted.
            Misuse: there is no such stage, or the definition is invalid.
        """
        request = RetryRequest(stage, again, stage_names(removed), keep_replaced=keep_replaced)
        await self._repair(
            pipeline, request, definition, overlap=overlap, allow_outdated=allow_outdated
        )

    @_accepting_row_id
    @recorded("pipeline", "mark done", is_rare=True)
    async def mark_done(
        self,
        pipeline: str,
        stage: str,
        reason: str,
        *,
        by: str = "",
        removed: Collection[str] | None = None,
    ) -> None:
        """Mark a failed or waiting stage as done, so that later stages can run.

        Args:
            pipeline: the id of the pipeline.
            stage: a failed, blocked or waiting stage. Its failed jobs are not retried.
            reason: an explanation, which is stored with the stage.
            by: who decides it; by default, the user of the cluster.
            removed: as for `retry`.

        Raises:
            Refused: the stage is running or has succeeded, a later stage needs its
                result or would get an empty list, or as for `retry`; nothing was done.
            UnknownPipeline: there is no such pipeline, or it was deleted.
            Misuse: there is no such stage, or no reason.
        """
        decision_text = await format_decision(self.job_space, "marked as done", reason, by)
        request = RetryRequest(
            stage, removed=stage_names(removed), scope="done", reason=decision_text
        )
        await self._repair(pipeline, request, None, overlap=True)

    @_accepting_row_id
    @recorded("pipeline", "open gate", is_rare=True)
    async def open_gate(
        self,
        pipeline: str,
        stage: str,
        reason: str,
        *,
        by: str = "",
        removed: Collection[str] | None = None,
    ) -> None:
        """Run a stage on the input that has arrived, without waiting for the rest of its gate.

        The stage still waits for earlier stages and for its approvals. If the same scheduled time
        runs again, it does not wait for the missing partitions or signals.

        Args:
            pipeline: the id of the pipeline. If it has ended, it continues.
            stage: a stage that is waiting at its gate, or whose gate has timed out.
            reason: an explanation, which `Run.lacks` and the run's history show.
            by: who decides it; by default, the user of the cluster.
            removed: as for `retry`.

        Raises:
            Refused: the stage has started or has no gate to open, or as for `retry`.
                Nothing was changed.
            UnknownPipeline: there is no such pipeline, or it was deleted.
            Misuse: there is no such stage, or no reason.
        """
        decision_text = await format_decision(self.job_space, "gate opened", reason, by)
        request = RetryRequest(
            stage, removed=stage_names(removed), scope="open", reason=decision_text
        )
        await self._repair(pipeline, request, None, overlap=True)

    @recorded("job", "give up", is_rare=True)
    async def give_up(self, job: JobId | str, reason: str, *, by: str = "") -> None:
        """Delete a failed job, and continue its pipeline without the job's result.

        If the stage has no other failed jobs, later stages start. `Run.lacks` lists the job.
        A warning is logged if the pipeline still needs a `retry`, for example after a cancellation.

        Args:
            job: the id of the job, which may have been deleted before.
            reason: an explanation, which is stored with the stage.
            by: who decides it; by default, the user of the cluster.

        Raises:
            Refused: no pipeline has such a failed job, its run was replaced or is stopping, or a
                later stage needs its result; nothing was done.
            Misuse: there is no reason.
        """
        decision_text = await format_decision(self.job_space, "given up", reason, by)
        await give_up(self.job_space, await resolved(self.job_space, job), decision_text)

    async def _repair(
        self,
        pipeline: str,
        request: RetryRequest,
        definition: Pipeline | None,
        *,
        overlap: bool,
        allow_outdated: bool = False,
    ) -> None:
        """Plan and commit a retry, planning again if the run changes concurrently."""
        logged_warnings: set[str] = set()
        for _ in range(TRIES_MAX):
            retry = await self._prepare_retry(
                pipeline, request, definition, allow_outdated=allow_outdated
            )
            if await try_commit_retry(self.job_space, retry, overlap=overlap, said=logged_warnings):
                return
        raise Contended

    async def _prepare_retry(
        self,
        pipeline: str,
        request: RetryRequest,
        definition: Pipeline | None,
        *,
        allow_outdated: bool = False,
    ) -> PreparedRetry:
        """Apply the start hook and plan a retry; refuse a replaced run unless `allow_outdated`."""
        hook = self._before_start
        if definition is not None and hook is not None:
            definition = hook(definition)
        retry = await prepare_retry(
            self.job_space,
            _check_pipeline_id(pipeline),
            request,
            definition,
            self._codecs,
            hooked=bool(hook),
        )
        guards = await check_may_continue(
            self.job_space, pipeline, retry.run, again=request.again, allow_outdated=allow_outdated
        )
        if allow_outdated:
            retry = evolve(
                retry, after=await overrule_replacement(self.job_space, pipeline, retry.after)
            )
        return evolve(retry, guards=guards)

    @_accepting_row_id
    @recorded("pipeline")
    async def remove(self, pipeline: str) -> None:
        """Delete an ended pipeline now, with all its results.

        Raises:
            PipelineStillRunning: it has not ended; cancel it first.
            UnknownPipeline: there is no such pipeline, or it was deleted.
        """
        run = await self.status(pipeline)
        if run.state not in RUN_ENDED:
            raise PipelineStillRunning
        expiry_key = self.places.forget_at(run.ended_unix_ms + run.keep_ms, pipeline)
        client = self.job_space.client
        txn_ops = removal(self.places, pipeline, run.once, run.info)
        txn_ops += await build_tombstone_ops(client, self.places, pipeline, run.name)
        txn_ops += await build_history_ops(self.job_space, pipeline, run)
        # A concurrent retry may have made the pipeline live again since its status was read.
        reply = await client.txn([ops.missing(self.places.run(pipeline))], txn_ops)
        if not reply.succeeded:
            raise PipelineStillRunning
        await clear(client, self.places, pipeline)
        # Delete the expiry entry last. If this program dies earlier, the steward deletes the
        # remaining data when the entry is due.
        await client.txn(success=[ops.delete(expiry_key)])

    def results(self, pipeline: str, stage: str) -> AsyncIterator[object]:
        """Iterate over the results of a stage's successful jobs, in enqueue order.

        A stage that was skipped because its data was unchanged has the results of its last real
        run. If that pipeline was deleted, the iteration raises UnknownPipeline.
        """
        return self._iter_results(_check_pipeline_id(pipeline), stage)

    async def _iter_results(self, pipeline: str, stage: str) -> AsyncIterator[object]:
        job_space = self.job_space
        pipeline = await self._resolve(pipeline)
        with if_permitted():
            pipeline = await find_pipeline_with_results(job_space, pipeline, stage)
        async for job_result in reading.results(
            job_space.client, job_space.places, pipeline, stage, self._codecs
        ):
            yield job_result

    def failures(self, pipeline: str, stage: str) -> AsyncIterator[Failure]:
        """Iterate over a stage's failed jobs, except those cancelled as the pipeline stopped.

        If the stage has failed for another reason, that is the last item; see `Failure`.
        """
        return self._iter_failures(_check_pipeline_id(pipeline), stage)

    async def _iter_failures(self, pipeline: str, stage: str) -> AsyncIterator[Failure]:
        pipeline = await self._resolve(pipeline)
        live_kv, ended_kv = await self._read_run(pipeline)
        kv = live_kv or ended_kv
        run = None if kv is None else decode_run(kv.value)
        cause = "" if run is None else run.causes.get(stage, "")
        job_space = self.job_space
        async for failure in reading.failures(
            job_space.client, job_space.places, pipeline, stage, cause
        ):
            yield await reading.decode_failure_args(failure, self._codecs)

    async def _resolve(self, pipeline: str) -> str:
        """Return a pipeline's own ID for that of its outbox row, which a relay may still have."""
        if not is_row_id(_check_pipeline_id(pipeline)):
            return pipeline
        refuse_uncommitted(pipeline)
        if own_id := await find_row_pipeline(self.job_space, pipeline):
            return own_id
        timer = self.job_space.timer
        deadline = timer.until(timer.now_unix_ms() + ROW_WAIT_MS)
        if own_id := await unless(deadline, wait_for_row_pipeline(self.job_space, pipeline), ""):
            return own_id
        raise UnknownPipeline(
            f"no pipeline {pipeline!r}: its outbox row has not been relayed yet, or was rolled back"
        )

    async def _read_label(self, pipeline: str) -> RunLabel | None:
        """Return a pipeline's label for `recorded`; None if the pipeline cannot be read."""
        try:
            return label_of(await self.status(pipeline))
        except CoordError:  # the change has succeeded, and is recorded under its ID alone
            return None

    async def _write_if_running(self, pipeline: str, *writes: Put) -> None:
        """Commit writes if the pipeline is live, or raise PipelineEnded or UnknownPipeline."""
        run_key = self.places.run(_check_pipeline_id(pipeline))
        # The pipeline may end concurrently, which deletes its signals and cancel requests. A key
        # written after that would remain, and would affect a later retry.
        with using_reserve():
            reply = await self.job_space.client.txn(
                [ops.exists(run_key)], writes, [ops.get(self.places.end(pipeline))]
            )
        if not reply.succeeded:
            if only(reply.replies[0]) is None:
                raise UnknownPipeline(f"no pipeline {pipeline!r}")
            raise PipelineEnded

    async def _read_run(self, pipeline: str) -> tuple[KeyValue | None, KeyValue | None]:
        """Read a pipeline's live and finished run keys at one revision."""
        reads = [
            ops.get(self.places.run(_check_pipeline_id(pipeline))),
            ops.get(self.places.end(pipeline)),
        ]
        reply = await self.job_space.client.txn(success=reads)
        live_kv, ended_kv = map(only, reply.replies)
        return live_kv, ended_kv

    async def _watch_until_ended(self, key: bytes, revision: int) -> Run:
        async with self.job_space.client.watch(key, start_revision=revision + 1) as watch:
            while True:
                for event in (await next_batch(watch)).events:
                    run = decode_run(event.kv.value) if event.kind is EventKind.PUT else None
                    if run is not None:
                        return run


async def plan_mark_done(
    store: PipelineStore, pipeline: str, stage: str, removed: Collection[str] | None = None
) -> PreparedRetry:
    """Plan `mark_done` without writing anything, or raise the error that it would raise."""
    request = RetryRequest(stage, removed=stage_names(removed), scope="done")
    return await store._prepare_retry(pipeline, request, None)


async def plan_open_gate(
    store: PipelineStore, pipeline: str, stage: str, removed: Collection[str] | None = None
) -> PreparedRetry:
    """Plan `open_gate` without writing anything, or raise the error that it would raise."""
    request = RetryRequest(stage, removed=stage_names(removed), scope="open")
    return await store._prepare_retry(pipeline, request, None)


async def repair(store: PipelineStore, pipeline: str, request: RetryRequest) -> None:
    """Carry out a repair on behalf of a backfill; it raises the errors of `retry`."""
    await store._repair(pipeline, request, None, overlap=True)


def stage_names(names: Collection[str] | None) -> tuple[str, ...] | None:
    """Normalise a stage name or a collection of names to a sorted tuple; None stays None."""
    if names is None:
        return None
    return (names,) if isinstance(names, str) else tuple(sorted(names))


def _check_pipeline_id(pipeline: str) -> str:
    return check_name("pipeline id", pipeline)
