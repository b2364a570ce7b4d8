"""Stops and resumes the jobs that a run has spawned; see `jobs.families.index`."""

from collections.abc import Sequence
from contextlib import aclosing

from attrs import evolve

from coord.client import ops
from coord.errors import Refused
from coord.recipes.parts.paging import Pages
from coord.workers.functions.catalog import read_catalog
from coord.workers.jobs.calls.options import ARGS
from coord.workers.jobs.families.counts import RunProgress, count_family, read_progress
from coord.workers.jobs.families.index import FamilyKeys, ResumeKind
from coord.workers.jobs.families.membership import run_key
from coord.workers.jobs.families.stops import count_resumable, resume
from coord.workers.jobs.job import Job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.unsent_jobs import iter_unsent_jobs
from coord.workers.jobs.run_info import Correction, has_per_run_key, key_header_of
from coord.workers.schedules.scheduler.intervals import FAILED
from coord.workers.schedules.scheduler.runs import RunRecord, read_outcomes
from coord.workers.timetable.intervals import PAGE_RUNS, Fired, read_fired

SAMPLED_JOBS = 1_000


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
    job_space: JobSpace, name: str, run_id: str, kind: ResumeKind
) -> tuple[Fired, RunProgress]:
    """Return the run with this ID, or for "" the last one that has spawned jobs, and its counts.

    Raises:
        Refused: there is no such run, it has no such jobs, or they might be sent twice.
    """
    fired_runs = await read_fired(job_space.client, job_space.places, name)
    candidates = [fired for fired in fired_runs if run_id in ("", fired.job_id)]
    progresses = await read_progress(job_space, [_key_of(name, fired) for fired in candidates])
    found = [pair for pair in zip(candidates, progresses, strict=True) if pair[1]]
    if not found:
        subject = f"run {run_id} that" if run_id else "run that"
        raise Refused(f"the history of schedule {name} has no {subject} has spawned jobs")
    fired, progress = found[-1]
    assert progress is not None
    if not count_resumable(progress, kind):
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
    """Return a later one of `fired_runs` that has repeated or corrected a run; None if none has."""
    occurrence = fired.firing.occurrence_unix_ms
    for later in fired_runs:
        if later.number <= fired.number:
            continue
        if (correction := later.firing._corrects) is None:
            if occurrence and later.firing.occurrence_unix_ms == occurrence:
                return later
        elif correction.family == _key_of(name, fired):
            (outcome,) = await read_outcomes(job_space, [(name, later.number, later.job_id)])
            if outcome.state not in FAILED or await count_family(job_space, _key_of(name, later)):
                return later
    return None


async def find_correction(job_space: JobSpace, name: str, fired: Fired) -> Correction:
    """Return how a new run can reach only the recipients that a stopped run has missed.

    Raises:
        Refused: its jobs do not identify their recipients, or some still wait.
    """
    run = _key_of(name, fired)
    counts = await count_family(job_space, run)
    catalog = await read_catalog(job_space.client, job_space.places)
    samples: dict[str, Job] = {}
    async with aclosing(iter_unsent_jobs(job_space, run)) as jobs:
        # The rest is only sampled. A job without a key is never replaced, and never sent twice.
        for _ in range(SAMPLED_JOBS):
            if (job := await anext(jobs, None)) is None:
                break
            samples[job.name] = job
    if counts is None or counts.waiting or not samples:
        raise Refused(f"run {fired.job_id} of {name} is not stopped as a whole; stop it first")
    for job in samples.values():
        unique = options.unique if (options := catalog.options(job.name)) else None
        if job._lineage.ancestors:
            raise Refused(f"its {job.name} jobs were not spawned by the scheduled job itself")
        if not has_per_run_key(job) or job.unique_until_unix_ms or (unique and unique.key == ARGS):
            raise Refused(
                f"its {job.name} jobs do not say who their recipient is, so nobody can tell who "
                'has the message. They need a key such as Unique(key="{device}", per_run=True), '
                "without a window"
            )
    return Correction(run, key_header_of(next(iter(samples.values()))))


async def resume_spawned_jobs(
    job_space: JobSpace, name: str, fired: Fired, kind: ResumeKind
) -> None:
    """Ask the steward to enqueue some spawned jobs of a run again; see `stops.resume`."""
    run = _key_of(name, fired)
    if progress := await count_family(job_space, run):
        await resume(job_space, run, progress, kind)


def _key_of(name: str, fired: Fired) -> str:
    return run_key(name, fired.number, fired.firing.due_unix_ms)
