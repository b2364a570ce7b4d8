"""The plans for approving, repairing, cancelling and deleting pipelines.

`Run.retries` grows with every repair, so it identifies the results and failures that a person saw.
"""

from collections.abc import Iterable
from typing import Any

from coord.workers.actions.approvals import with_pipeline_approvals
from coord.workers.actions.jobs import describe_arguments
from coord.workers.actions.plan import Change, Plan, read_conditions, shortened
from coord.workers.errors import PipelineEnded, PipelineStillRunning
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job import JobId
from coord.workers.pipelines import job_repair, store
from coord.workers.pipelines.gating.approve import check_is_approval, check_may_decide
from coord.workers.pipelines.gating.outdated import read_outdated_reason
from coord.workers.pipelines.repair import collect_retry_warnings
from coord.workers.pipelines.retry_plan import StageRetry
from coord.workers.pipelines.run import RUN_ENDED, STAGE_ENDED, Run, StageState
from coord.workers.pipelines.spec import Pipeline
from coord.workers.pipelines.store import PipelineStore


def plan_start(pipeline: Pipeline) -> Plan:
    """Plan to start a pipeline."""
    return Plan(
        question=f"Start pipeline {pipeline.name}?",
        rows=shortened([Change(f"Stage {stage.name}", None, "new") for stage in pipeline.stages]),
        effects=["Each stage starts when the stages before it have ended and its gate is open."],
    )


async def plan_signal(
    pipelines: PipelineStore, pipeline: str, name: str, *, allow_outdated: bool
) -> Plan:
    """Plan to approve the present results, or to send a signal. `prepared` is `Run.retries`."""
    run = await pipelines.status(pipeline)
    question = f"Approve {name} for {run.title}?"
    key = pipelines.places.signal(pipeline, check_name("signal", name))
    conditions = await read_conditions(pipelines.job_space.client, key)
    await check_may_decide(pipelines.job_space, pipeline, name, "approved")
    outdated_by = await read_outdated_reason(pipelines.job_space, pipeline)
    if outdated_by and not allow_outdated:
        return Plan(question=question, refusal=f"These results are outdated: {outdated_by}.")
    explanation = await pipelines.explain(pipeline, brief=True)
    stages = [stage.name for stage in explanation.stages if name in stage.signals]
    effects = [f"Stage {stage} starts when its other conditions are also met." for stage in stages]
    if outdated_by:
        effects.append(f"The results are approved although they are outdated: {outdated_by}.")
    return Plan(
        question=question,
        rows=[Change(name, "missing", "approved"), *_describe_params(run)],
        effects=effects,
        refusal="" if stages else f"No stage of {run.title} is waiting for {name}.",
        targets=(pipeline, run.retries),
        conditions=conditions,
        prepared=run.retries,
    )


async def plan_reject(pipelines: PipelineStore, pipeline: str, name: str) -> Plan:
    """Plan to reject the present results. `prepared` is `Run.retries`."""
    run = await pipelines.status(pipeline)
    spec = await pipelines.spec(pipeline)
    check_is_approval(spec, name)
    await check_may_decide(pipelines.job_space, pipeline, name, "rejected")
    return Plan(
        question=f"Reject {name} for {run.title}?",
        rows=[Change(name, "missing", "rejected"), *_describe_params(run)],
        effects=[
            f"Stage {spec.approvals[name]} and the stages that need it do not run.",
            "Cleanup stages still run.",
        ],
        targets=(pipeline, run.retries),
        prepared=run.retries,
    )


async def plan_retry(pipelines: PipelineStore, pipeline: str, stage: str, **options: Any) -> Plan:
    """Plan `PipelineStore.retry`, which describes the options."""
    conditions = await read_conditions(pipelines.job_space.client, *_run_keys(pipelines, pipeline))
    run = await pipelines.status(pipeline)
    steps = await pipelines.plan_retry(pipeline, stage, **options)
    question = f"Retry {run.title}{stage and f' from {stage}'}?"
    effects = []
    if any(step.action == "redo" for step in steps):
        effects.append(
            "A stage that restarts loses its results, and repeats its successful jobs. Steps of "
            "durable functions get new idempotency keys there."
        )
    if options.get("again") and stage:
        question = f"Rerun {stage} and the stages after it from the beginning?"
    elif run.is_rejected:
        question = f"Ask again for the approval of {run.title}?"
        effects.append("The rejected stage starts only after a person has approved it.")
    return Plan(
        question=question,
        rows=[*_describe_steps(await pipelines.spec(pipeline), run, steps), *_describe_params(run)],
        effects=effects,
        warnings=[f"Stage {step.stage}: {step.why}" for step in steps if step.why],
        targets=(pipeline, run.retries, [(step.stage, step.action) for step in steps]),
        conditions=conditions,
    )


async def plan_mark_done(pipelines: PipelineStore, pipeline: str, stage: str) -> Plan:
    """Plan to mark a stage as done."""
    conditions = await read_conditions(pipelines.job_space.client, *_run_keys(pipelines, pipeline))
    repair = await store.plan_mark_done(pipelines, pipeline, stage)
    later_steps = [step for step in repair.plan if step.stage != stage]
    return Plan(
        question=f"Mark stage {stage} of {repair.run.title} as done?",
        rows=[
            Change(f"Stage {stage}", _state_text(repair.run, stage), "done"),
            *_describe_steps(repair.spec, repair.run, later_steps),
            *_describe_params(repair.run),
        ],
        effects=["Its failed and remaining jobs do not run. Later stages lack their results."],
        warnings=await collect_retry_warnings(pipelines.job_space, repair),
        targets=(pipeline, repair.run.retries),
        conditions=conditions,
    )


async def plan_open_gate(pipelines: PipelineStore, pipeline: str, stage: str) -> Plan:
    """Plan to open the gate of a stage."""
    conditions = await read_conditions(pipelines.job_space.client, *_run_keys(pipelines, pipeline))
    repair = await store.plan_open_gate(pipelines, pipeline, stage)
    return Plan(
        question=f"Open the gate of stage {stage} in {repair.run.title}?",
        rows=[
            Change(f"Gate of stage {stage}", "closed", "open"),
            *_describe_steps(repair.spec, repair.run, repair.plan),
            *_describe_params(repair.run),
        ],
        effects=["The stage runs on the input that has arrived. Approvals are still required."],
        warnings=await collect_retry_warnings(pipelines.job_space, repair),
        targets=(pipeline, repair.run.retries),
        conditions=conditions,
    )


async def plan_give_up(pipelines: PipelineStore, job_id: JobId) -> Plan:
    """Plan to continue a pipeline without a failed job."""
    plan = await job_repair.plan_give_up(pipelines.job_space, job_id, "")
    repair = plan.retry
    return Plan(
        question=f"Skip {plan.function or job_id} and continue the pipeline?",
        rows=[
            Change(plan.function or str(job_id), "failed", "skipped"),
            *(_describe_steps(repair.spec, repair.run, repair.plan) if repair else ()),
        ],
        effects=[
            "The job is deleted and never runs. The run records that it was skipped.",
            "The later stages run without its result." if repair else "No other stage starts yet.",
        ],
        warnings=await plan.warnings(pipelines.job_space),
        targets=(str(job_id), plan.failed_revision),
        conditions=plan.move.compare,
    )


async def plan_cancel(pipelines: PipelineStore, pipeline: str, *, hard: bool) -> Plan:
    """Plan to cancel a pipeline; with `hard`, also its cleanup stages."""
    explanation = await pipelines.explain(pipeline, brief=True)
    run = explanation.run
    if run.state in RUN_ENDED:
        raise PipelineEnded
    unfinished = [name for name, stage in run.stages.items() if stage.state not in STAGE_ENDED]
    stopped = [name for name in unfinished if hard or run.stages[name].when != "always"]
    effects = ["Waiting jobs are cancelled, and running jobs are asked to stop."]
    if stopped != unfinished:
        effects.append("Cleanup stages still run.")
    rows = [Change(f"Stage {name}", _state_text(run, name), "cancelled") for name in stopped]
    plan = Plan(
        question=f"Cancel {run.title}{', including the stages that always run' * hard}?",
        rows=[*shortened(rows), *_describe_params(run)],
        effects=effects,
        notes=[f"Unfinished jobs: {sum(stage.open for stage in explanation.stages):,}."],
        only_stops=True,
    )
    return await with_pipeline_approvals(pipelines.job_space, plan, pipeline)


async def plan_remove(pipelines: PipelineStore, pipeline: str) -> Plan:
    """Plan to delete an ended pipeline."""
    conditions = await read_conditions(pipelines.job_space.client, *_run_keys(pipelines, pipeline))
    run = await pipelines.status(pipeline)
    if run.state not in RUN_ENDED:
        raise PipelineStillRunning
    return Plan(
        question=f"Delete pipeline {run.name} and its results?",
        rows=[Change(run.title, run.state.value, "deleted"), *_describe_params(run)],
        targets=(pipeline, run.retries),
        conditions=conditions,
    )


def _run_keys(pipelines: PipelineStore, pipeline: str) -> tuple[bytes, bytes]:
    return pipelines.places.run(pipeline), pipelines.places.end(pipeline)


def _describe_params(run: Run) -> list[Change]:
    """Return a row for each parameter, which tells runs with the same title apart."""
    return describe_arguments((run.info and run.info.params) or {})


def _describe_steps(spec: Pipeline, run: Run, steps: Iterable[StageRetry]) -> list[Change]:
    """Return a row for each stage that a repair runs."""
    approvals = {stage: name for name, stage in spec.approvals.items()}
    return shortened(
        [
            Change(
                f"Stage {step.stage}",
                _state_text(run, step.stage),
                f"waits for the approval {approvals[step.stage]}"
                if step.action == "start" and step.stage in approvals
                else step.effect.removeprefix(f"stage {step.stage} "),
            )
            for step in steps
            if step.action != "keep"
        ]
    )


def _state_text(run: Run, name: str) -> str:
    stage = run.stages.get(name)
    if stage is None:  # the schedule's present definition adds it
        return "new"
    if stage.is_stopped_by_rejection:
        return "rejected"
    return "running" if stage.state is StageState.OPEN else stage.state.value
