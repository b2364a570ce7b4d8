"""Show builds with their versions and servers; rebuild them and roll them back."""

from typing import Annotated

import msgspec
from starlette.requests import Request

from coord.workers.actions.plan import Change, Plan
from coord.workers.builds import actions as build_actions
from coord.workers.builds.reports import read_builds
from coord.workers.console.console import console_of
from coord.workers.console.operation import Body, operation
from coord.workers.console.responses import read_request_catalog

Name = Annotated[str, msgspec.Meta(min_length=1, max_length=500)]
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
    """A build with its newest `version`, and the ID of its last `job`."""

    name: str
    state: str
    version: int
    job: str
    versions: list[BuildVersion]
    servers: list[BuildServer]


class BuildList(msgspec.Struct):
    """`is_partial` tells whether the user's role hides some builds."""

    builds: list[BuildRow]
    is_partial: bool


class RequestedRebuild(msgspec.Struct):
    """The ID of the job that computes the new version; empty if no job computes the build."""

    job: str


class RolledBack(msgspec.Struct):
    """The new version, which has the data of the earlier one."""

    version: int


class Rebuild(Body, frozen=True):
    """The build to compute again: the name of its job function, or its key prefix."""

    name: Name


class BuildRollback(Body, frozen=True):
    """A rollback.

    Attributes:
        name: the name of the build's job function, or its key prefix.
        to: the version to return to.
        verify: whether to read a version above 1 MiB first. The request then fails unless the
            console finds the intact data in the builder's folder.
    """

    name: Name
    to: Version
    verify: bool = True


@operation("GET /builds")
async def list_builds(request: Request) -> BuildList:
    """Return all builds with their retained versions, and the version that each server uses."""
    jobs = console_of(request).jobs
    builds = await read_builds(jobs)
    rows = [await build_actions.describe_build(jobs, build) for build in builds.reports]
    return BuildList(msgspec.convert(rows, list[BuildRow]), bool(builds.denied))


async def _plan_rebuild(request: Request, body: Rebuild) -> Plan:
    build = await build_actions.find_build(console_of(request).jobs, body.name)
    return Plan(
        question=f"Rebuild {build.name}?",
        rows=[Change(build.name, None, "a new version is computed")],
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
    build = msgspec.convert(await build_actions.describe_build(jobs, report), BuildRow)
    is_possible = any(each.version == body.to and each.can_roll_back for each in build.versions)
    return Plan(
        question=f"Return all servers of {build.name} to version {body.to}?",
        rows=[Change(build.name, f"version {build.version}", f"the data of version {body.to}")],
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
