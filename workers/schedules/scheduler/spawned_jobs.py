"""Stops and resumes the jobs that a run has spawned; see `jobs.families.index`."""

from collections.abc import Sequence

from attrs import evolve

from coord.client import ops
from coord.errors import Refused
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.families.counts import RunProgress, count_family, read_progress
from coord.workers.jobs.families.index import FamilyKeys, ResumeKind
from coord.workers.jobs.families.membership import run_key
from coord.workers.jobs.families.stops import count_resumable, resume
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.schedules.scheduler.intervals import FAILED
from coord.workers.schedules.scheduler.runs import RunRecord, read_outcomes
from coord.workers.timetable.intervals import PAGE_RUNS, Fired, read_fired


class SpawnedBy(str):
    """The `run_key` of a run, in a list of things to stop: it stands for the spawned jobs."""

    __slots__ = ()


async def with_progress(
    job_space: JobSpace, name: str, runs: Sequence[RunRecord]
) -> list[RunRecord]:
    """Return some runs of a schedule with their `progress`."""
    keys = [run_key(name, run.number, run.due_unix_ms) for run in runs]
    progresses = await read_progress(job_space, keys)
    return [evolve(run, progress=progress) for run, progress in zip(runs, progresses, strict=True)]


async def find_runs_with_waiting_jobs(job_space: JobSpace, name: str) -> list[SpawnedBy]:
    """Return a schedule's runs whose spawned jobs can still start, also beyond its history."""
    keys = FamilyKeys(job_space.places)
    pages = Pages(job_space.client, keys.folder("added") + name.encode() + b"/", limit=PAGE_RUNS)
    runs = sorted({keys.family_in(kv.key) async for page in pages for kv in page.kvs})
    progresses = zip(runs, await read_progress(job_space, runs), strict=True)
    return [SpawnedBy(run) for run, progress in progresses if progress and progress.waiting]


async def stop_spawned_jobs(job_space: JobSpace, run: str, reason: str) -> None:
    """Keep the steward from enqueuing a run's jobs, and all workers from starting them."""
    keys = FamilyKeys(job_space.places)
    withdrawal = ops.delete(keys.resumes(run), prefix=True)
    await job_space.client.txn(success=[ops.put(keys.stop(run), reason), withdrawal])


async def find_resumable_run(
    job_space: JobSpace, name: str, run_id: str, *kinds: ResumeKind
) -> tuple[Fired, RunProgress]:
    """Return the run with this ID, or for "" the last one that has spawned jobs, and its counts.

    Raises:
        Refused: there is no such run, it has no jobs of these kinds, or they might be sent twice.
    """
    fired_runs = await read_fired(job_space.client, job_space.places, name)
    candidates = [fired for fired in fired_runs if run_id in ("", fired.job_id)]
    progresses = await read_progress(job_space, [family_of(name, fired) for fired in candidates])
    found = [pair for pair in zip(candidates, progresses, strict=True) if pair[1]]
    if not found:
        subject = f"run {run_id} that" if run_id else "run that"
        raise Refused(f"the history of schedule {name} has no {subject} has spawned jobs")
    fired, progress = found[-1]
    assert progress is not None
    kind = " or ".join(kinds)
    if not any(count_resumable(progress, each) for each in kinds):
        raise Refused(f"run {fired.job_id} of {name} has no {kind} jobs: {progress}")
    if later := await find_repetition(job_space, name, fired, fired_runs):
        raise Refused(
            f"run {fired.job_id} of {name} was repeated as {later.job_id}, so its {kind} jobs "
            "would repeat that work; nothing was done"
        )
    return fired, progress


async def find_repetition(
    job_space: JobSpace, name: str, fired: Fired, fired_runs: Sequence[Fired]
) -> Fired | None:
    """Return a later one of `fired_runs` that sends to the rest of a run; None if none does.

    A correction counts until it has removed the jobs that it replaced; see `corrected_runs`.
    """
    occurrence = fired.firing.occurrence_unix_ms
    run = family_of(name, fired)
    for later in fired_runs:
        if later.number <= fired.number:
            continue
        if (correction := later.firing._corrects) is None:
            if occurrence and later.firing.occurrence_unix_ms == occurrence:
                return later
        elif correction.family == run:
            mark = only(await job_space.client.get(FamilyKeys(job_space.places).taken_over(run)))
            is_complete = mark is not None and int(mark.value) >= later.number
            if not (is_complete or await has_reached_nobody(job_space, name, later)):
                return later
    return None


async def has_reached_nobody(job_space: JobSpace, name: str, fired: Fired) -> bool:
    """Tell whether a run has failed or was cancelled without spawning a job."""
    (outcome,) = await read_outcomes(job_space, [(name, fired.number, fired.job_id)])
    return outcome.state in FAILED and not await count_family(job_space, family_of(name, fired))


async def resume_spawned_jobs(
    job_space: JobSpace, name: str, fired: Fired, kind: ResumeKind
) -> None:
    """Ask the steward to enqueue some spawned jobs of a run again; see `stops.resume`.

    Raises:
        Refused: a later run sends to their recipients.
    """
    run = family_of(name, fired)
    for _ in range(TRIES_MAX):
        later_runs = await read_fired(job_space.client, job_space.places, name, fired.number)
        if later := await find_repetition(job_space, name, fired, later_runs):
            raise Refused(f"run {later.job_id} of {name} sends to the rest; nothing was done")
        # A correction that started after this check would send to the same recipients.
        next_number = (later_runs[-1] if later_runs else fired).number + 1
        guard = ops.missing(job_space.places.fired_run(name, next_number), prefix=True)
        progress = await count_family(job_space, run)
        if progress is None or await resume(job_space, run, progress, kind, [guard]):
            return
    raise Contended


def family_of(name: str, fired: Fired) -> str:
    """Return the `run_key` of a schedule's run."""
    return run_key(name, fired.number, fired.firing.due_unix_ms)
