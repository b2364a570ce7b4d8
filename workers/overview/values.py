"""The types of a cluster's overview, and the selection of its entries for display."""

import math
from collections.abc import Iterable, Mapping
from heapq import nlargest, nsmallest
from operator import attrgetter

from attrs import evolve, frozen

from coord.doctor.members import Member
from coord.protocol.requests import MemberState
from coord.recipes.progress import Progress
from coord.workers.jobs.queries.error_groups import ErrorGroup
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.jobs.states import State
from coord.workers.overview.unrunnable import UnrunnableGroup
from coord.workers.pipelines.run import Run
from coord.workers.schedules.store import Listed
from coord.workers.worker_registry import WorkerEntry

QUEUES_MAX = 200  # this and the next three limit how many entries are displayed
PROGRESS_MAX = 500
PIPELINES_MAX = 50
SCHEDULES_MAX = 500


@frozen
class Overview:
    """The overview; queues and workers are sorted by name.

    Attributes:
        unix_ms: the time, by this machine's clock.
        revision: the approximate revision of the store, as the parts are read one after another.
        members: the members, by endpoint; empty if the client cannot ask them.
        steward: the name of the steward; "" for none.
        queues: all queues.
        queues_count: the number of all queues.
        workers: the live workers.
        progress: progress reports of running jobs, by id.
        pipelines: the oldest PIPELINES_MAX live pipelines.
        pipelines_count: number of keys of live pipelines, which is about their number.
        schedules: all schedules.
        schedules_count: the number of all schedules.
        listed: the members as known to the leader; empty if it does not answer.
        unrun: jobs that no live worker can run.
        errors: dead and retrying jobs by their kind of error; see `error_groups`.
    """

    unix_ms: int
    revision: int
    members: tuple[Member, ...]
    steward: str
    queues: tuple[QueueView, ...]
    queues_count: int
    workers: tuple[WorkerEntry, ...]
    progress: Mapping[str, Progress]
    pipelines: tuple[tuple[str, Run], ...]
    pipelines_count: int
    schedules: tuple[Listed, ...]
    schedules_count: int
    listed: tuple[MemberState, ...] = ()
    unrun: tuple[UnrunnableGroup, ...] = ()
    errors: tuple[ErrorGroup, ...] = ()

    def shows_the_same(self, other: Overview) -> bool:
        """Tell whether two overviews differ only in time, revision and members."""
        return self._without_volatile_fields() == other._without_volatile_fields()

    def _without_volatile_fields(self) -> Overview:
        queues = tuple(evolve(queue, revision=0) for queue in self.queues)
        return evolve(self, unix_ms=0, revision=0, members=(), listed=(), queues=queues)


@frozen
class Rates:
    """The number of jobs that ended per second between two overviews.

    Attributes:
        queues: new stored outcomes, by queue.
        workers: jobs done and attempts failed, by worker.
    """

    queues: Mapping[str, float]
    workers: Mapping[str, float]


def rates(before: Overview | None, now: Overview) -> Rates:
    """Return the rates between two overviews; none without an earlier one."""
    if before is None or now.unix_ms <= before.unix_ms:
        return Rates({}, {})
    seconds = (now.unix_ms - before.unix_ms) / 1000
    ended_before = {queue.name: sum_ended(queue) for queue in before.queues}
    attempts_before = {worker.name: _count_attempts(worker) for worker in before.workers}
    return Rates(
        {
            queue.name: max(0, sum_ended(queue) - ended_before[queue.name]) / seconds
            for queue in now.queues
            if queue.name in ended_before
        },
        {
            worker.name: max(0, _count_attempts(worker) - attempts_before[worker.name]) / seconds
            for worker in now.workers
            if worker.name in attempts_before
        },
    )


def worst_queues(queues: Iterable[QueueView]) -> list[QueueView]:
    """Return the QUEUES_MAX queues that most need attention, by name."""

    def weight(queue: QueueView) -> tuple[bool, bool, int]:
        open_jobs = sum(count for state, count in queue.counts.items() if state is not State.DONE)
        return queue.counts[State.DEAD] + queue.suspended > 0, bool(queue.shut), open_jobs

    return sorted(nlargest(QUEUES_MAX, queues, key=weight), key=attrgetter("name"))


def soonest_schedules(schedules: Iterable[Listed]) -> list[Listed]:
    """Return the SCHEDULES_MAX schedules that are most overdue or due next, by name."""
    soonest = nsmallest(
        SCHEDULES_MAX, schedules, key=lambda listed: listed.next_unix_ms or math.inf
    )
    return sorted(soonest, key=lambda listed: listed.schedule.name)


def sum_ended(queue: QueueView) -> int:
    """Return the number of done and dead jobs that a queue still stores."""
    return sum(count for state, count in queue.counts.items() if state.value in ("done", "dead"))


def _count_attempts(worker: WorkerEntry) -> int:
    return worker.done + worker.failed
