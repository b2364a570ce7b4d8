"""Prepares the retry of a pipeline: reads its state, and builds the transaction that resumes it.

A retry is also called a *repair*. `prepare_retry` works in three steps:

1. Choose the definition with which the run continues. An `Adaptation` is a new definition that was
   adapted to the run. A stage is *outworn* if it keeps jobs that the new definition no longer has.
2. Plan an action for each stage, such as "keep", "continue" (its failed jobs run again), "start",
   or "redo" (it restarts, and loses its results). `RetryRequest.scope` says what the user selected.
3. Build the new `Run`, and the operations and warnings that go with it.

Special cases, which this module and its callers handle together:

- If a durable function failed because of dead child jobs, it continues after those children have
  been retried. Restarting its stage replaces the children. If another job holds the function's
  unique key, the stage fails again.
- Repairs of a scheduled pipeline follow the schedule's overlap policy, except for `job retry`.
- `job retry` does not continue a pipeline that was cancelled, has timed out, or has `fail_fast` and
  another failed job. Only the job runs, with a warning. The request is rejected if the job's stage
  is done or the pipeline is still stopping.
- `give-up` does not continue such a pipeline either, and prints a warning.
- If the pipeline had ended, you must send its signals again, except for signals to a day. In an
  unfinished pipeline, signals remain valid, but approvals lapse when their results are recomputed.
- A spawned job holds its unique key until the key's window ends, so it cannot run again before
  then. `retry` warns about this.
- Stages that feed the same stage can only be restarted together.
- A job whose record was deleted cannot be retried. Use `give-up`, or restart its stage.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from itertools import chain
from typing import Any

import msgspec
from attrs import evolve, field, frozen
from msgspec.structs import replace

from coord.client import ops
from coord.errors import Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_keys
from coord.workers.codecs.chain import Codecs
from coord.workers.errors import PipelineStillRunning, UnknownPipeline
from coord.workers.gates.conditions import signal_names_of
from coord.workers.gates.run_reads import read_schedule_as
from coord.workers.gates.windows import own_opening_key
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fleet.functions import last_functions_key
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.operations.old_children import OldChild
from coord.workers.jobs.queries.restarts import Restart, build_restart_note_ops
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunInfo, with_added_period
from coord.workers.pipelines import start
from coord.workers.pipelines.adaptation import (
    Adaptation,
    adapt_definition,
    with_new_jobs,
    with_stage_of,
)
from coord.workers.pipelines.checks import check
from coord.workers.pipelines.data_versions import carry_baseline
from coord.workers.pipelines.dead_jobs import check_jobs_exist
from coord.workers.pipelines.explanation import count_stage
from coord.workers.pipelines.gating.approvals import build_revoke_ops
from coord.workers.pipelines.gating.run_gates import (
    build_repair_ops,
    build_skip_wait_ops,
    can_be_outdated,
)
from coord.workers.pipelines.gating.stage_partitions import find_late_partitions
from coord.workers.pipelines.items.history import find_newly_declared_stages
from coord.workers.pipelines.journals import (
    check_old_children,
    find_jobs_with_lost_journals,
    has_journals,
)
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.missing_inputs import check_no_empty_list, missing_inputs
from coord.workers.pipelines.option_changes import (
    changes_between,
    declared_changes,
    declared_options,
)
from coord.workers.pipelines.results import failures
from coord.workers.pipelines.retry_plan import (
    ASKED,
    Leftovers,
    RetryRequest,
    StageRetry,
    apply_retry_plan,
    find_stages_left_stale,
    plan_retry,
)
from coord.workers.pipelines.run import (
    RUN_ENDED,
    Run,
    RunState,
    StageRun,
    StageState,
    decode_pipeline,
    decode_run,
    encode,
    encode_run,
)
from coord.workers.pipelines.spec import Pipeline, Stage
from coord.workers.timetable.coverage import parse_covers
from coord.workers.timetable.intervals import read_fired
from coord.workers.timetable.rules import Rule


@frozen
class PreparedRetry:
    """A planned retry that has not been committed yet.

    Attributes:
        pipeline: the pipeline's ID.
        kv, run: the run as it was read, stored and decoded.
        after: the run after the retry.
        plan: the action for each stage.
        spec: the definition with which the run continues.
        is_corrected: whether `spec` replaces the stored definition.
        done: for each stage, the number of jobs that have succeeded.
        notes: additional operations for the retry's transaction.
        remarks: additional warnings.
        old_children: the children of durable functions that the transaction must stop.
        guards: additional conditions for the retry's transaction.
    """

    pipeline: str
    kv: KeyValue
    run: Run
    after: Run
    plan: tuple[StageRetry, ...]
    spec: Pipeline
    is_corrected: bool = False
    done: Mapping[str, int] = field(factory=dict)
    notes: Sequence[TxnOp] = ()
    remarks: Sequence[str] = ()
    old_children: Sequence[OldChild] = ()
    guards: Sequence[Compare] = ()

    @property
    def lines(self) -> list[str]:
        """One sentence for each stage that the retry runs. `warnings` has the reasons."""
        return [step.effect for step in self.plan if step.action != "keep"]

    @property
    def warnings(self) -> list[str]:
        """Warnings about work that the retry repeats or skips without being asked to."""
        return [
            f"stage {step.stage}: {self._describe_repeated_jobs(step)}{step.why}"
            for step in self.plan
            if step.why and step.why != ASKED
            if step.action in ("keep", "continue") or self._describe_repeated_jobs(step)
        ] + [*self.remarks]

    def _describe_repeated_jobs(self, step: StageRetry) -> str:
        """Return the start of a warning if a stage repeats finished jobs, and otherwise ""."""
        count = self.done.get(step.stage, 0) if step.action == "redo" else 0
        if not count or self.spec.stage(step.stage).when in ("failure", "always"):
            return ""
        return f"it restarts, and repeats {count} finished job{'s' * (count > 1)}, because "

    @property
    def is_live(self) -> bool:
        """Whether the pipeline has not ended."""
        return self.run.state not in RUN_ENDED

    def with_stage(self, name: str, stage_run: StageRun) -> PreparedRetry:
        """Return a copy of this retry that leaves the stage `name` in a different state."""
        return evolve(self, after=self.after.with_stage(name, stage_run))

    def build_resume_txn(self, places: PipelinePlaces) -> PendingTxn:
        """Build the transaction that resumes the run.

        The key of the first operation ends with the pipeline's ID.
        """
        run = self.run
        pipeline = self.pipeline
        txn_ops: list[TxnOp] = [
            ops.put(places.run(pipeline), encode_run(self.after)),
            ops.delete(places.failed_of(run.info) + pipeline.encode()),
        ]
        # The plan is valid only for the run that was read. This guard fails if the steward has
        # advanced the run, or if a concurrent retry was committed first.
        guards = [ops.modified(self.kv.key, "==", self.kv.mod_revision), *self.guards]
        if self.is_live:
            # A cancel request does not change the run's key, so it needs guards of its own.
            guards += map(ops.missing, (places.cancel(pipeline), places.soft_cancel(pipeline)))
            # The worker of a dead job has left a stop notice, which would stop the retried job
            # again.
            txn_ops.append(ops.delete(places.stops_of(pipeline), prefix=True))
            txn_ops += [
                ops.delete(places.filling(pipeline, name), prefix=True)
                for name, stage_run in run.stages.items()
                if stage_run.state is StageState.OPEN
                and self.after.stages[name].state is not stage_run.state
            ]
        else:
            # Delete the expiry entry in the same transaction, or the steward could delete the
            # pipeline while it runs.
            expiry_key = places.forget_at(run.ended_unix_ms + run.keep_ms, pipeline)
            txn_ops += [ops.delete(self.kv.key), ops.delete(expiry_key)]
        if self.is_corrected:
            txn_ops.append(ops.put(places.spec(pipeline), encode(self.spec)))
        return PendingTxn(tuple(guards), (*txn_ops, *self.notes))


class _Scheduled(msgspec.Struct, frozen=True):
    """The fields of a stored schedule that a retry needs."""

    rule: Rule
    pipeline: Pipeline | None = None
    params: dict[str, Any] = {}
    covers: str = ""

    def complete(self, run: RunInfo) -> RunInfo:
        """Add the parameters and the period that the current jobs need and an older run lacks."""
        if self.covers and run.covered is None:
            period = parse_covers(self.covers).period_of(self.rule, run.due_unix_ms)
            run = with_added_period(run, period)
        return replace(run, params=self.params | run.params)


@frozen
class _Choice:
    """The definition with which a run continues, and what follows from it.

    Attributes:
        definition: the caller's or the schedule's definition; None if the stored one stays.
        is_from_schedule: whether it was taken from the schedule.
        schedule: the run's schedule, if it has an edit that the run may lack.
        adaptation: the definition, adapted to the run.
        request: the request, with the run's stage names and the stages that have changed.
        restarted_stages: the stages whose action is "redo".
    """

    definition: Pipeline | None
    is_from_schedule: bool
    schedule: _Scheduled | None
    adaptation: Adaptation
    request: RetryRequest
    restarted_stages: set[str]


async def prepare_retry(
    job_space: JobSpace,
    pipeline: str,
    request: RetryRequest,
    definition: Pipeline | None,
    codecs: Codecs | None = None,
    *,
    hooked: bool = False,
) -> PreparedRetry:
    """Plan a retry without writing anything, or raise as `PipelineStore.retry` describes.

    Every way of continuing a run goes through this function. Without a `definition`, a scheduled
    run uses its schedule's current one. `hooked` says whether `before_enqueue` has seen the jobs of
    `definition`.
    """
    run_kv, run, spec_kv, revision = await _read_pipeline(job_space, pipeline)
    stored_definition = decode_pipeline(spec_kv.value)
    job_counts = await _read_job_counts(job_space, pipeline, run)
    job_counts = job_counts.without(*request.given_up) if request.given_up else job_counts
    request = await _with_outdated_stages(
        job_space, pipeline, stored_definition, run, request, definition
    )
    has_explicit_definition = definition is not None
    if definition is not None:
        check(definition)
        await start.check_gates(job_space.client, job_space.places, definition)
    choice = await _choose_definition(
        job_space,
        pipeline,
        run=run,
        spec_kv=spec_kv,
        stored_definition=stored_definition,
        job_counts=job_counts,
        original_request=request,
        definition=definition,
        codecs=codecs,
    )
    adaptation = choice.adaptation
    request = choice.request
    schedule = choice.schedule
    restarted_stages = choice.restarted_stages
    # Plan once more, now that it is known which restarted stages have recorded durable steps.
    spec = adaptation.spec
    is_corrected = has_explicit_definition or adaptation.spec != stored_definition
    durable_stages = [
        name for name in restarted_stages if await has_journals(job_space, pipeline, name)
    ]
    plan = _explain_kept_jobs(
        plan_retry(spec, adaptation.run, request, evolve(job_counts, durable=durable_stages)),
        adaptation,
    )
    if not request.keep_replaced:
        _check_replaced_stages(pipeline, plan, adaptation)
    now_unix_ms = job_space.timer.now_unix_ms()
    # Build the new run, and the warnings and operations that go with it.
    new_run = apply_retry_plan(spec, adaptation.run, plan, now_unix_ms, revision)
    new_run = _with_decision(new_run, request, now_unix_ms)
    new_run = _with_baseline(new_run, run, request)
    new_run = _with_repetitions(new_run, run, spec, plan, request)
    await _check_continued_jobs(job_space, pipeline, plan, request)
    remarks: list[str] = []
    extra_ops = build_revoke_ops(
        PipelinePlaces(job_space.places), pipeline, spec, new_run, restarted_stages
    )
    extra_ops += _build_forget_openings_ops(job_space, pipeline, run, spec, plan)
    if request.scope == "done":
        with if_permitted():
            marked_stage = spec.stage(request.stage)
            extra_ops += await build_skip_wait_ops(
                job_space.client, job_space.places, adaptation.run, marked_stage, now_unix_ms
            )
        await check_no_empty_list(job_space, pipeline, spec, run, request.stage)
        remarks = await missing_inputs(job_space, pipeline, spec, run, request.stage)
    remarks += await _collect_signal_warnings(job_space, pipeline, spec, new_run, restarted_stages)
    if is_corrected:
        new_run = with_new_jobs(new_run, spec, hooked=hooked and not choice.is_from_schedule)
    if schedule and new_run.info:
        new_run = replace(new_run, info=schedule.complete(new_run.info))
    new_run = _record_deviations(
        new_run, plan, adaptation, job_counts, has_definition=choice.definition is not None
    )
    is_adopted = choice.definition is not None and request.scope != "alone"
    has_own_definition = run.has_own_definition
    if is_adopted:
        has_own_definition = bool(run.schedule) and has_explicit_definition
    new_run = replace(new_run, has_own_definition=has_own_definition)
    extra_ops += await _build_signal_usage_ops(
        job_space=job_space, pipeline=pipeline, spec=spec, run=run, plan=plan, job_counts=job_counts
    )
    # Record all restarted stages, not only the durable ones: a deleted durable function may have
    # left children.
    if restarted_stages:
        extra_ops += build_restart_note_ops(
            job_space, pipeline, revision, Restart(tuple(sorted(restarted_stages)))
        )
    children = (
        await check_old_children(job_space, pipeline, sorted(restarted_stages))
        if request.again
        else []
    )
    scheduled_definition = schedule.pipeline if schedule else None
    options_source = scheduled_definition if choice.definition is None else spec
    new_run = await _with_current_options(job_space, new_run, stored_definition, options_source)
    return PreparedRetry(
        pipeline=pipeline,
        kv=run_kv,
        run=run,
        after=new_run,
        plan=plan,
        spec=spec,
        is_corrected=is_corrected,
        done=job_counts.done,
        notes=extra_ops,
        remarks=remarks,
        old_children=children,
    )


async def _choose_definition(
    job_space: JobSpace,
    pipeline: str,
    *,
    run: Run,
    spec_kv: KeyValue,
    stored_definition: Pipeline,
    job_counts: Leftovers,
    original_request: RetryRequest,
    definition: Pipeline | None,
    codecs: Codecs | None,
) -> _Choice:
    """Choose the given `definition`, else that of an edited schedule, else the stored one."""
    has_explicit_definition = definition is not None
    is_from_schedule = False
    stages_to_rerun = set[str]()
    # A stage that restarts takes its jobs from the new definition, which can restart more stages.
    # Repeat until the set of restarted stages stops growing.
    while True:
        adaptation = Adaptation(stored_definition, run)
        request = original_request
        # An earlier repair may have kept old jobs, so any edit since the start of the run counts.
        may_use_older_edits = stages_to_rerun and not run.has_own_definition
        schedule = await _read_edited_schedule(
            job_space, run, spec_kv.create_revision if may_use_older_edits else spec_kv.mod_revision
        )
        if (
            not has_explicit_definition
            and schedule
            and (run.state is not RunState.DONE or original_request.again or stages_to_rerun)
        ):
            definition = schedule.pipeline and replace(
                schedule.pipeline, name=stored_definition.name
            )
            is_from_schedule = True
        if definition is not None:
            new_definition = await _resolve_run_times(job_space, definition, run)
            stages_with_progress = (
                await _find_stages_with_progress(job_space, pipeline, run, job_counts)
                if new_definition != stored_definition
                else ()
            )
            select_reruns = _build_rerun_selector(
                original_request, stages_to_rerun, is_given=has_explicit_definition
            )
            adaptation = adapt_definition(
                old=stored_definition,
                new=new_definition,
                run=run,
                finished=stages_with_progress,
                redone=select_reruns,
                codecs=codecs,
            )
            if original_request.scope == "alone":
                stage = adaptation.names.get(original_request.stage, original_request.stage)
                adaptation = Adaptation(
                    with_stage_of(stored_definition, adaptation.spec, stage),
                    run,
                    names=adaptation.names,
                )
            is_redefined = (
                adaptation.spec != stored_definition or adaptation.has_newly_outworn_stage
            )
            request = _adapt_request(
                original_request,
                adaptation,
                is_given=has_explicit_definition,
                is_redefined=is_redefined,
            )
        plan = plan_retry(adaptation.spec, adaptation.run, request, job_counts)
        restarted_stages = {step.stage for step in plan if step.action == "redo"}
        if has_explicit_definition or restarted_stages <= stages_to_rerun:
            return _Choice(
                definition, is_from_schedule, schedule, adaptation, request, restarted_stages
            )
        stages_to_rerun |= restarted_stages


async def _with_outdated_stages(
    job_space: JobSpace,
    pipeline: str,
    spec: Pipeline,
    run: Run,
    request: RetryRequest,
    definition: Pipeline | None,
) -> RetryRequest:
    """For a retry of a whole scheduled run, add the stages that have to restart.

    Those have late partitions, or have stopped for lack of a declaration that now exists.
    """
    if not run.schedule or request.scope != "all" or request.stage or request.given_up:
        return request
    late = await find_late_partitions(job_space, pipeline, spec, run)
    if definition is None and (schedule := await _read_edited_schedule(job_space, run, 0)):
        definition = schedule.pipeline
    declared = find_newly_declared_stages(run, definition) if definition else []
    return evolve(
        request,
        outdated=(*request.outdated, *late, *declared),
        outdated_by=request.outdated_by or next(iter(late.values()), ""),
    )


def _with_repetitions(
    new_run: Run, run: Run, spec: Pipeline, plan: Sequence[StageRetry], request: RetryRequest
) -> Run:
    """Record which stages changed input restarts, and which ones a person wants to repeat."""
    outdated = spec.later_than(*(name for name in request.outdated if name in spec.positions))
    requested = spec.later_than(request.stage) if request.again and request.stage else set()
    for step in plan:
        stage_run = new_run.stages[step.stage]
        if step.action == "redo":
            is_recomputed = step.stage in outdated and run.stages[step.stage].released > 0
            stage_run = replace(
                stage_run,
                _is_recomputed=stage_run._is_recomputed or is_recomputed,
                _may_repeat=False,
            )
        if step.action in ("redo", "start") and step.stage in requested:
            stage_run = replace(stage_run, _may_repeat=True)
        new_run = new_run.with_stage(step.stage, stage_run)
    return replace(new_run, _outdated_by=request.outdated_by or run._outdated_by)


async def _check_continued_jobs(
    job_space: JobSpace, pipeline: str, plan: Sequence[StageRetry], request: RetryRequest
) -> None:
    """Refuse to retry all failed jobs of a stage if one of them was deleted."""
    if request.scope != "job" and not request.given_up:
        for name in (step.stage for step in plan if step.action == "continue"):
            await check_jobs_exist(job_space, pipeline, name)


def _build_forget_openings_ops(
    job_space: JobSpace, pipeline: str, run: Run, spec: Pipeline, plan: Sequence[StageRetry]
) -> list[TxnOp]:
    """Build operations that delete the record of when a stage opened, if it will open again."""
    if not run.schedule or run.info is None:
        return []
    deletes = [
        ops.delete(own_opening_key(job_space.places, run.info, pipeline, step.stage))
        for step in plan
        if step.action in ("redo", "start") and can_be_outdated(spec.stage(step.stage))
    ]
    return [ops.txn((), deletes)] if deletes else []


def _with_baseline(new_run: Run, run: Run, request: RetryRequest) -> Run:
    """Give an automatic recomputation a baseline: the data versions of the earlier results.

    If a stage repeats its version, the later stages are skipped. A manual repair runs everything.
    """
    baseline = carry_baseline(run, new_run.retries) if request.is_automatic else None
    return replace(new_run, _baseline=baseline) if baseline else new_run


def _with_decision(run: Run, request: RetryRequest, now_unix_ms: int) -> Run:
    """Return a run that records an operator's decision to skip a stage or to open its gate."""
    if request.scope == "open":
        stage_run = replace(run.stages[request.stage], gate_override=request.reason)
    elif request.scope == "done":
        stage_run = replace(
            run.stages[request.stage], state=StageState.DONE, cause=request.reason, cause_code=""
        )
    else:
        return run
    return run.with_stage(request.stage, replace(stage_run, since_unix_ms=now_unix_ms))


async def _collect_signal_warnings(
    job_space: JobSpace, pipeline: str, spec: Pipeline, new_run: Run, restarted_stages: set[str]
) -> list[str]:
    """Return warnings of signals that may have approved the results which a retry replaces."""
    awaited_signals = [
        (stage.name, name)
        for stage in spec.stages
        if new_run.stages[stage.name].state in (StageState.WAITING, StageState.CLEARING)
        for name in signal_names_of(stage.gate)
        if not restarted_stages.isdisjoint(spec.suppliers(stage))
    ]
    keys = [PipelinePlaces(job_space.places).signal(pipeline, name) for _, name in awaited_signals]
    return [
        f"stage {stage}: the signal {name} was given before this repair, and also holds for its "
        f"new results. If it approves those results, use Approval({name!r}) in the gate instead"
        for (stage, name), kv in zip(
            awaited_signals, await read_keys(job_space.client, keys), strict=True
        )
        if kv
    ]


def _build_rerun_selector(
    request: RetryRequest, stages_to_rerun: set[str], *, is_given: bool
) -> Callable[[Pipeline, Mapping[str, str]], set[str]]:
    """Build a callback that selects the stages to get new jobs despite finished work."""

    def select_stages(spec: Pipeline, names: Mapping[str, str]) -> set[str]:
        all_names = {stage.name for stage in spec.stages}
        first_stage = names.get(request.stage, request.stage)
        # Passing a definition explicitly is a request to run its jobs.
        if is_given:
            return all_names
        return stages_to_rerun | (
            spec.later_than(first_stage) if request.again and first_stage in all_names else set()
        )

    return select_stages


def _adapt_request(
    request: RetryRequest, adaptation: Adaptation, *, is_given: bool, is_redefined: bool
) -> RetryRequest:
    """Translate a request to the run's stage names, and add the stages that have changed."""
    names = adaptation.names
    removed = request.removed
    return evolve(
        request,
        stage=names.get(request.stage, request.stage),
        removed=removed and [names.get(name, name) for name in removed],
        corrected=sorted(adaptation.spec.later_than(*adaptation.changed))
        if is_given
        else adaptation.changed,
        is_redefined=is_redefined,
    )


def _check_replaced_stages(
    pipeline: str, plan: Sequence[StageRetry], adaptation: Adaptation
) -> None:
    """Refuse to take a stage's results for those of another, unless a repair has kept them."""
    new_names = {former: name for name, former in adaptation.names.items()}
    for step in plan:
        is_kept = step.stage in adaptation.replaced and step.action != "redo"
        if is_kept and not adaptation.run.stages[step.stage].is_outworn:
            name = new_names[step.stage]
            raise Refused(
                f"stage {step.stage} has finished work, but was replaced by stage {name}, which "
                "runs another function. To use the old results, run `coord pipeline retry "
                f"{pipeline} --keep-replaced`. To run the new stage, run `coord pipeline retry "
                f"{pipeline} --stage {name} --again`"
            )


def _explain_kept_jobs(
    plan: tuple[StageRetry, ...], adaptation: Adaptation
) -> tuple[StageRetry, ...]:
    """Add an explanation to each stage that keeps its old jobs despite a new definition."""
    new_names = {former: name for name, former in adaptation.names.items()}

    def explain(step: StageRetry) -> StageRetry:
        if step.stage not in adaptation.outworn or step.action == "redo":
            return step
        name = new_names.get(step.stage, step.stage)
        change = f"it was renamed to {name}" if name != step.stage else "it has changed"
        reason = f"{change}, but keeps its original jobs; --stage {name} --again runs the new ones"
        return replace(step, why=reason)

    return tuple(map(explain, plan))


def _record_deviations(
    run: Run,
    plan: tuple[StageRetry, ...],
    adaptation: Adaptation,
    job_counts: Leftovers,
    *,
    has_definition: bool,
) -> Run:
    """Flag the stages of a retried run whose results may differ from those of a fresh run."""
    stages = dict(run.stages)
    for name, action in ((step.stage, step.action) for step in plan):
        if action == "redo" and job_counts.done.get(name):
            previous_state = adaptation.run.stages[name]
            had_run = (
                previous_state.has_run_before or previous_state.state is not StageState.SKIPPED
            )
            stages[name] = replace(stages[name], has_run_before=had_run)
        elif action != "redo" and name in adaptation.outworn:
            stages[name] = replace(stages[name], is_outworn=True)
        if action == "redo" and has_definition:
            stages[name] = replace(stages[name], is_outworn=False)
    for name in find_stages_left_stale(adaptation.spec, run, plan):
        stages[name] = replace(stages[name], is_stale=True)
    return replace(run, stages=stages)


async def _build_signal_usage_ops(
    job_space: JobSpace,
    pipeline: str,
    spec: Pipeline,
    run: Run,
    plan: tuple[StageRetry, ...],
    job_counts: Leftovers,
) -> list[TxnOp]:
    """Build operations that record which late signals the continued stages now use."""
    if not run.schedule or run.info is None:
        return []
    signals_by_stage = {}
    for stage in (spec.stage(step.stage) for step in plan if step.action == "continue"):
        is_repaired = job_counts.failures.get(stage.name) and stage.on_failure != "continue"
        if is_repaired and signal_names_of(stage.gate):
            signals_by_stage[stage.name] = await _find_fully_rerun_signals(
                job_space, pipeline, stage, run, job_counts
            )
    with if_permitted():
        return await build_repair_ops(
            job_space.client, job_space.places, run.info, signals_by_stage
        )
    return []


async def _find_fully_rerun_signals(
    job_space: JobSpace, pipeline: str, stage: Stage, run: Run, job_counts: Leftovers
) -> list[str]:
    """Return the signals of a stage on which none of its finished work depends.

    Any job may depend on any signal, unless every job names its signals in its arguments.
    """
    names = list(signal_names_of(stage.gate))
    if await has_journals(job_space, pipeline, stage.name):
        return []
    if run.stages[stage.name].state is StageState.FAILED and not job_counts.done.get(stage.name):
        return names

    def find_signals_in(args: Mapping[str, object]) -> list[str]:
        return [name for name in names if name in args.values()]

    signals_per_job = [find_signals_in(call.args) for call in stage.jobs]
    if not all(signals_per_job) or len(signals_per_job) != run.stages[stage.name].released:
        return []
    unfailed_counts = Counter(chain.from_iterable(signals_per_job))
    async for failure in failures(job_space.client, job_space.places, pipeline, stage.name):
        unfailed_counts.subtract(find_signals_in(failure.args))
    return [name for name, count in unfailed_counts.items() if not count]


async def _find_stages_with_progress(
    job_space: JobSpace, pipeline: str, run: Run, job_counts: Leftovers
) -> set[str]:
    """Return the stages in which a job has succeeded, or a durable function has recorded a step."""
    opened_stages = [name for name, stage_run in run.stages.items() if stage_run.opened_unix_ms]
    return {
        name
        for name in opened_stages
        if job_counts.done.get(name) or await has_journals(job_space, pipeline, name)
    }


async def _read_pipeline(job_space: JobSpace, pipeline: str) -> tuple[KeyValue, Run, KeyValue, int]:
    """Return a pipeline's stored run, decoded run, stored definition and read revision.

    Raises:
        UnknownPipeline: the pipeline does not exist, or its run is unreadable.
        PipelineStillRunning: the pipeline is being cancelled.
    """
    places = PipelinePlaces(job_space.places)
    keys = (places.run, places.end, places.spec, places.cancel, places.soft_cancel)
    reply = await job_space.client.txn(success=[ops.get(key(pipeline)) for key in keys])
    live_kv, ended_kv, spec_kv, *cancels = map(only, reply.replies)
    kv = live_kv or ended_kv
    run = None if kv is None else decode_run(kv.value)
    if kv is None or run is None or spec_kv is None:
        raise UnknownPipeline(f"no pipeline {pipeline!r}")
    if live_kv and any(cancels):
        raise PipelineStillRunning(
            "the pipeline is being cancelled; it can be retried once it has ended"
        )
    return kv, run, spec_kv, reply.revision


async def _read_job_counts(job_space: JobSpace, pipeline: str, run: Run) -> Leftovers:
    """Count each opened stage's successes and failures, and find jobs that lost journals."""
    names = [name for name, stage_run in run.stages.items() if stage_run.opened_unix_ms]
    all_counts = await with_each(
        names, lambda name: count_stage(job_space, pipeline, name, brief=True)
    )
    counts = dict(zip(names, all_counts, strict=True))
    failed_stages = (name for name, stage_counts in counts.items() if stage_counts.failures)
    return Leftovers(
        {name: stage_counts.done for name, stage_counts in counts.items()},
        {name: stage_counts.failures for name, stage_counts in counts.items()},
        lost={
            name: jobs
            for name in failed_stages
            if (jobs := await find_jobs_with_lost_journals(job_space, pipeline, name))
        },
    )


async def _read_edited_schedule(job_space: JobSpace, run: Run, revision: int) -> _Scheduled | None:
    """Return a full run's schedule if it was edited after `revision` and is readable."""
    if run.schedule and not run.is_partial:
        with if_permitted():
            return await read_schedule_as(
                job_space.client,
                job_space.places,
                run.schedule,
                _Scheduled,
                after_revision=revision,
            )
    return None


async def _with_current_options(
    job_space: JobSpace, run: Run, old: Pipeline, new: Pipeline | None
) -> Run:
    """Record in a run the job options changed by the definition `new` or by a release."""
    declared = run.declared
    with if_permitted():
        records, _ = await read_all(
            job_space.client, last_functions_key(job_space.places), prefix=True
        )
        published_options = declared_options(records.values())
        declared = {
            name: published_options.get(name, options) for name, options in declared.items()
        }
    new_stages = {definition.name: definition for definition in new.stages} if new else {}
    stages = dict(run.stages)
    for stage in (definition for definition in old.stages if definition.name in stages):
        stage_run = stages[stage.name]
        # Ignore changes made by releases here. The new definition may be older than a release, and
        # must not appear to revert it.
        definition_changes = [change for change in stage_run.changes if not change.is_declared]
        changes = changes_between(
            stage, new_stages.get(stage.name, stage), definition_changes if new else ()
        )
        changes += declared_changes(stage, run.declared, declared)
        stages[stage.name] = replace(stage_run, changes=(*stage_run.changes, *changes))
    return replace(run, stages=stages, declared=declared)


async def _resolve_run_times(job_space: JobSpace, definition: Pipeline, run: Run) -> Pipeline:
    """Replace the `RunTime` conditions of a definition with fixed times for a run.

    Raises:
        Refused: the definition needs a scheduled time, and the run has none.
    """
    if not definition.has_run_times:
        return definition
    if (info := run.info) is None:
        raise Refused("the definition waits for a RunTime or RunDone, but the run has no `due`")
    due_unix_ms = info.due_unix_ms
    if info.schedule and info.cause == "run":
        with if_permitted():
            runs = await read_fired(
                job_space.client, job_space.places, info.schedule, info.number - 1
            )
            if runs and runs[0].number == info.number and runs[0].firing.is_for_now:
                due_unix_ms = info.previous_unix_ms
    return start.fix_times(definition, due_unix_ms, info.zone)
