"""Show builds with their versions and servers; rebuild, roll back and delete them."""

from typing import Annotated
from urllib.parse import unquote

import msgspec
from starlette.requests import Request

from coord.workers.actions.plan import Change, Plan
from coord.workers.builds import actions as build_actions
from coord.workers.builds.names import NAME_CHARS_MAX
from coord.workers.builds.reports import BuildReport, read_builds
from coord.workers.console.console import console_of
from coord.workers.console.operation import Body, operation
from coord.workers.console.responses import read_request_catalog
from coord.workers.jobs.fields.secret_patterns import hide_secrets
from coord.workers.jobs.queries.status import why_in_short
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore

WITH_ARGUMENTS_MAX = 20  # in one list, because each needs a read of all its versions
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX)]
Version = Annotated[int, msgspec.Meta(ge=1, le=2**63 - 1)]


class BuildVersion(msgspec.Struct):
    """A retained version. `rollback_to` is the version that it publishes again; 0 for none."""

    version: int
    state: str
    rollback_to: int
    can_roll_back: bool
    published_unix_ms: int
    size_bytes: int


class BuildServer(msgspec.Struct):
    """A server with the version that it uses, and why that is not the newest."""

    name: str
    version: int
    problem: str


class BuildRow(msgspec.Struct):
    """A build with its newest `version`, and the ID of its last `job`.

    `title` is its name with decoded arguments. `error` says why its last attempt has failed.
    """

    name: str
    title: str
    error: str
    state: str
    version: int
    job: str
    versions: list[BuildVersion]
    servers: list[BuildServer]


class BuildList(msgspec.Struct):
    """A list of builds.

    Attributes:
        builds: the builds that match the search.
        is_partial: whether the user's role hides some builds.
        omitted: how many more builds with arguments match the search.
    """

    builds: list[BuildRow]
    is_partial: bool
    omitted: int


class RequestedRebuild(msgspec.Struct):
    """The ID of the job that computes the new version; empty if no job computes the build."""

    job: str


class RolledBack(msgspec.Struct):
    """The new version, which has the data of the earlier one."""

    version: int


class DeletedBuild(msgspec.Struct):
    """The name of the build that was deleted."""

    name: str


class Rebuild(Body, frozen=True):
    """The build to compute again, by its name in the list of builds."""

    name: Name


class BuildDeletion(Body, frozen=True):
    """The build to delete, by its name in the list of builds."""

    name: Name


class BuildRollback(Body, frozen=True):
    """A rollback.

    Attributes:
        name: the name of the build in the list of builds.
        to: the version to return to.
        verify: whether to read a version above 1 MiB first. The request then fails unless the
            console finds the intact data in the builder's folder.
    """

    name: Name
    to: Version
    verify: bool = True


@operation("GET /builds")
async def list_builds(request: Request, search: str = "") -> BuildList:
    """Return builds with their retained versions, and the version that each server uses.

    `search` is a part of the name. Of the builds with arguments, at most 20 are returned: an exact
    match first, and then those with a problem. Deleted builds come last.
    """
    jobs = console_of(request).jobs
    builds = await read_builds(jobs)
    now_unix_ms = jobs.job_space.timer.now_unix_ms()

    def rank(build: BuildReport) -> tuple[bool, bool, bool]:
        has_problem = build.state(now_unix_ms) != "current" or build.stuck_servers(now_unix_ms)
        is_exact = build.name == search or unquote(build.name).endswith(f"={search}")
        return not is_exact, build.is_deleted, not (has_problem or build.unreachable_servers())

    matches = [
        build
        for build in builds.reports
        if search in build.name or search.casefold() in unquote(build.name).casefold()
    ]
    with_arguments = sorted((build for build in matches if build.has_arguments), key=rank)
    shown = [build for build in matches if not build.has_arguments]
    shown += with_arguments[:WITH_ARGUMENTS_MAX]
    shown.sort(key=lambda build: build.is_deleted)
    rows = [await _describe(jobs, build) for build in shown]
    omitted = len(matches) - len(shown)
    return BuildList(rows, bool(builds.denied), omitted)


async def _describe(jobs: JobStore, build: BuildReport) -> BuildRow:
    error = why_in_short(build.job) if build.job and build.job.state is not State.DONE else ""
    texts = {"title": _title_of(build), "error": hide_secrets(error or build.status.error)}
    return msgspec.convert(await build_actions.describe_build(jobs, build) | texts, BuildRow)


def _title_of(build: BuildReport) -> str:
    return unquote(build.name) if build.has_arguments else build.name


async def _plan_rebuild(request: Request, body: Rebuild) -> Plan:
    build = await build_actions.find_build(console_of(request).jobs, body.name)
    return Plan(
        question=f"Rebuild {_title_of(build)}?",
        rows=[Change(_title_of(build), None, "a new version is computed")],
        effects=["All servers load the new version when it is ready."],
    )


@operation("POST /builds/rebuild", plan=_plan_rebuild)
async def rebuild(request: Request, body: Rebuild) -> RequestedRebuild:
    """Request a new version of a build."""
    jobs = console_of(request).jobs
    build = await build_actions.find_build(jobs, body.name)
    catalog = await read_request_catalog(request)
    return RequestedRebuild(await build_actions.rebuild(jobs, build, catalog))


async def _plan_rollback(request: Request, body: BuildRollback) -> Plan:
    jobs = console_of(request).jobs
    report = await build_actions.find_build(jobs, body.name)
    build = await _describe(jobs, report)
    is_possible = any(each.version == body.to and each.can_roll_back for each in build.versions)
    return Plan(
        question=f"Return all servers of {build.title} to version {body.to}?",
        rows=[Change(build.title, f"version {build.version}", f"the data of version {body.to}")],
        effects=[
            "All later versions are withdrawn, and waiting or running rebuilds are cancelled.",
            "Future rebuilds still run, including scheduled ones.",
        ],
        refusal="" if is_possible else f"Version {body.to} is in use, or is no longer kept.",
        prepared=build.version,
    )


@operation("POST /builds/rollback", plan=_plan_rollback)
async def roll_back_build(
    request: Request, body: BuildRollback, plan: Plan | None = None
) -> RolledBack:
    """Publish an earlier version again, withdraw all later ones, and cancel earlier rebuilds."""
    jobs = console_of(request).jobs
    build = await build_actions.find_build(jobs, body.name)
    newest = plan.prepared if plan else None
    version = await build_actions.roll_back(jobs, build, body.to, newest, verify=body.verify)
    return RolledBack(version)


async def _plan_deletion(request: Request, body: BuildDeletion) -> Plan:
    build = await build_actions.find_build(console_of(request).jobs, body.name)
    version = build.status.version
    return Plan(
        question=f"Delete {_title_of(build)} with all its versions?",
        rows=[
            Change(_title_of(build), f"version {version}" if version else "no version", "deleted")
        ],
        effects=[
            "Servers stop using it, and waiting or running rebuilds are cancelled.",
            "A later request builds it again, including a scheduled one.",
        ],
        refusal=build_actions.explain_undeletable(build),
    )


@operation("POST /builds/delete", plan=_plan_deletion)
async def delete_build(request: Request, body: BuildDeletion) -> DeletedBuild:
    """Delete all versions of a build that a job computes, and cancel earlier rebuilds."""
    jobs = console_of(request).jobs
    build = await build_actions.find_build(jobs, body.name)
    await build_actions.delete(jobs, build)
    return DeletedBuild(build.name)
