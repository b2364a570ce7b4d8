"""Tells whether durable functions have recorded steps in a run of a schedule.

When the first step is recorded, the worker adds a note to the schedule's history. A run without a
note, such as one started by 0.4.0, is checked through its jobs. The result of that check is stored
as a note when the run's pipeline is deleted.
"""

from collections.abc import Sequence

import msgspec

from coord.errors import Refused
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_keys
from coord.workers.gates.run_reads import build_save_stages_op
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import WITH_NEW_KEYS
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunInfo, note_steps
from coord.workers.pipelines.journals import find_kept_journals, has_journals
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.replacement import read_replacement
from coord.workers.pipelines.run import Run, RunState, decode_run
from coord.workers.timetable.intervals import KEPT_MS, NO_PIPELINE, Fired, last_runs, read_fired
from coord.workers.timetable.times import iso


async def read_step_notes(
    job_space: JobSpace, schedule: str, runs: Sequence[Fired]
) -> dict[int, bool]:
    """Map each run's number to whether it recorded steps, omitting runs without a note."""
    keys = [job_space.places.run_steps(schedule, run.number) for run in runs]
    notes = zip(runs, await read_keys(job_space.client, keys), strict=True)
    has_steps_by_number = {
        run.number: msgspec.json.decode(kv.value, type=bool) for run, kv in notes if kv
    }
    # A continued run's steps were noted under the number that it had when it failed.
    continued_runs = (run for run in runs if run.firing.continues and not run.firing.without_steps)
    return has_steps_by_number | {run.number: True for run in continued_runs}


async def detect_recorded_steps(job_space: JobSpace, run_id: str) -> bool | None:
    """Tell whether the job or pipeline `run_id` has recorded steps; None if it is deleted."""
    if isinstance(run_id, JobId):
        if (status := await find(job_space, run_id)) is None:
            return None
        if status.ending is not None and status.ending.journal:
            return True
        return bool(await find_kept_journals(job_space.client, job_space.places, [run_id]))
    places = PipelinePlaces(job_space.places)
    live_kv, ended_kv = await read_keys(job_space.client, [places.run(run_id), places.end(run_id)])
    kv = live_kv or ended_kv
    run = decode_run(kv.value) if kv else None
    return None if run is None else await _has_steps(job_space, run_id, run)


async def build_history_ops(job_space: JobSpace, pipeline: str, run: Run) -> list[TxnOp]:
    """Build operations that save a pipeline's step note and stage states before deletion.

    The stage states are saved only if the run was retried or did not succeed.
    """
    if not run.schedule:
        return []
    note_ops = note_steps(
        job_space.places, run.info, has_steps=await _has_steps(job_space, pipeline, run)
    )
    is_clean_success = run.state is RunState.DONE and not run.retries
    if run.info is None or is_clean_success:
        return note_ops
    return [*note_ops, build_save_stages_op(job_space.places, run.info, msgspec.json.encode(run))]


async def check_may_continue(
    job_space: JobSpace,
    pipeline: str,
    run: Run,
    *,
    again: bool = False,
    allow_outdated: bool = False,
) -> tuple[Compare, ...]:
    """Refuse a repair because of another run of the same time, or return guards against one.

    Args:
        job_space, pipeline, run: the pipeline, with its ID and its progress.
        again: the repair may repeat the steps that the other run has recorded.
        allow_outdated: the repair may overwrite the output of the run that has replaced this one.
    """
    if run.info is None or not run.schedule:
        return ()
    replacement = await read_replacement(job_space, pipeline, run, for_repair=not again)
    is_refused = bool(replacement.run_id) and not allow_outdated
    if not again:
        with if_permitted():
            await _check_no_other_steps(job_space, pipeline, run, is_replaced=is_refused)
    if is_refused:
        latest_id = replacement.run_id
        action = "marked as done" if latest_id == NO_PIPELINE else f"run again as {latest_id}"
        raise Refused(
            f"{run.info} was {action}, so this run no longer counts. Repair that day with "
            f"`coord schedule run {run.schedule} --due {iso(run.info.due_unix_ms, run.info.zone)}`"
            ". To let this run overwrite the newer results, use `coord pipeline retry` with "
            "--allow-outdated (allow_outdated=True)"
        )
    return () if allow_outdated else replacement.guards


async def _check_no_other_steps(
    job_space: JobSpace, pipeline: str, run: Run, *, is_replaced: bool
) -> None:
    """Raise Refused if a repair might repeat the steps of another run of the same time."""
    assert run.info is not None
    other_runs = [
        peer
        for peer in await read_fired(job_space.client, job_space.places, run.schedule)
        if peer.firing.due_unix_ms == run.info.due_unix_ms and peer.job_id != pipeline
    ]
    later_runs = [peer for peer in other_runs if peer.number > run.info.number]
    recent_runs = [*await _find_runs_noted_since(job_space, run.info, other_runs), *later_runs]
    has_steps_by_number = await read_step_notes(job_space, run.schedule, recent_runs)
    for peer in recent_runs:
        if has_steps_by_number.get(peer.number) or await detect_recorded_steps(
            job_space, peer.job_id
        ):
            options = "--again (again=True)"
            if is_replaced:
                options += " and --allow-outdated (allow_outdated=True)"
            raise Refused(
                f"{run.info} has had another run since, {peer.job_id}, and this one might repeat "
                f"the steps that durable functions have recorded there, {WITH_NEW_KEYS}. If that "
                f"is safe, ask for it with --stage {next(iter(run.causes or run.stages))} {options}"
            )


async def is_awaiting_repair(job_space: JobSpace, pipeline: str, run: Run) -> bool:
    """Tell whether an unsuccessful pipeline is still the latest run of its scheduled time.

    This is false once the pipeline has been finished for KEPT_MS.
    """
    if run.state is RunState.DONE or run.info is None or not run.schedule:
        return False
    if job_space.timer.now_unix_ms() - run.ended_unix_ms >= KEPT_MS:
        return False
    runs = await read_fired(job_space.client, job_space.places, run.schedule, run.info.number - 1)
    latest_run = last_runs(runs).get(run.info.due_unix_ms)
    return latest_run is not None and latest_run.job_id == pipeline


async def _find_runs_noted_since(
    job_space: JobSpace, run: RunInfo, others: Sequence[Fired]
) -> list[Fired]:
    """Return the earlier runs that got their note after `run` was started, as by a retry."""
    if not (earlier_runs := [other_run for other_run in others if other_run.number < run.number]):
        return []
    places = job_space.places
    start_kv = only(
        await job_space.client.get(places.fired_run(run.schedule, run.number), prefix=True)
    )
    notes = await read_keys(
        job_space.client,
        [places.run_steps(run.schedule, other_run.number) for other_run in earlier_runs],
    )
    return [
        other_run
        for other_run, note in zip(earlier_runs, notes, strict=True)
        if start_kv and note and note.create_revision > start_kv.create_revision
    ]


async def _has_steps(job_space: JobSpace, pipeline: str, run: Run) -> bool:
    for stage in run.stages:
        if await has_journals(job_space, pipeline, stage):
            return True
    return False
