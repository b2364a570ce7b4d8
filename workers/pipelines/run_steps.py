"""Tells whether durable functions have recorded steps in a run of a schedule.

A worker notes that in the schedule's history with the first record. For a run without a note, such
as one of 0.4.0, its jobs tell; what they tell is noted when their pipeline is deleted.
"""

from collections.abc import Sequence

import msgspec

from coord.errors import Refused
from coord.protocol.requests import TxnOp
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_keys
from coord.workers.gates.run_reads import noting_stages
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.durable import WITH_NEW_KEYS
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.run_info import RunInfo, note_steps
from coord.workers.jobs.site import Site
from coord.workers.pipelines.journals import awaiting_retry, has_journals
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.run import Run, RunState, decode_run
from coord.workers.timetable.intervals import KEPT_MS, NO_PIPELINE, Fired, last_runs, read_fired
from coord.workers.timetable.times import iso


async def noted_steps(site: Site, schedule: str, runs: Sequence[Fired]) -> dict[int, bool]:
    """Return by number, for those runs that have a note, whether they have recorded steps."""
    keys = [site.places.run_steps(schedule, each.number) for each in runs]
    notes = zip(runs, await read_keys(site.client, keys), strict=True)
    noted = {run.number: msgspec.json.decode(kv.value, type=bool) for run, kv in notes if kv}
    # Its steps were noted under the number that it had when it failed.
    continued = (run for run in runs if run.firing.continues and not run.firing.without_steps)
    return noted | {run.number: True for run in continued}


async def found_steps(site: Site, started: str) -> bool | None:
    """Tell whether the jobs of a run show recorded steps; None if it was deleted."""
    if isinstance(started, JobId):
        if (found := await find(site, started)) is None:
            return None
        if found.ending is not None and found.ending.journal:
            return True
        return bool(await awaiting_retry(site.client, site.places, [started]))
    places = PipelinePlaces(site.places)
    live, ended = await read_keys(site.client, [places.run(started), places.end(started)])
    run = decode_run(kv.value) if (kv := live or ended) else None
    return None if run is None else await _has_steps(site, started, run)


async def remembering_steps(site: Site, pipeline: str, run: Run) -> list[TxnOp]:
    """Return the operations that note what the history must know of a pipeline that is deleted."""
    if not run.schedule:
        return []
    steps = note_steps(site.places, run.info, has_steps=await _has_steps(site, pipeline, run))
    is_plain = run.state is RunState.DONE and not run.retries
    if run.info is None or is_plain:
        return steps
    return [*steps, noting_stages(site.places, run.info, msgspec.json.encode(run))]


async def check_not_replaced(site: Site, pipeline: str, run: Run) -> None:
    """Refuse to retry a pipeline if it might repeat the work of another run of its due time."""
    if run.info is None or not run.schedule:
        return
    others = [
        each
        for each in await read_fired(site.client, site.places, run.schedule)
        if each.firing.due_unix_ms == run.info.due_unix_ms and each.job_id != pipeline
    ]
    later = [each for each in others if each.number > run.info.number]
    since = [*await _noted_since(site, run.info, others), *later]
    noted = await noted_steps(site, run.schedule, since)
    for each in since:
        if noted.get(each.number) or await found_steps(site, each.job_id):
            raise Refused(
                f"{run.info} has had another run since, {each.job_id}, and this one might repeat "
                f"the steps that durable functions have recorded there, {WITH_NEW_KEYS}. If that "
                f"is safe, ask for it with --stage {next(iter(run.causes or run.stages))} --again "
                "(again=True)"
            )
    if later := [each for each in later if each.firing.is_decisive]:
        last = later[-1].job_id
        how = "marked as done" if last == NO_PIPELINE else f"run again as {last}"
        raise Refused(
            f"{run.info} was {how}, so this run no longer counts. Repair that day with "
            f"`coord schedule run {run.schedule} --due {iso(run.info.due_unix_ms, run.info.zone)}`"
        )


async def is_awaiting_repair(site: Site, pipeline: str, run: Run) -> bool:
    """Tell whether a pipeline that did not succeed still counts for a due time of a schedule."""
    if run.state is RunState.DONE or run.info is None or not run.schedule:
        return False
    if site.timer.now_unix_ms() - run.ended_unix_ms >= KEPT_MS:
        return False
    firings = await read_fired(site.client, site.places, run.schedule, run.info.number - 1)
    last = last_runs(firings).get(run.info.due_unix_ms)
    return last is not None and last.job_id == pipeline


async def _noted_since(site: Site, run: RunInfo, others: Sequence[Fired]) -> list[Fired]:
    """Return the earlier runs that got their note after `run` was started, as by a retry."""
    if not (earlier := [each for each in others if each.number < run.number]):
        return []
    places = site.places
    start = only(await site.client.get(places.firing(run.schedule, run.number), prefix=True))
    notes = await read_keys(
        site.client, [places.run_steps(run.schedule, it.number) for it in earlier]
    )
    return [
        each
        for each, note in zip(earlier, notes, strict=True)
        if start and note and note.create_revision > start.create_revision
    ]


async def _has_steps(site: Site, pipeline: str, run: Run) -> bool:
    for stage in run.stages:
        if await has_journals(site, pipeline, stage):
            return True
    return False
