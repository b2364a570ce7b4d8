"""`coord build`: show builds and their servers, and rebuild, roll back or delete them."""

from typing import Any

import click

from coord.cli.jobs.parts.application import using_catalog
from coord.cli.jobs.parts.confirmation import YES, confirm
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.output import Format, Table, print_result, print_table, write_out
from coord.durations import span_text
from coord.recipes.blobs import BlobStore
from coord.workers.builds import actions as build_actions
from coord.workers.builds.reports import read_builds
from coord.workers.jobs.store import JobStore

_BLOBS = click.option(
    "--blobs",
    metavar="PLACE",
    help="The folder or URL of the build's blob store. Default: the folder that the builder used.",
)


@click.group(name="build")
def build() -> None:
    """Show, rebuild, roll back and delete builds.

    A build is a result, such as a search index, that one worker computes and all servers load. Its
    NAME is that of a function with @app.build, or the key prefix of a coord.recipes.Build.

    If the function takes arguments, each value has its own build, with a NAME such as
    search_index:customer=acme. In a value, write a comma as %2C and a percent sign as %25.

    \b
    Example:
        coord build list
    """


@build.command(name="list")
@click.argument("function", default="")
@write_out()
@with_job_store
async def list_(store: JobStore, form: Format, function: str) -> None:
    """List builds with their newest version.

    With FUNCTION, this lists only the builds of that function.

    \b
    Example:
        coord build list -w json
    """
    builds = await read_builds(store)
    now_unix_ms = store.job_space.timer.now_unix_ms()
    rows = [
        {
            "name": report.name,
            "state": report.state(now_unix_ms),
            "version": report.status.version,
            "servers": len(report.servers),
            "behind": sum(server.version != report.status.version for server in report.servers),
        }
        for report in builds.reports
        if function in ("", report.function)
    ]
    print_result(
        form, rows, Table(("name", "state", "version", "servers", "behind"), map(dict.values, rows))
    )
    for prefix in builds.denied:
        name = prefix.decode(errors="backslashreplace")
        click.echo(f"coord: builds may be missing, because you may not read {name}", err=True)


@build.command(name="show")
@click.argument("name")
@write_out()
@with_job_store
async def show(store: JobStore, form: Format, name: str) -> None:
    """Show the versions of a build, and its servers.

    Each process that follows the build is listed with the version that it uses, and with the reason
    if it cannot load the newest one. A frozen or disconnected process is listed as unreachable.

    \b
    Example:
        coord build show search_index
    """
    shown = await build_actions.describe_build(store, await build_actions.find_build(store, name))

    def print_text() -> None:
        job = f" (last job: {shown['job']})" if shown["job"] else ""
        click.echo(f"{shown['name']}: {shown['state']}{job}")
        now_unix_ms = store.job_space.timer.now_unix_ms()
        versions = [_version_row(version, now_unix_ms) for version in shown["versions"]]
        print_table(("version", "state", "bytes", "age"), versions)
        servers = [(row["name"], row["version"] or "-", row["problem"]) for row in shown["servers"]]
        print_table(("server", "version", "problem"), servers)

    print_result(form, shown, print_text)


@build.command(name="rebuild")
@click.argument("name")
@write_out()
@with_job_store
async def rebuild(store: JobStore, form: Format, name: str) -> None:
    """Request a new version, without waiting for it.

    If a job computes the build, this prints the ID of that job.

    \b
    Example:
        coord build rebuild search_index
    """
    report = await build_actions.find_build(store, name)
    async with using_catalog(store.client, store.places) as catalog:
        job_id = await build_actions.rebuild(store, report, catalog)
    print_result(
        form,
        {"name": report.name, "job": job_id},
        job_id or f"requested a new version of {report.name}",
    )


@build.command(name="rollback")
@click.argument("name")
@click.option(
    "--to",
    type=click.IntRange(1),
    required=True,
    metavar="VERSION",
    help="The version to return to; coord build show lists them.",
)
@_BLOBS
@click.option("--no-verify", is_flag=True, help="Do not check that the version's data is intact.")
@write_out()
@with_job_store
async def rollback(
    store: JobStore, form: Format, name: str, to: int, blobs: str | None, no_verify: bool
) -> None:
    """Return all servers to an earlier version.

    That version is published again under the next number, and all versions after it are withdrawn.
    Rebuilds that are waiting or running are cancelled. Rebuilds requested afterwards still run, so
    pause the build's queue until its input is fixed. Repeating the command changes nothing.

    A version above 1 MiB is read from the blob store first. If that fails, nothing is changed.
    --no-verify skips this check.

    \b
    Example:
        coord build rollback search_index --to 1
    """
    report = await build_actions.find_build(store, name)
    version = await build_actions.roll_back(
        store, report, to, blobs=BlobStore(blobs) if blobs else None, verify=not no_verify
    )
    print_result(
        form,
        {"name": report.name, "version": version, "rollback_to": to},
        f"{report.name}: version {version} has the content of version {to}",
    )


@build.command(name="delete")
@click.argument("name")
@_BLOBS
@YES
@write_out()
@with_job_store
async def delete(store: JobStore, form: Format, name: str, blobs: str | None, yes: bool) -> None:
    """Delete a build with all its versions.

    Servers stop using it, and delete their local copies. Rebuilds that are waiting or running are
    cancelled. A later request builds it again, so remove its schedules first. It is safe to repeat
    the command.

    \b
    Example:
        coord build delete search_index:customer=acme --yes
    """
    report = await build_actions.find_build(store, name)
    confirm(f"delete all versions of {report.name}", yes)
    await build_actions.delete(store, report, BlobStore(blobs) if blobs else None)
    print_result(form, {"name": report.name}, f"deleted {report.name}")


def _version_row(version: dict[str, Any], now_unix_ms: int) -> tuple[object, ...]:
    state = version["state"]
    if version["rollback_to"]:
        state += f", rollback to {version['rollback_to']}"
    published_unix_ms = version["published_unix_ms"]
    age = span_text(max(0, now_unix_ms - published_unix_ms)) if published_unix_ms else "-"
    return version["version"], state, f"{version['size_bytes']:,}", age
