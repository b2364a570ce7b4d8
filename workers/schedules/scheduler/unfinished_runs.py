"""Finds and cancels scheduled work that could still run, including through a retry.

The history lists the runs. A search of the queues also finds the jobs that those runs spawned,
and runs that are older than the history.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeAlias, TypeVar

import msgspec

from coord.client import ops
from coord.recipes.parts.paging import read_page
from coord.workers.errors import PipelineEnded, UnknownJob, UnknownPipeline
from coord.workers.jobs.calls.order import job_in_line
from coord.workers.jobs.concurrently import with_each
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
from coord.workers.timetable.intervals import read_fired

R = TypeVar("R")
LINE_JOBS = 64  # read at once from the line of an order key
_UNFINISHED = frozenset({State.RUNNING, *WAITING})
ALL_RUNS = 0
Wanted: TypeAlias = Mapping[str, int]
"""For each schedule, the number of one run, ALL_RUNS, or `runs_up_to` a number."""


def runs_up_to(number: int) -> int:
    """Return the value of `Wanted` that selects a run and all earlier ones.

    The result is negative, which distinguishes it from the number of one run and from ALL_RUNS.
    """
    return -1 - number


class StoppedRuns(msgspec.Struct, frozen=True):
    """The result of stopping the runs of a schedule.

    Attributes:
        cancelled: the number of jobs that were waiting or dead, and will not run.
        ending: the number of jobs and pipelines that were asked to end. They may have had their
            effect already.
    """

    cancelled: int = 0
    ending: int = 0

    def __add__(self, other: "StoppedRuns") -> "StoppedRuns":
        return StoppedRuns(self.cancelled + other.cancelled, self.ending + other.ending)

    @property
    def warning(self) -> str:
        """A warning about runs that were already running; "" if there were none."""
        if not self.ending:
            return ""
        subject = "1 run was" if self.ending == 1 else f"{self.ending} runs were"
        return f"{subject} asked to end, but may have had an effect already"


async def read_unfinished_runs(
    job_space: JobSpace, name: str, zone: str = "UTC"
) -> list[RunRecord]:
    """Return the runs in the history of a schedule that wait or run, oldest first."""
    fired = await read_fired(job_space.client, job_space.places, name)
    return [run for run in await read_runs_of(job_space, name, zone, fired) if not run.has_ended]


async def find_started(job_space: JobSpace, wanted: Wanted) -> AsyncIterator[dict[str, list[str]]]:
    """Yield the IDs of the wanted pipelines and jobs by schedule, in two batches.

    The first batch has the unfinished runs in the histories, and the jobs that wait behind them for
    an order key. The second comes from a slow search of all queues, and includes dead jobs. Cancel
    the first batch before taking the second, so that the search finds the jobs that a run has
    spawned in the meantime.
    """
    runs = zip(
        wanted, await with_each([*wanted], partial(read_unfinished_runs, job_space)), strict=True
    )
    first_batch = [
        (name, run.number, run.id) for name, schedule_runs in runs for run in schedule_runs
    ]
    limits = await read_order_limits(
        job_space, [run_id for _, _, run_id in first_batch if isinstance(run_id, JobId)]
    )
    for line in await with_each(
        sorted({*limits.values()}), partial(_read_order_key_jobs, job_space, wanted)
    ):
        first_batch += line
    yield _group_wanted_ids(wanted, first_batch)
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
    return (run.schedule, run.number, stage[0] if stage else status.id) if run else None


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


async def end_started(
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
    """Cancel a pipeline or a job, also a dead one."""
    if (state := await cancel_run(job_space, run_id, reason)) is State.DEAD:
        state = await cancel_dead(job_space, JobId.parse(run_id), reason)
    return StoppedRuns(cancelled=1) if state is State.CANCELLED else StoppedRuns(ending=1)


async def cancel_run(job_space: JobSpace, run_id: str, reason: str) -> State | None:
    """Cancel a job or a pipeline; return the state of a job afterwards, if that is known."""
    with suppress(UnknownJob, UnknownPipeline, PipelineEnded):  # it has just ended
        if isinstance(run_id, JobId):
            return await cancel(job_space, run_id, reason)
        await PipelineStore(job_space.client, job_space.places, job_space.timer).cancel(
            run_id, reason
        )
    return None
