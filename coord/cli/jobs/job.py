"""`coord job`: submit, inspect, wait for, cancel and retry jobs."""

from collections.abc import Callable, Iterable, Mapping, Sequence

import click

from coord.cli.jobs import job_history
from coord.cli.jobs.confirmation import YES, confirm
from coord.cli.jobs.job_check import check
from coord.cli.jobs.job_codecs import codecs, decoded
from coord.cli.jobs.job_flows import answer, flows_of, redo, resolve, signal, wake
from coord.cli.jobs.job_logs import logs
from coord.cli.jobs.job_reasons import reasons
from coord.cli.jobs.job_store import JOB_ID, with_job_store
from coord.cli.jobs.job_submit import submit
from coord.cli.jobs.job_wait import wait
from coord.cli.jobs.redraw import shown, watch_option
from coord.cli.jobs.skipped_undos import warn_of_skipped_undos
from coord.cli.output import Format, print_json, print_table, write_out
from coord.errors import Refused
from coord.workers.flows.store import suspended_lines
from coord.workers.flows.suspensions import suspended_jobs
from coord.workers.jobs.cancellation import WAITING
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.durable import mark_of
from coord.workers.jobs.job import JobId
from coord.workers.jobs.listing import first_jobs
from coord.workers.jobs.lookup import JobStatus, find_all, find_surely
from coord.workers.jobs.site import Site
from coord.workers.jobs.states import State
from coord.workers.jobs.store import LIST_JOBS, JobStore
from coord.workers.views.flow_text import journal_json, journal_lines
from coord.workers.views.job_text import (
    JOB_COLUMNS,
    job_json,
    job_lines,
    job_row,
)

_STATES = [*(state.label for state in State), State.HELD.value]
_ORDER = (
    State.HELD,
    State.READY,
    State.PARKED,
    State.LATER,
    State.DEAD,
    State.CANCELLED,
    State.EXPIRED,
    State.DONE,
)


@click.group(name="job")
def job() -> None:
    """Submit, inspect, wait for, cancel and retry jobs.

    \b
    Example:
        coord job submit send to=ann@example.org -A shop.jobs:app
        coord job list mail --state dead
    """


job.add_command(answer)
job.add_command(check)
job.add_command(codecs)
job.add_command(logs)
job.add_command(redo)
job.add_command(resolve)
job.add_command(job_history.find)
job.add_command(job_history.history)
job.add_command(job_history.state)
job.add_command(job_history.stream)
job.add_command(signal)
job.add_command(wake)
job.add_command(submit)
job.add_command(wait)


@job.command(name="show")
@click.argument("job_id", type=JOB_ID, metavar="ID")
@write_out()
@with_job_store
async def show(store: JobStore, form: Format, job_id: JobId, app: str | None) -> None:
    """Print all details of a job: state, arguments, attempts, progress, result.

    For a durable function also its journal, and what it waits for. With the application, its
    codecs decode arguments, result and errors.

    \b
    Example:
        coord job show mail:5000000000000012a0000
    """
    view = await flows_of(store).view(job_id)
    found = decoded(view.found, app)
    if form is Format.JSON:
        journal = journal_json(view)
        print_json(job_json(found) | ({"journal": journal} if journal else {}))
        return
    if form is Format.TABLE:
        print_table(JOB_COLUMNS, [job_row(found)])
        return
    for line in (*job_lines(found), *journal_lines(view)):
        click.echo(line)
    async for line in reasons(store, found):
        click.echo(line)


@job.command(name="list")
@click.argument("queue", required=False)
@click.option(
    "--state",
    "states",
    type=click.Choice(_STATES),
    multiple=True,
    help="Only jobs in this state. May be repeated.",
)
@click.option("--name", help="Only jobs of this function.")
@click.option("--tag", help="Only jobs with this tag.")
@click.option(
    "--version",
    type=click.IntRange(1),
    help="Only durable jobs that this version of their function has started.",
)
@click.option("--suspended", is_flag=True, help="Only durable jobs that wait for a fix.")
@click.option(
    "--limit",
    type=click.IntRange(1),
    default=LIST_JOBS,
    show_default=True,
    help="Maximum number of jobs.",
)
@click.option("--ids", is_flag=True, help="Print only ids.")
@watch_option
@write_out()
@with_job_store
async def list_(
    store: JobStore,
    form: Format,
    queue: str | None,
    states: Sequence[str],
    name: str | None,
    tag: str | None,
    version: int | None,
    suspended: bool,
    limit: int,
    ids: bool,
    watch: bool,
) -> None:
    """List the jobs of QUEUE or of all queues: running jobs first, finished jobs last.

    \b
    Example:
        coord job list
        coord job list mail --state running --watch
        coord job list mail --state dead -w json
    """
    wanted = [state for state in _ORDER if not states or state in map(State, states)]

    def is_wanted(found: JobStatus) -> bool:
        job = found.job
        if version and not (job and job.is_durable and mark_of(job).version == version):
            return False
        return (not name or found.name == name) and (not tag or tag in found.tags)

    async def show_all() -> None:
        queues = [queue] if queue else await store.queues()
        jobs: list[JobStatus] = []
        for each in queues:
            first = _first_suspended if suspended else first_jobs
            jobs += await first(store.site, each, wanted, limit - len(jobs), is_wanted)
            if len(jobs) == limit:
                break
        _print_jobs(jobs, {} if ids else await suspended_lines(store.site, jobs), form, ids=ids)

    prefix = store.places.queue(queue).prefix if queue else store.places.queues
    await shown(store.client, prefix, show_all, watch=watch)


@job.command(name="cancel")
@click.argument("job_ids", type=JOB_ID, nargs=-1, metavar="[ID]...")
@click.option(
    "--all-of", "queue", metavar="QUEUE", help="Cancel all unfinished jobs of this queue."
)
@click.option("--reason", default="", help="Reason to record.")
@click.option("--now", is_flag=True, help="End durable functions without undoing their work.")
@YES
@write_out()
@with_job_store
async def cancel(
    store: JobStore,
    form: Format,
    job_ids: Sequence[JobId],
    queue: str | None,
    reason: str,
    now: bool,
    yes: bool,
) -> None:
    """Cancel jobs: waiting jobs at once, running jobs by a request to their workers.

    Prints each id with its state: cancelled, running (its worker was asked to stop it), or its
    earlier final state. A durable function first undoes its work.

    \b
    Example:
        coord job cancel mail:5000000000000012a0000 --reason "wrong address"
        coord job cancel --all-of mail --yes
    """
    if bool(job_ids) == bool(queue):
        raise click.UsageError("ids are missing; or use --all-of QUEUE")
    wanted = list(job_ids)
    if queue:
        for state in (State.HELD, *WAITING):
            wanted += [found.id async for found in store.every(queue, state)]
        confirm(f"cancel {len(wanted)} jobs of {queue}", yes)

    async def cancel_one(job_id: JobId) -> None:
        _print_state(job_id, await store.cancel(job_id, reason, now=now), form)

    await with_each(wanted, cancel_one)


@job.command(name="retry")
@click.argument("job_ids", type=JOB_ID, nargs=-1, required=True, metavar="ID...")
@click.option(
    "--undo",
    is_flag=True,
    help="Only run a durable function's undos, and end it as cancelled.",
)
@write_out()
@with_job_store
async def retry(store: JobStore, form: Format, job_ids: Sequence[JobId], undo: bool) -> None:
    """Run dead jobs again, at their old place in the queue, with the attempts reset to 0.

    A durable function continues at the step that failed; its finished steps are not repeated,
    unless they were undone. Deploy the fix first.

    For all dead jobs of a queue see `coord queue replay`.

    \b
    Example:
        coord job retry mail:5000000000000012a0000
    """
    for job_id in job_ids:
        await store.replay(job_id, undo=undo)
        found = await store.find(job_id)
        _print_state(job_id, found.state if found else State.READY, form)


@job.command(name="delete")
@click.argument("job_ids", type=JOB_ID, nargs=-1, required=True, metavar="ID...")
@YES
@write_out()
@with_job_store
async def delete(store: JobStore, form: Format, job_ids: Sequence[JobId], yes: bool) -> None:
    """Delete dead jobs for good; the jobs behind them in an order key go on.

    If one of them is not dead, none is deleted. For a job that has not ended see
    `coord job cancel`, and for all jobs of a state `coord queue purge`.

    \b
    Example:
        coord job delete mail:5000000000000012a0000 --yes
    """
    wanted = list(dict.fromkeys(job_ids))
    for job_id in wanted:
        if (state := (await find_surely(store.site, job_id)).state) is not State.DEAD:
            raise Refused(f"job {job_id} is {state.label}; only dead jobs can be deleted")
    await warn_of_skipped_undos(store.site, [(it.queue, it.item) for it in wanted], [State.DEAD])
    confirm(f"delete {len(wanted)} dead job{'s' if len(wanted) > 1 else ''}", yes)
    for job_id in wanted:
        await store.delete(job_id, only_dead=True)
        if form is Format.JSON:
            print_json({"id": str(job_id), "deleted": True})
        else:
            click.echo(f"{job_id} deleted")


async def _first_suspended(
    site: Site, queue: str, states: Iterable[State], limit: int, wanted: Callable[[JobStatus], bool]
) -> list[JobStatus]:
    jobs: list[JobStatus] = []
    async for page in suspended_jobs(site, queue):
        found = filter(None, await find_all(site, [*page]))
        jobs += [each for each in found if each.state in states and wanted(each)]
        if len(jobs) >= limit:
            break
    return jobs[:limit]


def _print_jobs(
    jobs: Sequence[JobStatus], suspended: Mapping[JobId, str], form: Format, *, ids: bool
) -> None:
    rows = (job_row(found, suspended.get(found.id, "")) for found in jobs)
    if ids:
        for found in jobs:
            click.echo(str(found.id))
    elif form is Format.JSON:
        print_json([job_json(each) | {"is_suspended": each.id in suspended} for each in jobs])
    elif form is Format.TABLE:
        print_table(JOB_COLUMNS, list(rows))
    else:
        for row in rows:
            click.echo("  ".join(map(str, row)).rstrip())


def _print_state(job_id: JobId, state: State, form: Format) -> None:
    if form is Format.JSON:
        print_json({"id": str(job_id), "state": state.value})
    else:
        click.echo(f"{job_id} {state.label}")
