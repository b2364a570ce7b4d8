"""`coord queue`: inspect, pause and clear queues of jobs."""

from collections.abc import Sequence
from functools import partial
from typing import Any

import click

from coord.cli.jobs.parts.confirmation import (
    FORCE_RETRY,
    YES,
    announce_restarts,
    confirm,
    confirm_for_jobs,
    confirm_restarts,
    for_all_possible,
)
from coord.cli.jobs.parts.job_store import JOB_ID, with_job_store
from coord.cli.jobs.parts.known_names import known_option, known_queues, warn_unknown
from coord.cli.jobs.parts.redraw import shown, watch_option
from coord.cli.jobs.parts.skipped_undos import warn_of_skipped_undos
from coord.cli.lazy_commands import LazyCommands
from coord.cli.output import (
    Format,
    Table,
    print_result,
    read_and_print,
    warn_cut,
    write_out,
)
from coord.errors import Refused
from coord.workers.formatting.job_text import job_json, when
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.job import JobId
from coord.workers.jobs.operations.cancellation import WAITING
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.queries.queues import QueueView, views
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State
from coord.workers.jobs.store import LIST_JOBS, JobStore
lazy from coord.workers.recovery.bulk_retry import replay_unseen

COUNTED = (State.READY, State.RUNNING, State.LATER, State.PARKED, State.DEAD, State.DONE)
COLUMNS = ("queue", *(state.label for state in COUNTED), "suspended", "limit", "closed by")
_PURGED = [state.value for state in State if state is not State.RUNNING]


@click.group(
    name="queue", commands=LazyCommands("coord.cli.jobs.queues", {"uncancel": "uncancel:uncancel"})
)
def queue() -> None:
    """Inspect, pause, resume and clear queues of jobs, and replay dead jobs.

    For queues of plain items, to use from a shell, see `coord items`.

    \b
    Example:
        coord queue list --watch
        coord queue pause mail --reason "provider is down"
        coord queue replay mail --all
    """


@queue.command(name="list")
@watch_option
@write_out(Format.TABLE)
@with_job_store
async def list_(store: JobStore, form: Format, watch: bool) -> None:
    """List all queues.

    Shows each queue's job counts by state, its limit, and why it is closed, if it is.

    "done" includes cancelled and expired jobs whose record is still stored, but not dead jobs.
    "suspended" counts durable functions that are waiting for a fix. They are also counted in
    "later".

    \b
    Example:
        coord queue list
        coord queue list -w json
    """

    async def show_all() -> None:
        _print_views(await views(store.job_space), form)

    await shown(store.client, store.places.queues, show_all, watch=watch)


@queue.command(name="show")
@click.argument("name")
@watch_option
@write_out()
@with_job_store
async def show(store: JobStore, form: Format, name: str, watch: bool) -> None:
    """Show the state of a queue.

    Prints its job counts by state, its limit, and why it is closed, if it is.

    \b
    Example:
        coord queue show mail --watch
    """

    async def show_one() -> None:
        view = await store.view(name)
        await read_and_print(
            form, map(_view_json, [view]), lambda: _print_view(store, view), _table([view])
        )

    await shown(store.client, store.places.queue(name).prefix, show_one, watch=watch)


@queue.command(name="pause")
@click.argument("name")
@click.option("--reason", default="", help="Reason to record.")
@known_option
@with_job_store
async def pause(store: JobStore, name: str, reason: str, only_known: bool) -> None:
    """Pause a queue: workers take no more jobs from it. Running jobs continue.

    \b
    Example:
        coord queue pause mail --reason "provider is down"
    """
    warn_unknown("queue", name, await known_queues(store, name), only_known=only_known)
    await store.pause(name, reason)
    click.echo(f"{name} is paused")


@queue.command(name="resume")
@click.argument("name")
@with_job_store
async def resume(store: JobStore, name: str) -> None:
    """Resume a paused queue.

    If the queue is still closed, for example by a gate, prints the reason.

    \b
    Example:
        coord queue resume mail
    """
    was_paused = await store.resume(name)
    click.echo(f"{name} is resumed" if was_paused else f"{name} was not paused")
    for why, summary in sorted((await store.view(name)).shut.items()):
        click.echo(f"closed by {why} {summary}".rstrip())


@queue.command(name="purge")
@click.argument("name")
@click.option(
    "--state",
    "states",
    type=click.Choice(_PURGED),
    multiple=True,
    default=tuple(state.value for state in WAITING),
    show_default=True,
    help="Delete only jobs in this state. May be repeated.",
)
@YES
@with_job_store
async def purge(store: JobStore, name: str, states: Sequence[str], yes: bool) -> None:
    """Clear a queue.

    Cancels waiting jobs. To delete dead or finished jobs, select them with --state.

    Shows the number of jobs and asks for confirmation. Running jobs continue; use `coord job
    cancel` to stop them. Durable functions do not run their undos, and a warning lists the jobs
    that had registered any. To bring back the cancelled jobs, use `coord queue uncancel`. That does
    not restore deleted dead or finished jobs.

    \b
    Example:
        coord queue purge mail
        coord queue purge mail --state dead --state done --yes
    """
    wanted = [State(state) for state in states]
    counted = 0 if yes else (await store.client.txn()).revision
    counts_by_state = {state.value: await _count(store, name, state) for state in wanted}
    summary = ", ".join(f"{count} {state}" for state, count in counts_by_state.items())
    unfinished = {*WAITING, State.DEAD}.intersection(wanted)
    await warn_of_skipped_undos(store.job_space, [(name, "")], unfinished)
    confirm(f"purge {sum(counts_by_state.values())} jobs of {name} ({summary})", yes)
    # Parked jobs go first, or they would start once the jobs that they wait for are gone.
    gone = 0
    others = sorted(wanted, key=lambda state: state is not State.PARKED)
    if set(WAITING) <= set(wanted):
        gone = await store.purge_waiting(name, until_revision=counted)
        others = [state for state in wanted if state not in WAITING]
    gone += sum([await store.purge(name, state, until_revision=counted) for state in others])
    click.echo(f"purged {gone} jobs of {name}")
    counts = await store.counts(name)
    if left := sum(counts[state] for state in WAITING if state in wanted):
        click.echo(
            f"{left} jobs arrived or changed during the purge, and are still waiting", err=True
        )


@queue.command(name="dead")
@click.argument("name")
@click.option(
    "--limit",
    type=click.IntRange(1),
    default=LIST_JOBS,
    show_default=True,
    help="Maximum number of jobs.",
)
@watch_option
@write_out(Format.TABLE)
@with_job_store
async def dead(store: JobStore, form: Format, name: str, limit: int, watch: bool) -> None:
    """List the dead jobs of a queue, with the causes of failure.

    \b
    Example:
        coord queue dead mail
        coord queue dead mail -w json
    """

    async def show_all() -> None:
        page = await store.list(name, State.DEAD, limit)
        # The list contains only the jobs; the cause of failure is in the final record.
        _print_dead(
            [await find(store.job_space, status.id) or status for status in page.jobs], form
        )
        warn_cut(bool(page.after), limit, "jobs")

    await shown(store.client, store.places.queue(name).dead, show_all, watch=watch)


@queue.command(name="replay")
@click.argument("name")
@click.argument("job_ids", type=JOB_ID, nargs=-1, metavar="[ID]...")
@click.option("--all", "all_", is_flag=True, help="Replay all dead jobs of the queue.")
@FORCE_RETRY
@YES
@with_job_store
async def replay(
    store: JobStore, name: str, job_ids: Sequence[JobId], all_: bool, force: bool, yes: bool
) -> None:
    """Run a queue's dead jobs again.

    Each job returns to its original position in the queue, and its attempt count is reset to 0.

    \b
    Example:
        coord queue replay mail mail:5000000000000012a0000
        coord queue replay mail --all --yes
    """
    if bool(job_ids) == all_:
        raise click.UsageError("pass job IDs, or use --all")
    if astray := [str(job_id) for job_id in job_ids if job_id.queue != name]:
        raise click.UsageError(f"{astray[0]} is not in the queue {name}")
    wanted = list(job_ids)
    if all_:
        wanted = [status.id async for status in store.every(name, State.DEAD)]
        await confirm_for_jobs(store.job_space, wanted, yes, "retry", force=force)
        await announce_restarts(store.job_space, wanted)
    else:
        await confirm_restarts(store.job_space, wanted, yes)
    left = await for_all_possible(wanted, partial(replay_unseen, store, force=force))
    click.echo(f"replayed {len(wanted) - left} jobs of {name}")
    if left:
        raise Refused(f"{left} jobs were not replayed; see the reasons above")


async def _count(store: JobStore, name: str, state: State) -> int:
    if state in (State.DONE, State.CANCELLED, State.EXPIRED):
        return sum([1 async for _ in store.every(name, state)])
    return (await store.counts(name))[state]


async def _print_oldest(store: JobStore, view: QueueView) -> None:
    if view.oldest_item:
        status = await store.find(JobId(view.name, view.oldest_item))
        if status is not None:
            since = when(status.created_unix_ms)
            click.echo(f"next      {status.id} {status.name} since {since}")


def _print_dead(jobs: Sequence[JobStatus], form: Format) -> None:
    def row(status: JobStatus) -> tuple[object, ...]:
        outcome = status.ending
        cause = hide_url_secrets(headline(outcome.cause)) if outcome else ""
        ended = when(outcome.ended_unix_ms) if outcome else ""
        return (str(status.id), status.name, outcome.attempt if outcome else "", ended, cause)

    print_result(
        form,
        map(job_json, jobs),
        ("  ".join(map(str, row(status))).rstrip() for status in jobs),
        Table(("id", "name", "attempts", "ended", "cause"), map(row, jobs)),
    )


def _print_views(views: Sequence[QueueView], form: Format) -> None:
    lines = (" ".join(map(str, _row(view))).rstrip() for view in views)
    print_result(form, map(_view_json, views), lines, _table(views))


def _table(views: Sequence[QueueView]) -> Table:
    return Table(COLUMNS, (_row(view, view.suspended) for view in views))


def _row(view: QueueView, *more_counts: int) -> tuple[object, ...]:
    counts = (view.counts[state] for state in COUNTED)
    return (view.name, *counts, *more_counts, view.limit, " ".join(view.shut))


async def _print_view(store: JobStore, view: QueueView) -> None:
    for state in COUNTED:
        click.echo(f"{state.label:9} {view.counts[state]}")
    if view.suspended:
        click.echo(f"suspended {view.suspended}")
    if view.limit:
        click.echo(f"limit     {view.limit}")
    for why, summary in sorted(view.shut.items()):
        click.echo(f"closed by {why} {summary}".rstrip())
    if view.paused_by:
        click.echo(f"paused by user {view.paused_by}")
    await _print_oldest(store, view)


def _view_json(view: QueueView) -> dict[str, Any]:
    return {
        "queue": view.name,
        "counts": {state.value: view.counts[state] for state in COUNTED},
        "suspended": view.suspended,
        "limit": view.limit,
        "shut": view.shut,
        "revision": view.revision,
        "paused_by": view.paused_by,
    }
