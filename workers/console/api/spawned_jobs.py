"""List the jobs that a job has started."""

from typing import Annotated

import msgspec
from starlette.requests import Request

from coord.errors import Misuse
from coord.workers.console.api.job_results import Id
from coord.workers.console.api.jobs import PAGE_JOBS, PAGE_JOBS_MAX, ListedJob, build_rows
from coord.workers.console.console import console_of
from coord.workers.console.operation import After, operation
from coord.workers.jobs.job import JobId
from coord.workers.jobs.queries.descendants import find_branch
from coord.workers.jobs.queries.listing import Page
from coord.workers.jobs.queries.lookup import find_surely
from coord.workers.jobs.queries.spawned import SpawnedKind, list_indexed, search_spawned


class SpawnedJobPage(msgspec.Struct):
    """A page of jobs. It may be short; the list ends when `after` is empty.

    Attributes:
        jobs: the jobs.
        after: the value of `after` for the next page.
        gone: the IDs of those jobs whose outcome is not stored. Ignore their `state`.
        not_enqueued: how many more jobs of a large spawn have no ID yet.
    """

    jobs: list[ListedJob]
    after: str
    gone: list[str]
    not_enqueued: int


@operation("GET /jobs/{id}/spawned")
async def list_spawned_jobs(
    request: Request,
    id: Id,
    kind: SpawnedKind | None = None,
    limit: Annotated[int, msgspec.Meta(ge=1, le=PAGE_JOBS_MAX)] = PAGE_JOBS,
    after: After = "",
) -> SpawnedJobPage:
    """Return a page of the jobs that a job has started.

    For the first job of a family, these are its descendants of one `kind`, by default the waiting
    ones. For any other job, they are all jobs that it has started itself. Jobs that have succeeded
    are listed as long as their results are kept.
    """
    console = console_of(request)
    job_space = console.jobs.job_space
    status = await find_surely(job_space, JobId.parse(id))
    branch = find_branch(status)
    if branch is None:
        return SpawnedJobPage([], "", [], 0)
    if branch.ancestors and kind:
        raise Misuse(f"job {id} was started by another job, so its list has no kinds; omit `kind`")
    if branch.ancestors or kind == "done":
        page = await search_spawned(job_space, status.id, branch, limit, after)
    else:
        page = await list_indexed(job_space, branch.family, kind or "waiting", limit, after)
    rows = await build_rows(console, Page(page.jobs, page.after))
    return SpawnedJobPage(rows, page.after, sorted(map(str, page.gone)), page.not_enqueued)
