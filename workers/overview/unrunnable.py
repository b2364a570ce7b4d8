"""Finds jobs that no live worker can run, and schedules and handlers that will have such jobs."""

from collections.abc import Iterable, Iterator, Sequence
from functools import cache

from attrs import evolve, frozen

from coord.client import ops
from coord.doctor.finding import Subject
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import read_each
from coord.workers.events.subscription import Subscription, decode_subscription
from coord.workers.jobs.fleet.functions import Wanted, wanted_by
from coord.workers.jobs.job import Job
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.schedules.store import Listed
from coord.workers.worker_registry import (
    WorkerEntry,
    WorkerFunctions,
    nobody_runs,
    read_worker_functions,
    unrunnable_in,
    unrunnable_text,
)


@frozen
class UnrunnableGroup:
    """Jobs that no live worker can run.

    Attributes:
        subject: their queue, or the schedule or handler that they come from.
        name: the name of the job function.
        why: why no worker can run them.
        jobs: number of jobs waiting; 0 for a schedule or handler.
        has_bad_arguments: whether a worker has the function, but rejects the arguments.
    """

    subject: Subject
    name: str
    why: str
    jobs: int = 0
    has_bad_arguments: bool = False

    @property
    def about(self) -> str:
        """The subject as text."""
        return str(self.subject)

    @property
    def text(self) -> str:
        """The finding as text."""
        if self.jobs:
            effect = f"jobs waiting: {self.jobs}"
        elif self.has_bad_arguments:  # they wait only if the application checked them
            effect = "its jobs will fail, or wait for a worker that accepts it"
        else:
            effect = "its jobs will wait"
        return f"{unrunnable_text(self.name, self.why)}; {effect}"


async def find_unrunnable(
    store: JobStore,
    workers: Sequence[WorkerEntry],
    queues: Iterable[QueueView],
    schedules: Iterable[Listed],
) -> tuple[UnrunnableGroup, ...]:
    """Return the jobs that wait, or will wait, for a worker that can run them."""
    live_workers = await read_worker_functions(store.client, store.places, workers)
    parked = [queue.name for queue in queues if queue.counts[State.PARKED]]
    reads = [ops.get(store.places.queue(queue).wanted, prefix=True, limit=1) for queue in parked]
    unrunnable_jobs: list[UnrunnableGroup] = []
    for queue, reply in zip(parked, await read_each(store.client, reads), strict=True):
        unrunnable_jobs += (
            await _read_unrunnable_parked(store, queue, live_workers) if reply.kvs else ()
        )
    stored, _ = await read_all(store.client, store.places.subscriptions, prefix=True)
    handlers = {
        subscription.handler: subscription
        for subscription in map(decode_subscription, stored.values())
        if subscription
    }
    return (*unrunnable_jobs, *_predict_unrunnable(schedules, handlers.values(), live_workers))


async def _read_unrunnable_parked(
    store: JobStore, queue: str, live_workers: Sequence[WorkerFunctions]
) -> list[UnrunnableGroup]:
    """Return the parked jobs of a queue that no live worker can run, counted by kind."""
    queue_places = store.places.queue(queue)
    kinds = await unrunnable_in(store.client, store.places, queue, live_workers)
    if not kinds:
        return []
    count_reads = [
        ops.get(queue_places.left(wanted.kind), prefix=True, count_only=True) for wanted in kinds
    ]
    counts = await read_each(store.client, count_reads)
    return [
        UnrunnableGroup(
            Subject("queue", queue), wanted.name, wanted.why, answer.count, wanted.has_bad_arguments
        )
        for wanted, answer in zip(kinds, counts, strict=True)
        if answer.count
    ]


def _predict_unrunnable(
    schedules: Iterable[Listed],
    handlers: Iterable[Subscription],
    live_workers: Sequence[WorkerFunctions],
) -> Iterator[UnrunnableGroup]:
    """Yield the schedules and handlers whose future jobs no worker of their queue can run."""

    @cache  # many schedules share a queue and a function
    def problem(queue: str, wanted: Wanted) -> UnrunnableGroup | None:
        serving = [
            candidate
            for candidate in live_workers
            if candidate.worker.runs(queue) and not candidate.worker.ending
        ]
        is_unrunnable = serving and nobody_runs(serving, queue, wanted)
        why = serving[0].fault(queue, wanted) if is_unrunnable else ""
        if not why:
            return None
        known = serving[0].known
        has_function = known is not None and wanted.name in known.functions
        return UnrunnableGroup(Subject(""), wanted.name, why, has_bad_arguments=has_function)

    for listed in schedules:
        schedule = listed.schedule
        for queue, job in schedule.kinds_of_jobs if _will_start(listed) else ():
            if unrunnable := problem(queue, wanted_by(job)):
                yield evolve(unrunnable, subject=Subject("schedule", schedule.name))
    for subscription in handlers:
        if unrunnable := problem(
            subscription.queue, wanted_by(Job(subscription.handler, {subscription.parameter: None}))
        ):
            yield evolve(unrunnable, subject=Subject("handler", subscription.handler))


def _will_start(listed: Listed) -> bool:
    """Tell whether a schedule will start another run by itself."""
    state = listed.state
    has_pending = bool(state.owed or state.buffered_unix_ms or state.is_backfilling)
    return not listed.schedule.paused and (listed.next_unix_ms is not None or has_pending)
