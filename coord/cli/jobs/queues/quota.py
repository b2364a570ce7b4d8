"""`coord quota`: bound how many jobs, and how many bytes, a queue or a space holds."""

from collections.abc import Sequence

import click

from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.jobs.parts.known_names import known_option, known_queues, warn_unknown
from coord.cli.output import Format, Table, print_result, write_out
from coord.errors import Refused
from coord.workers.jobs.admission.quota_usage import read_quotas
from coord.workers.jobs.quota import (
    QUEUE_PREFIX,
    SPACE,
    Quota,
    QuotaView,
    check_quota_name,
    parse_size,
)
from coord.workers.jobs.store import JobStore
from coord.workers.limits.quotas.store import QuotaStore


@click.group(name="quota")
def quota() -> None:
    """Cap the number or size of unfinished jobs.

    A quota prevents one program from filling the cluster.

    The quota "queue.Q" applies to the queue Q, and "space" applies to all queues together. While a
    quota is full, new jobs are rejected, or the enqueuing program waits if it uses quota_wait.

    \b
    Example:
        coord quota set queue.mail --max-jobs 100000
        coord quota list
    """


@quota.command(name="set")
@click.argument("name")
@click.option("--max-jobs", type=click.IntRange(1), help="Maximum number of jobs.")
@click.option(
    "--max-bytes", metavar="SIZE", help="Maximum total size of the jobs, such as 500MB or 2GiB."
)
@known_option
@write_out()
@with_job_store
async def set_(
    store: JobStore,
    form: Format,
    name: str,
    max_jobs: int | None,
    max_bytes: str | None,
    only_known: bool,
) -> None:
    """Set or replace the quota NAME. It takes effect within a second, and removes no jobs.

    \b
    Example:
        coord quota set space --max-jobs 1000000 --max-bytes 500MiB
    """
    if max_jobs is None and max_bytes is None:
        raise click.UsageError("give --max-jobs, --max-bytes, or both")
    wanted = Quota(max_jobs=max_jobs or 0, max_bytes=parse_size(max_bytes or "0"))
    if check_quota_name(name) != SPACE:
        queue = name.removeprefix(QUEUE_PREFIX)
        warn_unknown("queue", queue, await known_queues(store, queue), only_known=only_known)
    before = (await read_quotas(store.client, store.places))[0].get(name, Quota())
    await _quotas(store).set(name, wanted)
    if (before.max_jobs and not wanted.max_jobs) or (before.max_bytes and not wanted.max_bytes):
        click.echo(
            f"coord: replaced the whole quota {name}: it allowed {before}, and its only maximum "
            f"is now {wanted}",
            err=True,
        )
    _print([view for view in await _quotas(store).list() if view.name == name], form)


@quota.command(name="remove")
@click.argument("name")
@with_job_store
async def remove(store: JobStore, name: str) -> None:
    """Remove the quota NAME. The exit code is 1 if it does not exist.

    \b
    Example:
        coord quota remove queue.mail
    """
    if not await _quotas(store).remove(name):
        raise Refused(f"no quota {name}; see `coord quota list`")
    click.echo(f"{name}: removed")


@quota.command(name="list")
@write_out()
@with_job_store
async def list_(store: JobStore, form: Format) -> None:
    """List the quotas, and how much of each is used.

    \b
    Example:
        coord quota list -w json
    """
    _print(await _quotas(store).list(), form)


def _quotas(store: JobStore) -> QuotaStore:
    return QuotaStore(store.job_space)


def _print(views: Sequence[QuotaView], form: Format) -> None:
    rows = ((view.name, str(view), f"{view.share:.0%}") for view in views)
    print_result(
        form,
        map(_as_json, views),
        (f"{view.name}: {view}{'; full' if view.is_full else ''}" for view in views),
        Table(("quota", "used", "share"), rows),
    )


def _as_json(view: QuotaView) -> dict[str, object]:
    return {
        "quota": view.name,
        "jobs": view.jobs,
        "max_jobs": view.quota.max_jobs or None,
        "bytes": view.size_bytes if view.quota.max_bytes else None,
        "max_bytes": view.quota.max_bytes or None,
        "full": view.is_full,
    }
