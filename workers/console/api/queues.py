"""List, pause and resume queues; list, set and remove limits."""

from typing import Annotated

import msgspec
from starlette.requests import Request

from coord.workers.actions.limits import plan_rule
from coord.workers.actions.plan import Plan
from coord.workers.actions.queues import plan_pause, plan_resume
from coord.workers.console.console import console_of
from coord.workers.console.operation import JsonObject, operation
from coord.workers.jobs.queries.error_groups import count_retrying
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.json_form import as_json
from coord.workers.limits.rule import Limit, check_rule_name
from coord.workers.limits.store import LimitView
from coord.workers.overview.demand import read_demand
from coord.workers.overview.reader import read_queues
from coord.workers.overview.values import worst_queues
from coord.workers.worker_registry import WorkerEntry, read_live_workers


class QueueRow(msgspec.Struct):
    """A queue. `shut` says why it is closed, and `served_by` names its workers."""

    name: str
    counts: dict[str, int]
    suspended: int
    shut: dict[str, str]
    limit: str
    served_by: list[str]


class QueueList(msgspec.Struct):
    """Some queues, and the number of all that match.

    `retrying` has the number of jobs that wait for their next attempt, for each of these queues. It
    is null if the user's role cannot count them.
    """

    queues: list[QueueRow]
    count: int
    retrying: dict[str, int] | None


class ChangedQueue(msgspec.Struct):
    """A queue, and the reasons why it is closed now."""

    queue: str
    shut: dict[str, str]


class LimitRow(msgspec.Struct):
    """A limit. `units` is the cost of its admitted jobs, if its rule has a cost."""

    name: str
    rule: JsonObject | None
    text: str
    pattern: str
    admitted: int
    waiting: int
    full: bool
    units: int | msgspec.UnsetType = msgspec.UNSET


class RemovedLimit(msgspec.Struct):
    """`removed` tells whether the limit had a rule of its own."""

    name: str
    removed: bool


class Demand(msgspec.Struct):
    """`jobs` is the sum of `ready` and `running`."""

    jobs: int
    ready: int
    running: int


class ReasonBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Why a queue is paused; shown with the queue."""

    reason: str = ""


class LimitBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The rule of a limit; see `coord limit set`."""

    concurrency: int = 0
    rate: int = 0
    period_ms: int = 1_000
    burst: int = 0
    cost: str = ""
    fair: bool = False

    def to_rule(self) -> Limit:
        """Return the rule."""
        return Limit(**msgspec.structs.asdict(self))


@operation("GET /queues")
async def list_queues(request: Request, search: str = "") -> QueueList:
    """Return the 200 queues that most need attention, with their workers, and the total count.

    With `search`, only queues whose names contain that text are included.
    """
    jobs = console_of(request).jobs
    search_text = search.strip().casefold()
    views = [view for view in (await read_queues(jobs))[0] if search_text in view.name.casefold()]
    workers = await read_live_workers(jobs.client, jobs.places)
    rows = [_describe_queue(view, workers) for view in worst_queues(views)]
    counts = await count_retrying(jobs.job_space)
    retrying = None if counts is None else {row.name: counts[row.name] for row in rows}
    return QueueList(rows, len(views), retrying)


@operation("GET /queues/{name}")
async def show_queue(request: Request, name: str) -> QueueRow:
    """Return one queue with its workers."""
    jobs = console_of(request).jobs
    view = await jobs.view(name)
    return _describe_queue(view, await read_live_workers(jobs.client, jobs.places))


async def _plan_pause(request: Request, name: str) -> Plan:
    return await plan_pause(console_of(request).jobs, name)


@operation("POST /queues/{name}/pause", name="pause_queue", plan=_plan_pause)
async def pause(request: Request, name: str, body: ReasonBody) -> ChangedQueue:
    """Pause a queue; its running jobs continue."""
    console = console_of(request)
    await console.jobs.pause(name, body.reason or f"by {console.user}")
    return ChangedQueue(name, (await console.jobs.view(name)).shut)


async def _plan_resume(request: Request, name: str) -> Plan:
    return await plan_resume(console_of(request).jobs, name)


@operation("POST /queues/{name}/resume", name="resume_queue", plan=_plan_resume)
async def resume(request: Request, name: str, body: ReasonBody) -> ChangedQueue:
    """Resume a queue. If it is still closed, `shut` in the response lists the reasons."""
    console = console_of(request)
    await console.jobs.resume(name)
    return ChangedQueue(name, (await console.jobs.view(name)).shut)


@operation("GET /limits")
async def list_limits(
    request: Request,
    name: str = "",
    search: str = "",
    after: str = "",
    limit: Annotated[int, msgspec.Meta(ge=0)] = 0,
) -> list[LimitRow]:
    """Return the limits that have a rule or jobs; by default, all of them.

    `name` selects one limit, and `search` those whose names contain that text. To read pages, pass
    their size as `limit`, and the last name of the previous page as `after`.
    """
    limits = console_of(request).limits
    if name:
        view = await limits.show(name)
        return [_describe_limit(view)] if view.rule or view.admitted or view.waiting_count else []
    return list(map(_describe_limit, await limits._list_page(search, after, limit or None)))


async def _plan_set_limit(request: Request, name: str, body: LimitBody) -> Plan:
    return await plan_rule(console_of(request).jobs.job_space, name, body.to_rule())


@operation("POST /limits/{name}/set", plan=_plan_set_limit)
async def set_limit(request: Request, name: str, body: LimitBody) -> LimitRow:
    """Set the rule of a limit; it takes effect immediately."""
    limits = console_of(request).limits
    name = check_rule_name(name)
    await limits.set(name, body.to_rule())
    return _describe_limit(await limits.show(name))


async def _plan_remove_limit(request: Request, name: str) -> Plan:
    return await plan_rule(console_of(request).jobs.job_space, name, None)


@operation("POST /limits/{name}/remove", plan=_plan_remove_limit)
async def remove_limit(request: Request, name: str) -> RemovedLimit:
    """Remove the rule of a limit."""
    check_rule_name(name)
    return RemovedLimit(name, await console_of(request).limits.remove(name))


@operation("GET /demand", name="show_demand")
async def demand(request: Request, queue: tuple[str, ...] = ()) -> Demand:
    """Return how many jobs in the given queues need a worker now, for autoscalers."""
    return Demand(**await read_demand(console_of(request).jobs, queue))


def _describe_queue(view: QueueView, workers: list[WorkerEntry]) -> QueueRow:
    return QueueRow(
        name=view.name,
        counts={state.value: count for state, count in view.counts.items()},
        suspended=view.suspended,
        shut=view.shut,
        limit=view.limit,
        served_by=[each.name for each in workers if each.runs(view.name) and not each.ending],
    )


def _describe_limit(view: LimitView) -> LimitRow:
    return LimitRow(
        name=view.name,
        rule=as_json(view.rule),
        text=str(view.rule or "no rule"),
        pattern=view.pattern,
        admitted=view.admitted,
        waiting=view.waiting_count,
        full=view.room == 0,
        units=msgspec.UNSET if view.units is None else view.units,
    )
