"""What `coord build` and the console do with a build: describe, rebuild, roll back and delete."""

import shlex
from typing import Any

import msgspec

from coord.errors import ErrorCode, Refused
from coord.recipes.blobs import BlobStore
from coord.recipes.build import Build
from coord.recipes.builds.history import History
from coord.recipes.builds.publications import Publication
from coord.recipes.builds.results import NoBlobStore
from coord.recipes.builds.versions import Versions
from coord.recipes.errors import StorageUnavailable, Undecodable
from coord.workers.builds.job_versions import JobVersions
from coord.workers.builds.names import BuildName
from coord.workers.builds.reports import BuildReport, read_builds, read_report
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.store import JobStore

_KNOWN_MAX = 20  # names in an error


async def find_build(jobs: JobStore, name: str) -> BuildReport:
    """Return the build that has a name of `BuildName`, or else that with the key prefix `name`.

    Raises:
        Refused: there is none, or the user may not read it.
    """
    build = await read_report(jobs, jobs.places.build(str(BuildName.parse(name))))
    try:
        build = build or await read_report(jobs, name.encode())
    except Refused:
        if name.endswith("/"):  # any other is more likely a misspelt function than a prefix
            raise
    if build is None:
        others = sorted((await read_builds(jobs)).reports, key=lambda other: other.has_arguments)
        known = ", ".join(other.name for other in others[:_KNOWN_MAX]) or "none"
        if len(others) > _KNOWN_MAX:
            known += f" and {len(others) - _KNOWN_MAX} more"
        detail = (
            f"no build named {name!r:.200}; known builds: {known}. A build is listed once its job"
            " has started. To build the first version, run coord job submit FUNCTION"
        )
        raise Refused(detail, ErrorCode.KEY_NOT_FOUND)
    return build


async def describe_build(jobs: JobStore, build: BuildReport) -> dict[str, Any]:
    """Return a build with its kept versions and its servers, as JSON."""
    history = await _open_versions(jobs, build).history()
    job = await jobs.find(build.job_id) if build.job_id else None
    return {
        "name": build.name,
        "state": build.state(jobs.job_space.timer.now_unix_ms()),
        "version": build.status.version,
        "job": str(job.id) if job else "",
        "versions": [_describe_version(version, history) for version in history.versions],
        "servers": [msgspec.structs.asdict(server) for server in build.servers],
    }


async def rebuild(jobs: JobStore, build: BuildReport, catalog: Catalog) -> str:
    """Request a new version. Return the id of its job, or "" if no job computes this build."""
    job_id = ""
    if build.function:
        args = catalog.read(build.function, dict(BuildName.parse(build.name).arguments))
        new_job = catalog.call(build.function, args, {}).new_job(jobs.job_space.timer.now_unix_ms())
        (job_id,) = await jobs.enqueue_many([new_job])
    else:
        await Build(jobs.client, build.prefix).rebuild()
    await jobs.activity.record("rebuild", "build", build.name)
    return str(job_id)


async def roll_back(
    jobs: JobStore,
    build: BuildReport,
    to: int,
    newest: int | None = None,
    *,
    blobs: BlobStore | None = None,
    verify: bool = True,
) -> int:
    """Publish the result of the version `to` again, and return its new version number.

    With `verify`, a large result is first read from `blobs`, or else from the builder's folder.

    Raises:
        Refused: the result cannot be read. Other errors are those of `Build.roll_back`.
    """
    try:
        versions = _open_versions(jobs, build, blobs)
        published = await versions.roll_back(to, expected_newest=newest, verifies=verify)
    except Undecodable as error:
        raise Refused(
            f"version {to} is lost: {error}. Nothing was rolled back; choose another version"
        ) from error
    except (NoBlobStore, StorageUnavailable) as error:
        cause = "it is in an object store" if isinstance(error, NoBlobStore) else error
        raise Refused(
            f"cannot verify version {to} from this machine: {cause}. Nothing was rolled back. "
            "Run coord build rollback with --blobs PLACE, or turn verification off (--no-verify)"
        ) from error
    await jobs.activity.record("rollback", "build", build.name, f"to version {to}")
    return published.version


def explain_undeletable(build: BuildReport) -> str:
    """Return why `delete` refuses a build; "" if it does not."""
    if build.function:
        return ""
    return (
        f"no job computes {build.name}, and its builders would create it again; stop them, and"
        f" run coord del --prefix {shlex.quote(build.name)}"
    )


async def delete(jobs: JobStore, build: BuildReport, blobs: BlobStore | None = None) -> None:
    """Delete a build, and its large results from `blobs`, or else from the builder's folder.

    Raises:
        Refused: no job computes the build, or a worker is too old. Nothing was changed.
        StorageUnavailable: the build is deleted, but large results remain.
    """
    if refusal := explain_undeletable(build):
        raise Refused(refusal)
    try:
        await JobVersions(jobs, build.name, blobs).delete()
    except (NoBlobStore, StorageUnavailable) as error:
        await jobs.activity.record("delete", "build", build.name, "its large results remain")
        cause = "they are in an object store" if isinstance(error, NoBlobStore) else error
        raise StorageUnavailable(
            f"{build.name} is deleted, but its large results remain: {cause}. To delete them, run"
            f" coord build delete {build.name} --blobs PLACE"
        ) from error
    await jobs.activity.record("delete", "build", build.name)


def _open_versions(jobs: JobStore, build: BuildReport, blobs: BlobStore | None = None) -> Versions:
    """Return the version store of a build, whether or not a job computes the build."""
    if build.function:
        return JobVersions(jobs, build.name, blobs)
    return Versions(jobs.client, build.prefix, blobs)


def _describe_version(version: Publication, history: History) -> dict[str, Any]:
    rollback = history.rollback
    state = "withdrawn" if version.is_withdrawn else "kept"
    return {
        "version": version.version,
        "state": "newest" if version is history.newest else state,
        "rollback_to": rollback.to if rollback and rollback.version == version.version else 0,
        "can_roll_back": version in history.alternatives,
        "published_unix_ms": version.stamp.unix_ms,
        "size_bytes": version.content.size_bytes,
    }
