"""Decides, when a stage of a scheduled run opens, how it treats the work of earlier runs."""

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.item_records import INCOMPLETE, decode_record, records_prefix
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.data_flow import REACTING
from coord.workers.pipelines.other_runs import OtherRun, OtherRuns
from coord.workers.pipelines.run import Run, StageHistory
from coord.workers.pipelines.spec import Pipeline, Stage
from coord.workers.timetable.intervals import read_fired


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
    request = others.request
    if request and (request._is_again or request.stage):
        return False
    if request and request.is_for_now and request.covered:  # that period has a scheduled run too
        return True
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
    is_refused = refuses_keys(pipeline, run, stage, others)
    if not (stage.item_key or earlier):
        return StageHistory(refuses_keys=is_refused), []
    same_work = {other.pipeline: other for other in others.same_work}
    unrecorded = []
    for earlier_id in earlier:
        prefix = records_prefix(places, run.info, earlier_id, stage.name)
        first_kv = only(await job_space.client.get(prefix, prefix=True, limit=1))
        if first_kv is None and stage.item_key and earlier_id in same_work:
            if not await _has_former_records(job_space, run, stage, same_work[earlier_id]):
                unrecorded.append(earlier_id)
        elif first_kv is None or first_kv.value == INCOMPLETE:
            unrecorded.append(earlier_id)
    marker = records_prefix(places, run.info, pipeline, stage.name)
    is_shared = bool(stage.item_key) and await _is_shared_with_other_time(
        job_space, run.info, others
    )
    history = StageHistory(
        revision=(await job_space.client.get(marker)).revision,
        lacks_records=bool(unrecorded) or is_shared,
        refuses_keys=is_refused,
    )
    is_incomplete = is_shared or pipeline in unrecorded
    return history, [ops.put(marker, INCOMPLETE if is_incomplete else b"")]


async def _has_former_records(job_space: JobSpace, run: Run, stage: Stage, other: OtherRun) -> bool:
    """Tell whether another run has recorded all items of a stage under a former name.

    As in `comparison`, a former stage is recognised by the function in its records. One that had no
    jobs has no such records, so it counts only if no other stage can have been this one.
    """
    assert run.info is not None
    if run.is_partial:  # its other stages are unknown, so no name is known to be a former one
        return False
    functions = {call.name for call in stage.calls}
    prefix = records_prefix(job_space.places, run.info) + f"{other.pipeline}/".encode()
    start = prefix
    end = ops.prefix_end(prefix)
    is_recognised = False
    empty_stages = set()
    # The marker of a stage sorts before its records, so two keys describe it.
    while kvs := (await job_space.client.get(start, range_end=end, limit=2)).kvs:
        name = kvs[0].key.removeprefix(prefix).partition(b"/")[0].decode()
        marker = records_prefix(job_space.places, run.info, other.pipeline, name)
        start = ops.prefix_end(marker)
        record_kv = next((kv for kv in kvs if marker < kv.key < start), None)
        is_complete = kvs[0].value != INCOMPLETE
        if record_kv is None and is_complete:
            empty_stages.add(name)
        if (
            record_kv
            and name not in run.stages
            and decode_record(record_kv.value).name in functions
        ):
            if not is_complete:
                return False
            is_recognised = True
    names = other.list_possible_names(stage.name, run)
    if stage.name in names:  # it ran under this name, and recorded nothing
        return False
    return is_recognised or (bool(names) and empty_stages.issuperset(names))


async def _is_shared_with_other_time(job_space: JobSpace, info: RunInfo, others: OtherRuns) -> bool:
    """Tell whether a run for another scheduled time processes this data too, and has its records.

    That is so for an additional run. It is also so if the other run has merged this time, or has
    covered this period under an earlier timing rule.
    """
    if others.request and others.request.is_for_now:
        return True
    if not (others.request and others.request._is_again):  # other requests for it are refused
        return False
    runs = await read_fired(job_space.client, job_space.places, info.schedule)
    return any(
        interval.includes(info.due_unix_ms) or (info.covered and interval.covered == info.covered)
        for interval in (run.firing for run in runs)
        if interval.due_unix_ms != info.due_unix_ms
    )
