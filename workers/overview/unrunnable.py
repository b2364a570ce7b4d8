"""Finds jobs that no living worker can run, and schedules and handlers that will have such jobs."""

from collections.abc import Iterable, Iterator, Sequence
from functools import cache

from attrs import frozen

from coord.client import ops
from coord.old_names.renamed import add_old_names
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import read_each
from coord.workers.events.subscription import Subscription, decode_subscription
from coord.workers.jobs.fleet.functions import BAD_ARGUMENTS, Wanted, wanted_by
from coord.workers.jobs.job import Job
from coord.workers.jobs.queries.queues import QueueView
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
        about: where they are, or where they come from: "queue mail", "handler page".
        name: the name of the job function.
        why: why no worker can run them.
        jobs: number of jobs waiting; 0 for a schedule or handler.
    """

    about: str
    name: str
    why: str
    jobs: int = 0

    @property
    def text(self) -> str:
        """The finding as text."""
        if self.jobs:
            effect = f"{self.jobs} of them wait"
        elif self.why.startswith(BAD_ARGUMENTS):  # they wait only if the application checked them
            effect = "each job of it will fail, or wait for a worker that accepts it"
        else:
            effect = "each job of it will wait"
        return f"{unrun_text(self.name, self.why)}; {effect}"


async def find_unrunnable(
    store: JobStore,
    workers: Sequence[WorkerEntry],
    queues: Iterable[QueueView],
    schedules: Iterable[Listed],
) -> tuple[Unrun, ...]:
    """Return the jobs that wait, or will wait, for a worker that can run them."""
    living = await knowing_workers(store.client, store.places, workers)
    parked = [queue.name for queue in queues if queue.counts[State.PARKED]]
    reads = [ops.get(store.places.queue(each).wanted, prefix=True, limit=1) for each in parked]
    found: list[Unrun] = []
    for queue, reply in zip(parked, await read_each(store.client, reads), strict=True):
        found += await _left(store, queue, living) if reply.kvs else ()
    stored, _ = await read_all(store.client, store.places.subscriptions, prefix=True)
    handlers = {it.handler: it for it in map(decode_subscription, stored.values()) if it}
    return (*found, *_to_come(schedules, handlers.values(), living))


async def _left(store: JobStore, queue: str, living: Sequence[WorkerFunctions]) -> list[Unrun]:
    at = store.places.queue(queue)
    kinds = await unrun_in(store.client, store.places, queue, living)
    if not kinds:
        return []
    counting = [ops.get(at.left(each.kind), prefix=True, count_only=True) for each in kinds]
    counts = await read_each(store.client, counting)
    return [
        Unrun(f"queue {queue}", wanted.name, wanted.why, answer.count)
        for wanted, answer in zip(kinds, counts, strict=True)
        if answer.count
    ]


def _to_come(
    schedules: Iterable[Listed], handlers: Iterable[Subscription], living: Sequence[WorkerFunctions]
) -> Iterator[Unrun]:
    @cache  # most schedules are alike in this
    def fault(queue: str, wanted: Wanted) -> str:
        serving = [it for it in living if it.worker.runs(queue) and not it.worker.ending]
        is_unrun = serving and nobody_runs(serving, queue, wanted)
        return serving[0].fault(queue, wanted) if is_unrun else ""

    for listed in schedules:
        schedule = listed.schedule
        for queue, job in schedule.kinds_of_jobs if _will_start(listed) else ():
            if why := fault(queue, wanted_by(job)):
                yield Unrun(f"schedule {schedule.name}", job.name, why)
    for each in handlers:
        if why := fault(each.queue, wanted_by(Job(each.handler, {each.parameter: None}))):
            yield Unrun(f"handler {each.handler}", each.handler, why)


def _will_start(listed: Listed) -> bool:
    """Tell whether a schedule will start another run by itself."""
    state = listed.state
    has_pending = bool(state.owed or state.buffered_unix_ms or state.is_backfilling)
    return not listed.schedule.paused and (listed.next_unix_ms is not None or has_pending)


add_old_names(__name__)
