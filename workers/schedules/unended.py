"""Finds and cancels what schedules have started and has not ended.

The history tells of the runs. A search of the queues also finds the jobs that these have spawned,
and runs that are older than the history.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import ClassVar, TypeAlias

import msgspec

from coord.workers.errors import PipelineEnded, UnknownJob, UnknownPipeline
from coord.workers.jobs.cancellation import WAITING, cancel
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.intervals import read_fired
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lookup import JobStatus
from coord.workers.jobs.names import FLOW_GROUPS
from coord.workers.jobs.queues import queues
from coord.workers.jobs.run_info import is_shared_by_runs, run_of
from coord.workers.jobs.search import SCANNED_MAX, search
from coord.workers.jobs.site import Site
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import stage_of
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.runs import RunRecord, read_runs_of

_UNENDED = frozenset({State.HELD, *WAITING})
ALL_RUNS = 0
Wanted: TypeAlias = Mapping[str, int]
"""For each schedule, the number of one run, or ALL_RUNS."""


class StoppedRuns(msgspec.Struct, frozen=True):
    """What stopping the runs of a schedule has done.

    Attributes:
        cancelled: the number of jobs that were waiting, and will not run.
        ending: the number of jobs and pipelines that were asked to end. They may have had their
            effect already.
    """

    since: ClassVar[int] = 2
    cancelled: int = 0
    ending: int = 0

    @property
    def warning(self) -> str:
        """What people must know of it; "" if everything is stopped."""
        if not self.ending:
            return ""
        some = "1 run was" if self.ending == 1 else f"{self.ending} runs were"
        return f"{some} asked to end, but may have had an effect already"


async def unended_runs(site: Site, name: str, zone: str = "UTC") -> list[RunRecord]:
    """Return the runs in the history of a schedule that wait or run, oldest first."""
    fired = await read_fired(site.client, site.places, name)
    return [each for each in await read_runs_of(site, name, zone, fired) if not each.has_ended]


async def find_started(site: Site, wanted: Wanted) -> dict[str, list[str]]:
    """Return the ids of the unended jobs and pipelines of some schedules, for those with any."""
    found: dict[str, dict[str, None]] = {}

    def note(name: str, number: int, started: str) -> None:
        if wanted.get(name) in (ALL_RUNS, number):
            found.setdefault(name, {})[started] = None

    async def note_runs(name: str) -> None:
        for run in await unended_runs(site, name):
            note(name, run.number, run.id)

    def note_job(status: JobStatus) -> bool:
        job = status.job
        # A durable function cancels its own jobs, and a shared job also stands for other calls.
        if job and not (job.group.startswith(FLOW_GROUPS) or is_shared_by_runs(job)):
            stage = stage_of(job.group)
            if run := run_of(job):
                note(run.schedule, run.number, stage[0] if stage else status.id)
        return False

    await with_each([*wanted], note_runs)
    names, after = await queues(site), ""
    while after := (await search(site, names, _UNENDED, note_job, SCANNED_MAX, after)).after:
        pass
    return {name: [*ids] for name, ids in found.items()}


async def cancel_started(site: Site, started: Sequence[str], reason: str) -> StoppedRuns:
    """Cancel some jobs and pipelines."""
    states = await with_each(started, lambda each: cancel_run(site, each, reason))
    return StoppedRuns(states.count(State.CANCELLED), len(states) - states.count(State.CANCELLED))


async def cancel_run(site: Site, started: str, reason: str) -> State | None:
    """Cancel a job or a pipeline; return the state of a job afterwards, if that is known."""
    with suppress(UnknownJob, UnknownPipeline, PipelineEnded):  # it has just ended
        if isinstance(started, JobId):
            return await cancel(site, started, reason)
        await PipelineStore(site.client, site.places, site.timer).cancel(started, reason)
    return None
