"""Finds jobs that no living worker can run, and schedules that will create such jobs."""

from collections.abc import Iterable, Iterator, Sequence

from attrs import frozen

from coord.client import ops
from coord.old_names.renamed import add_old_names
from coord.workers.jobs.functions import wanted_by
from coord.workers.jobs.lookup import range_replies
from coord.workers.jobs.queues import QueueView
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.schedules.store import Listed
from coord.workers.worker_registry import (
    WorkerEntry,
    WorkerFunctions,
    knowing_workers,
    nobody_runs,
    unrun_in,
    unrun_text,
)


@frozen
class Unrun:
    """Jobs that no living worker can run.

    Attributes:
        about: where they are, or where they come from: "queue mail", "schedule nightly".
        name: the name of the job function.
        why: why no worker can run them.
        jobs: number of jobs waiting; 0 for a schedule.
    """

    about: str
    name: str
    why: str
    jobs: int = 0

    @property
    def text(self) -> str:
        """The finding as text."""
        waits = f"{self.jobs} of them wait" if self.jobs else "each job of it will wait"
        return f"{unrun_text(self.name, self.why)}; {waits}"


async def find_unrunnable(
    store: JobStore,
    workers: Sequence[WorkerEntry],
    queues: Iterable[QueueView],
    schedules: Iterable[Listed],
) -> tuple[Unrun, ...]:
    """Return the jobs that wait, or will wait, for a worker that can run them."""
    living = await knowing_workers(store.client, store.places, workers)
    found = [
        unrun
        for queue in queues
        if queue.counts[State.PARKED]
        for unrun in await _left(store, queue.name, living)
    ]
    return (*found, *_scheduled(schedules, living))


async def _left(store: JobStore, queue: str, living: Sequence[WorkerFunctions]) -> list[Unrun]:
    at = store.places.queue(queue)
    kinds = await unrun_in(store.client, store.places, queue, living)
    if not kinds:
        return []
    counting = [ops.get(at.left(each.kind), prefix=True, count_only=True) for each in kinds]
    counts = range_replies(await store.client.txn(success=counting))
    return [
        Unrun(f"queue {queue}", wanted.name, wanted.why, answer.count)
        for wanted, answer in zip(kinds, counts, strict=True)
        if answer.count
    ]


def _scheduled(schedules: Iterable[Listed], living: Sequence[WorkerFunctions]) -> Iterator[Unrun]:
    for listed in schedules:
        schedule = listed.schedule
        for queue, job in () if schedule.paused else schedule.kinds_of_jobs:
            serving = [each for each in living if each.worker.runs(queue)]
            wanted = wanted_by(job)
            if serving and nobody_runs(serving, queue, wanted):
                yield Unrun(
                    f"schedule {schedule.name}", wanted.name, serving[0].fault(queue, wanted)
                )


add_old_names(__name__)
