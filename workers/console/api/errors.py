"""Routes that group dead and retrying jobs by error, and retry or discard a group."""

from typing import Literal

import msgspec
from starlette.requests import Request

from coord.workers.actions.jobs import Action, ErrorGroupJobs, JobAction
from coord.workers.actions.plan import Plan
from coord.workers.console.api.job_results import Id
from coord.workers.console.api.jobs import ChangedJobs, change_jobs
from coord.workers.console.console import console_of
from coord.workers.console.operation import Operation, operation
from coord.workers.doctor.failed_pushes import FailedPushes, find_failed_pushes
from coord.workers.flows.suspensions import SuspendedGroup, suspended_groups
from coord.workers.jobs.fields.encoded import describe_encoded_values
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.error_kinds import last_failure
from coord.workers.jobs.queries.error_details import count_messages, find_first_failures
from coord.workers.jobs.queries.error_groups import (
    KINDS_MAX,
    ErrorGroup,
    checked_groups,
    counts_between,
    with_messages,
)
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.states import State

BARS = 24
_MINUTE_MS = 60_000


class ChartedErrorGroup(ErrorGroup, frozen=True, kw_only=True):
    """An error group, with its job counts for the intervals in `times`.

    `counts` and `first_unix_ms` consider only the last failure of each job. `first_failure_unix_ms`
    considers their earlier attempts too. It is estimated for a large group, or after many attempts.
    """

    counts: list[int]
    first_failure_unix_ms: int
    is_first_failure_exact: bool


class ErrorList(msgspec.Struct):
    """The largest error groups. `more` is the number of the others."""

    groups: list[ChartedErrorGroup]
    more: int
    times: list[int]
    suspended: list[SuspendedGroup]
    failed_pushes: dict[str, FailedPushes]


class JobCause(msgspec.Struct):
    """An error with its traceback."""

    cause: str


class GroupBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Which jobs of a group to change.

    Attributes:
        until_unix_ms: only those that had failed by then; 0 for all.
        message: only those whose last error has this line, as in `messages`; "" for all.
        after: the `after` value of the previous response, to continue from there.
    """

    until_unix_ms: int = 0
    after: str = ""
    message: str = ""


@operation("GET /errors")
async def list_errors(
    request: Request, queue: tuple[str, ...] = (), name: str | None = None
) -> ErrorList:
    """Return the 200 largest error groups, and the suspended durable functions by cause."""
    jobs = console_of(request).jobs
    queues = queue or await jobs.queues()
    groups = [
        group
        for group in await checked_groups(jobs.job_space, queues)
        if name in (None, group.name)
    ]
    count = len(groups)
    groups = await with_messages(jobs.job_space, groups[:KINDS_MAX])
    end_unix_ms = (jobs.job_space.timer.now_unix_ms() // _MINUTE_MS + 1) * _MINUTE_MS
    first_unix_ms = min(
        (group.first_unix_ms for group in groups if group.first_unix_ms), default=end_unix_ms
    )
    step_ms = max(1, -((first_unix_ms - end_unix_ms) // (BARS * _MINUTE_MS))) * _MINUTE_MS
    times = range(end_unix_ms - BARS * step_ms, end_unix_ms + 1, step_ms)
    first_failures = await find_first_failures(jobs.job_space, groups)
    rows = [
        ChartedErrorGroup(
            **msgspec.structs.asdict(group),
            counts=await counts_between(jobs.job_space, group.id, times),
            first_failure_unix_ms=first.unix_ms,
            is_first_failure_exact=first.is_exact,
        )
        for group, first in zip(groups, first_failures, strict=True)
    ]
    suspended = [
        group
        for group in await suspended_groups(jobs.job_space, queues)
        if name in (None, group.name)
    ]
    return ErrorList(
        groups=rows,
        more=count - len(rows),
        times=list(times),
        suspended=suspended,
        failed_pushes=await find_failed_pushes(jobs.job_space, groups),
    )


@operation("GET /errors/{id}/messages")
async def list_messages(
    request: Request, id: str, until_unix_ms: int = 0, state: Literal["dead", "later"] | None = None
) -> dict[str, int]:
    """Count the error messages of a group's jobs, the most frequent first.

    This reads the first 256 dead jobs and the first 256 retrying ones, or only those in `state`.
    """
    states = [State(state)] if state else [State.DEAD, State.LATER]
    job_space = console_of(request).jobs.job_space
    return await count_messages(job_space, id, states, max(until_unix_ms, 0))


@operation("GET /jobs/{id}/cause")
async def show_cause(request: Request, id: Id) -> JobCause:
    """Return the last error of a job with its traceback; "" if the job is gone."""
    status = await find(console_of(request).jobs.job_space, JobId.parse(id))
    return JobCause(
        cause=describe_encoded_values(last_failure(status.job).cause)
        if status and status.job
        else ""
    )


def _define_group_operation(route_verb: str, verb: Action) -> Operation:
    """Define the route that applies an action to the jobs of an error group."""

    def select(request: Request, group_id: str, body: GroupBody) -> ErrorGroupJobs:
        console = console_of(request)
        action = JobAction(verb, console.user, only_dead=True)
        until_unix_ms = max(body.until_unix_ms, 0)
        return ErrorGroupJobs(console.jobs.job_space, action, group_id, until_unix_ms, body.message)

    async def make_plan(request: Request, id: str, body: GroupBody, revision: int) -> Plan:
        return await select(request, id, body).plan(revision)

    async def change(
        request: Request, id: str, body: GroupBody, plan: Plan | None = None
    ) -> ChangedJobs:
        """Change the next jobs of a group; return how many, and where to continue."""
        group = select(request, id, body)
        statuses, after = await group.find_page(body.after, plan.revision if plan else 0)
        ids = [status.id for status in statuses]
        return await change_jobs(console_of(request).jobs, group.action, ids, after)

    route = f"POST /errors/{{id}}/{route_verb}"
    name = f"{route_verb}_group".replace("-", "_")
    return operation(route, name=name, plan=make_plan, is_paged=True)(change)


retry_group = _define_group_operation("retry", "retry")
discard_group = _define_group_operation("discard", "delete")
wake_group = _define_group_operation("wake", "wake")
end_retries_group = _define_group_operation("end-retries", "end-retries")
