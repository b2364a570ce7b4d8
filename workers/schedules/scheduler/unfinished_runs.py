"""Finds and cancels scheduled work that could still run, including through a retry.

The history lists the runs. A search of the queues also finds the jobs that those runs spawned,
and runs that are older than the history.
"""

from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Mapping,
    Sequence,
)
from contextlib import suppress
from functools import partial
from operator import add

import msgspec
from msgspec.structs import astuple

from coord.client import ops
from coord.recipes.parts.paging import read_page
from coord.workers.errors import PipelineEnded, UnknownJob, UnknownPipeline
from coord.workers.jobs.calls.order import job_in_line
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.families.membership import is_run_key, parse_run_key, run_key
from coord.workers.jobs.fields.names import FLOW_GROUPS
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.cancellation import WAITING, cancel, cancel_dead
from coord.workers.jobs.operations.purge import end_each, find_readable, read_order_limits
from coord.workers.jobs.queries.queues import queues
from coord.workers.jobs.queries.search import SCANNED_MAX, find_all, search
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import is_shared_by_runs, run_of
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import stage_of
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.scheduler.runs import RunRecord, read_runs_of
from coord.workers.schedules.scheduler.spawned_jobs import (
    SpawnedBy,
    find_runs_with_waiting_jobs,
    stop_spawned_jobs,
    with_progress,
)
from coord.workers.timetable.intervals import read_fired

LINE_JOBS = 64  # read at once from the line of an order key
_UNFINISHED = frozenset({State.RUNNING, *WAITING})
ALL_RUNS = 0
Wanted = Mapping[str, int]
"""For each schedule, the number of one run, ALL_RUNS, or `runs_up_to` a number."""


def runs_up_to(number: int) -> int:
    """Return the value of `Wanted` that selects a run and all earlier ones.

    The result is negative, which distinguishes it from the number of one run and from ALL_RUNS.
    """
    return -1 - number


class _SpawnedId(JobId):
    """The ID of a job that the `progress` of its run counts."""

    __slots__ = ()


class StoppedRuns(msgspec.Struct, frozen=True):
    """The result of stopping the runs of a schedule.

    Attributes:
        cancelled: the number of jobs that were waiting or dead, and will not run.
        ending: the number of jobs and pipelines that were asked to end. They may have had their
            effect already.
        done: of the runs that had spawned jobs waiting, how many of those jobs have succeeded.
        stopped: how many of their jobs have not run, and wait for `continue_run`.
    """

    cancelled: int = 0
    ending: int = 0
    done: int = 0
    stopped: int = 0

    def __add__(self, other: StoppedRuns) -> StoppedRuns:
        return StoppedRuns(*map(add, astuple(self), astuple(other), strict=False))

    @property
    def warning(self) -> str:
        """A warning about work that was already running or done; "" if there was none."""
        subject = "1 run was" if self.ending == 1 else f"{self.ending} runs were"
        if self.stopped or self.done:
            subject = "1 job was" if self.ending == 1 else f"{self.ending} jobs were"
        ending = f"{subject} asked to end, but may have had an effect already"
        counts = (
            f"{self.done:,} spawned jobs were done before the stop, and {self.stopped:,} were not "
            "started; to start them, continue the run"
        )
        return "; ".join([counts] * bool(self.stopped) + [ending] * bool(self.ending))


async def read_unfinished_runs(
    job_space: JobSpace, name: str, zone: str = "UTC"
) -> list[RunRecord]:
    """Return the runs in the history of a schedule that wait or run, oldest first."""
    fired = await read_fired(job_space.client, job_space.places, name)
    return [run for run in await read_runs_of(job_space, name, zone, fired) if not run.has_ended]


async def read_active_runs(job_space: JobSpace, name: str, zone: str = "UTC") -> list[RunRecord]:
    """Return the unfinished runs, and those that are sending, with their `progress`."""
    fired = await read_fired(job_space.client, job_space.places, name)
    runs = await read_runs_of(job_space, name, zone, fired)
    active_runs = [run for run in runs if not run.has_ended or run.state == "sending"]
    return await with_progress(job_space, name, active_runs)


async def find_started(job_space: JobSpace, wanted: Wanted) -> AsyncIterator[dict[str, list[str]]]:
    """Yield the IDs of the wanted pipelines and jobs by schedule, in three batches.

    The first batch has the unfinished runs in the histories, and the jobs that wait behind them for
    an order key. The last comes from a slow search of all queues, and includes dead jobs. Stop each
    batch before taking the next, so that the jobs that a run spawns in the meantime are found.

    `SpawnedBy` stops a run's spawned jobs before the search reaches them. The first batch has it
    for runs with waiting jobs, and the second for runs that were not cancelled in time.
    """
    spawning_runs = await _find_spawning_runs(job_space, wanted, {})
    unfinished = await with_each([*wanted], partial(read_unfinished_runs, job_space))
    first_batch = spawning_runs + [
        (name, run.number, run.id)
        for name, runs in zip(wanted, unfinished, strict=True)
        for run in runs
    ]
    limits = await read_order_limits(
        job_space, [run_id for _, _, run_id in first_batch if isinstance(run_id, JobId)]
    )
    for line in await with_each(
        sorted({*limits.values()}), partial(_read_order_key_jobs, job_space, wanted)
    ):
        first_batch += line
    yield _group_wanted_ids(wanted, first_batch)
    names = [name for name, runs in zip(wanted, unfinished, strict=True) if runs]
    if names:
        unfinished = await with_each(names, partial(read_unfinished_runs, job_space))
        late_runs = await _find_spawning_runs(
            job_space, names, dict(zip(names, unfinished, strict=True))
        )
        yield _group_wanted_ids(wanted, (run for run in late_runs if run not in spawning_runs))
    jobs = await find_all(
        job_space,
        await queues(job_space),
        {*_UNFINISHED, State.DEAD},
        partial(_is_of_wanted_schedule, wanted),
    )
    seen_ids = {run_id for _, _, run_id in first_batch}
    yield _group_wanted_ids(
        wanted,
        (
            reference
            for job in jobs
            if (reference := _run_reference(job)) and reference[2] not in seen_ids
        ),
    )


async def _find_spawning_runs(
    job_space: JobSpace, names: Collection[str], unfinished: Mapping[str, Sequence[RunRecord]]
) -> list[tuple[str, int, str]]:
    """Return the runs whose spawned jobs wait, and the `unfinished` ones, which may spawn."""
    found = await with_each([*names], partial(find_runs_with_waiting_jobs, job_space))
    keys = [*schedule_keys for schedule_keys in found]
    keys += [
        SpawnedBy(run_key(name, run.number, run.due_unix_ms))
        for name, runs in unfinished.items()
        for run in runs
        if isinstance(run.id, JobId)
    ]
    return [(*parse_run_key(key), key) for key in keys]


async def _read_order_key_jobs(
    job_space: JobSpace, wanted: Wanted, limit: str
) -> list[tuple[str, int, str]]:
    """Return the schedules' jobs at the front of an order key, up to a page that has none."""
    line = ops.get(job_space.places.line(limit), prefix=True)
    references = list[tuple[str, int, str]]()
    start = line.key
    with if_permitted():  # the search finds them too
        while kvs := (await read_page(job_space.client, start, line.range_end, LINE_JOBS))[0].kvs:
            jobs = find_readable(job_space, map(job_in_line, kvs))
            page_references = [
                reference
                async for job in jobs
                if (reference := _run_reference(job)) and reference[0] in wanted
            ]
            if not page_references:
                break
            references += page_references
            start = kvs[-1].key + b"\0"
    return references


async def sample_started(job_space: JobSpace, wanted: Wanted) -> dict[str, list[str]]:
    """Return the wanted unfinished IDs by schedule, searching only SCANNED_MAX jobs."""
    page = await search(
        job_space,
        await queues(job_space),
        _UNFINISHED,
        partial(_is_of_wanted_schedule, wanted),
        SCANNED_MAX,
    )
    return _group_wanted_ids(wanted, filter(None, map(_run_reference, page.jobs)))


def _run_reference(status: JobStatus) -> tuple[str, int, str] | None:
    """Return the schedule and number of a job's run, and the ID by which to cancel it.

    Return None if the job belongs to no run, or must not be cancelled with its run.
    """
    job = status.job
    # A durable function cancels its own jobs, and a shared job also stands for other calls.
    if job is None or job.group.startswith(FLOW_GROUPS) or is_shared_by_runs(job):
        return None
    if status.state is State.DEAD and (job.is_staged or job.is_durable):
        return None  # a repair needs the work that it has finished, or its undos
    run = run_of(job)
    stage = stage_of(job.group)
    job_id = (
        _SpawnedId(status.id.queue, status.id.item) if is_run_key(job._spawned_in) else status.id
    )
    return (run.schedule, run.number, stage[0] if stage else job_id) if run else None


def _is_of_wanted_schedule(wanted: Wanted, status: JobStatus) -> bool:
    return (reference := _run_reference(status)) is not None and reference[0] in wanted


def _group_wanted_ids(
    wanted: Wanted, references: Iterable[tuple[str, int, str]]
) -> dict[str, list[str]]:
    """Group the IDs of the runs that `wanted` selects by schedule, without duplicates."""
    ids_by_name: dict[str, list[str]] = {}
    for name, number, run_id in dict.fromkeys(references):
        if wanted[name] in (ALL_RUNS, number) or wanted[name] <= runs_up_to(number):
            ids_by_name.setdefault(name, []).append(run_id)
    return ids_by_name


async def cancel_started(job_space: JobSpace, started: Sequence[str], reason: str) -> StoppedRuns:
    """Cancel the jobs and pipelines with these IDs, and return their counts."""
    counts = await end_started(
        job_space, started, lambda run_id: stop_one(job_space, run_id, reason)
    )
    return sum(counts, StoppedRuns())


async def end_started[R](
    job_space: JobSpace, started: Sequence[str], end: Callable[[str], Awaitable[R]]
) -> list[R]:
    """Call `end` for each pipeline and job; the first job of an order key comes last."""
    pipeline_results = await with_each(
        [run_id for run_id in started if not isinstance(run_id, JobId)], end
    )
    return pipeline_results + await end_each(
        job_space, [run_id for run_id in started if isinstance(run_id, JobId)], end
    )


async def stop_one(job_space: JobSpace, run_id: str, reason: str) -> StoppedRuns:
    """Cancel a pipeline or a job, also a dead one; or stop the jobs that a run has spawned."""
    if isinstance(run_id, SpawnedBy):
        await stop_spawned_jobs(job_space, run_id, reason)
        return StoppedRuns()
    if (state := await cancel_run(job_space, run_id, reason)) is State.DEAD:
        state = await cancel_dead(job_space, JobId.parse(run_id), reason)
    if state is State.CANCELLED:
        return StoppedRuns(cancelled=1)
    # A worker may have finished a spawned job meanwhile, or put it aside without starting it.
    # `stop_runs` therefore takes all counts of these jobs from one reading of the run's progress.
    return StoppedRuns(ending=0 if isinstance(run_id, _SpawnedId) else 1)


async def cancel_run(job_space: JobSpace, run_id: str, reason: str) -> State | None:
    """Cancel a job or a pipeline; return the state of a job afterwards, if that is known."""
    with suppress(UnknownJob, UnknownPipeline, PipelineEnded):  # it has just ended
        if isinstance(run_id, JobId):
            return await cancel(job_space, run_id, reason, stops_run=True)
        await PipelineStore(job_space).cancel(run_id, reason)
    return None
