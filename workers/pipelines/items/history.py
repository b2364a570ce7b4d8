"""Decides, when a stage of a scheduled run opens, how it treats the work of earlier runs."""

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.item_records import INCOMPLETE, records_prefix
from coord.workers.pipelines.data_flow import REACTING
from coord.workers.pipelines.other_runs import OtherRuns
from coord.workers.pipelines.run import Run, StageHistory
from coord.workers.pipelines.spec import Pipeline, Stage


def find_earlier_pipelines(pipeline: str, run: Run, stage: str, others: OtherRuns) -> list[str]:
    """Return the pipelines in which a stage may have run for this period, including this one."""
    stage_run = run.stages[stage]
    own = [pipeline] if stage_run.has_run_before or stage_run._is_recomputed else []
    return [other.pipeline for other in others.same_work if other.may_have_run(stage, run)] + own


def refuses_keys(pipeline: str, run: Run, stage: Stage, others: OtherRuns) -> bool:
    """Tell whether a new idempotency key could repeat an effect, and nobody has allowed that."""
    stage_run = run.stages[stage.name]
    if stage.item_key or stage.repeat or stage.when in REACTING or stage_run._may_repeat:
        return False
    if stage_run._is_recomputed:
        return True
    if others.request and (others.request._is_again or others.request.stage):
        return False
    return bool({*find_earlier_pipelines(pipeline, run, stage.name, others)} - {pipeline})


def find_newly_declared_stages(run: Run, definition: Pipeline) -> list[str]:
    """Return the failed stages that refused keys, and for which `definition` has a declaration."""
    return [
        stage.name
        for stage in definition.stages
        if (stage.item_key or stage.repeat) and stage.name in run.causes
        if (history := run.stages[stage.name]._history) and history.refuses_keys
    ]


async def read_history(
    job_space: JobSpace, pipeline: str, run: Run, stage: Stage, others: OtherRuns
) -> tuple[StageHistory, list[TxnOp]]:
    """Return the history with which a stage opens now, and the operations for its opening."""
    assert run.info is not None
    places = job_space.places
    earlier = find_earlier_pipelines(pipeline, run, stage.name, others)
    if not (stage.item_key or earlier):
        return StageHistory(), []
    unrecorded = []
    for earlier_id in earlier:
        prefix = records_prefix(places, run.info, earlier_id, stage.name)
        first_kv = only(await job_space.client.get(prefix, prefix=True, limit=1))
        if first_kv is None or first_kv.value == INCOMPLETE:
            unrecorded.append(earlier_id)
    marker = records_prefix(places, run.info, pipeline, stage.name)
    history = StageHistory(
        revision=(await job_space.client.get(marker)).revision,
        lacks_records=bool(unrecorded),
        refuses_keys=refuses_keys(pipeline, run, stage, others),
    )
    return history, [ops.put(marker, INCOMPLETE if pipeline in unrecorded else b"")]
