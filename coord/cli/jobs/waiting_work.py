"""Checks stored calls against an application: outbox rows, schedules, stages and plain jobs."""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Container, Iterator
from itertools import product
from typing import Self

import click
from attrs import evolve, frozen

from coord.errors import CoordError
from coord.workers.app.app import App
from coord.workers.app.operations import SaveSchedule, SignalOrStart, StartPipeline
from coord.workers.codecs.codec import Undecodable
from coord.workers.declarations.store import ManifestStore
from coord.workers.errors import BadArguments
from coord.workers.functions.catalog import Catalog
from coord.workers.functions.function import explain_forbidden_queue
from coord.workers.jobs.calls.result_references import named_results
from coord.workers.jobs.fields.type_notes import with_argument_notes
from coord.workers.jobs.job import Job, own_args, type_notes_of
from coord.workers.jobs.queries.listing import every_job
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.outbox.relay import Relay
from coord.workers.outbox.rows import AnyRow, Row
from coord.workers.pipelines.run import StageState
from coord.workers.pipelines.spec import Stage
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.schedule import Schedule
from coord.workers.worker_registry import WorkerEntry, read_worker_functions

# In the order in which jobs move, so that the scan does not miss one that moves meanwhile.
_UNFINISHED = (State.LATER, State.PARKED, State.READY, State.RUNNING)
_WILL_ENQUEUE = (StageState.WAITING, StageState.OPEN, StageState.CLEARING)
IsWanted = Callable[[str, str], bool]
"""Selects work by its queue and its function."""


@frozen
class Work:
    """A call that is yet to run.

    Attributes:
        kind: "job", "schedule", "stage" or "outbox row".
        id: the ID or name by which commands know it.
        function: the name of its job function.
        obstacle: why the application could not run it; "" if it could.
    """

    kind: str
    id: str
    function: str
    obstacle: str


class OtherApps:
    """The other applications that have live workers in the job space.

    A release can rename its application or all its functions. So only a worker that differs in both
    counts, or the check would skip the jobs that such a release leaves behind.

    Attributes:
        with_work: the applications for which `run` has returned True.
    """

    def __init__(self, workers: list[tuple[WorkerEntry, Container[str]]]) -> None:
        self._workers = workers
        self.with_work = set[str]()

    @classmethod
    async def read(cls, store: JobStore, app: App) -> Self:
        """Find the live workers that do not belong to any release of `app`."""
        own_names = ("", app._release[0])
        workers: list[tuple[WorkerEntry, Container[str]]] = [
            (live.worker, live.known.functions)
            for live in await read_worker_functions(store.client, store.places)
            if live.worker._application not in own_names
            and not live.worker.ending
            and live.known
            and live.known.functions.keys().isdisjoint(app.names)
        ]
        return cls(workers)

    def run(self, queue: str, function: str) -> bool:
        """Tell whether one of these applications runs the jobs of a function in a queue."""
        applications = {
            worker._application
            for worker, functions in self._workers
            if function in functions and worker.runs(queue)
        }
        self.with_work |= applications
        return bool(applications)


async def check_future_jobs(store: JobStore, app: App, is_wanted: IsWanted) -> AsyncIterator[Work]:
    """Check what will become jobs. The application's own schedules are replaced by its release."""
    for work in await asyncio.to_thread(list, _check_rows(app, is_wanted)):
        yield work
    async for work in _check_schedules(store, app, is_wanted):
        yield work
    pipelines = PipelineStore(store.job_space)
    after = ""
    while page := await pipelines.list(after=after):
        for after, run in page:
            for stage in (await pipelines.spec(after)).stages:
                if run.stages[stage.name].state in _WILL_ENQUEUE:
                    for work in _check_stage(app, "stage", after, stage, is_wanted):
                        yield work


async def check_plain_jobs(
    store: JobStore, app: App, is_wanted: IsWanted, replayed: Container[str]
) -> AsyncIterator[Work]:
    """Check the unfinished jobs, except those that were replayed."""
    for queue, state in product(await store.queues(), _UNFINISHED):
        async for status in every_job(store.job_space, queue, state):
            if status.job and status.id not in replayed and is_wanted(queue, status.name):
                yield Work("job", status.id, status.name, _find_obstacle(app, queue, status.job))


async def _check_schedules(store: JobStore, app: App, is_wanted: IsWanted) -> AsyncIterator[Work]:
    manifests = ManifestStore(store, Catalog())
    own = await manifests.stored(app._release[0])
    replaced = {entry.name for entry in own if isinstance(entry.value, Schedule)}
    for entry in await manifests.stored():
        if not isinstance(schedule := entry.value, Schedule) or entry.name in replaced:
            continue
        for work in _check_schedule(app, "schedule", entry.name, schedule, is_wanted):
            yield work


def _check_schedule(
    app: App, kind: str, owner: str, schedule: Schedule, is_wanted: IsWanted
) -> Iterator[Work]:
    if schedule.pipeline is not None:
        for stage in schedule.pipeline.stages:
            yield from _check_stage(app, kind, owner, stage, is_wanted)
    elif is_wanted(schedule.queue, schedule.job.name):
        obstacle = _find_obstacle(app, schedule.queue, schedule.job)
        yield Work(kind, owner, schedule.job.name, obstacle)


def _check_rows(app: App, is_wanted: IsWanted) -> Iterator[Work]:
    for outbox in app._outboxes:
        try:
            rows = [
                evolve(work, obstacle=why or work.obstacle)
                for row, why in Relay(outbox)._scan()
                for work in _check_row(app, row, is_wanted)
            ]
        except CoordError:
            raise
        except Exception as error:  # each driver has errors of its own
            detail = f"cannot check the rows of the outbox {outbox._report_name}: {error}"
            raise click.ClickException(detail) from error
        yield from rows


def _check_row(app: App, row: AnyRow, is_wanted: IsWanted) -> Iterator[Work]:
    """Check the calls that a row would lead to. A plain signal has none."""
    kind = "outbox row"
    match row if isinstance(row, Row) else row.operation:
        case Row(new=new) | SignalOrStart(new_job=new) if is_wanted(new.queue, new.job.name):
            yield Work(kind, row.id, new.job.name, _find_obstacle(app, new.queue, new.job))
        case StartPipeline() as start:
            for stage in start.decoded.stages:
                yield from _check_stage(app, kind, row.id, stage, is_wanted)
        case SaveSchedule(schedule=encoded) if encoded and (schedule := decode_schedule(encoded)):
            yield from _check_schedule(app, kind, row.id, schedule, is_wanted)


def _check_stage(
    app: App, kind: str, owner: str, stage: Stage, is_wanted: IsWanted
) -> Iterator[Work]:
    """Yield one result for each function of a stage."""
    obstacles: dict[str, str] = {}
    for call in stage.calls:
        if is_wanted(call.queue, call.name) and not obstacles.get(call.name):
            job = Job(call.name, call.args, headers=call.headers)
            obstacles[call.name] = _find_obstacle(app, call.queue, job, stage.added_args)
    for function, obstacle in obstacles.items():
        yield Work(kind, f"{owner}/{stage.name}", function, obstacle)


def _find_obstacle(app: App, queue: str, job: Job, added_args: Collection[str] = ()) -> str:
    """Return why no worker of an application would run a job; "" if one would."""
    if (function := app._find(job.name)) is None:
        return "the application has no function of this name"
    if problem := explain_forbidden_queue(job.name, function.queues, queue):
        return problem
    unseen = {*added_args, *named_results(job)}
    args = {name: value for name, value in own_args(job.args).items() if name not in unseen}
    try:
        if app.codecs is None:
            args = with_argument_notes(args, type_notes_of(job))
        else:
            args = app.codecs.decode_args(job.name, args)
        app._check_waiting_call(job.name, args, unseen, was_checked=job.checked)
    except (BadArguments, Undecodable) as error:
        return str(error).rpartition(f"{job.name}: ")[2]
    return ""
