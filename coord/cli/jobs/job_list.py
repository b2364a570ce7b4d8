"""`coord job list`: the jobs that are under way, and the newest of those that have ended."""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from functools import partial

import click

from coord.cli.arguments import typed_value
from coord.cli.jobs.parts.application import named_codecs
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.jobs.parts.redraw import shown, watch_option
from coord.cli.option_help import CommonFirstCommand
from coord.cli.output import Format, Table, print_result, warn_cut, write_out
from coord.workers.flows.search import first_matching
from coord.workers.flows.store import suspended_lines
from coord.workers.flows.suspensions import suspended_jobs
from coord.workers.formatting.job_text import JOB_COLUMNS, job_json, job_row
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import mark_of
from coord.workers.jobs.operations.cancellation import WAITING
from coord.workers.jobs.queries.listing import first_jobs, newest_jobs
from coord.workers.jobs.queries.lookup import find_all
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.queries.tagged import every_tagged
from coord.workers.jobs.states import ENDED, State
from coord.workers.jobs.store import LIST_JOBS, JobStore

_STATES = [*(state.label for state in State), State.RUNNING.value]
_ORDER = (
    State.RUNNING,
    State.READY,
    State.PARKED,
    State.LATER,
    State.DEAD,
    State.CANCELLED,
    State.EXPIRED,
    State.DONE,
)
_ENDED = ((State.DEAD,), (State.CANCELLED, State.EXPIRED, State.DONE))


@click.command(
    name="list", cls=CommonFirstCommand, common=("states", "name", "limit", "watch", "form", "app")
)
@click.argument("queue", required=False)
@click.option(
    "--state",
    "states",
    type=click.Choice(_STATES),
    multiple=True,
    help="Only jobs in this state. May be repeated.",
)
@click.option("--name", help="Only jobs of this function.")
@click.option("--tag", help="Only jobs with exactly this tag; the newest if there are many.")
@click.option(
    "--version",
    type=click.IntRange(1),
    help="Only durable jobs that were started by this version of their function.",
)
@click.option("--suspended", is_flag=True, help="Only durable jobs that wait for a fix.")
@click.option("--waits-for", metavar="SIGNAL", help="Only durable jobs that wait for this signal.")
@click.option(
    "--published",
    multiple=True,
    metavar="NAME=VALUE",
    help="Only unfinished durable jobs that have set this state; VALUE is JSON, or else text. "
    "May be repeated.",
)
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
    waits_for: str | None,
    published: Sequence[str],
    limit: int,
    ids: bool,
    watch: bool,
) -> None:
    """List the jobs in QUEUE or in all queues.

    Running jobs come first and finished jobs last.

    If there are more jobs than --limit, the oldest finished jobs are omitted first. Among finished
    jobs, dead jobs are omitted last.

    \b
    Example:
        coord job list
        coord job list mail --state running --watch
        coord job list mail --state dead -w json
        coord job list --tag customer:acme
        coord job list --waits-for approval --published team=legal
    """
    wanted = [state for state in _ORDER if not states or state in map(State, states)]
    find = _finder(suspended, waits_for or "", published)

    def is_wanted(status: JobStatus) -> bool:
        job = status.job
        if version and not (job and job.is_durable and mark_of(job).version == version):
            return False
        return (not name or status.name == name) and (not tag or tag in status.tags)

    async def read_jobs(queues: Sequence[str]) -> list[JobStatus]:
        if tag and find is first_jobs:
            return await _newest_tagged(store.job_space, tag, queues, wanted, limit + 1, is_wanted)
        waiting = [state for state in wanted if find is not first_jobs or state not in ENDED]
        jobs: list[JobStatus] = []
        for queue_name in queues:  # one more than is shown tells whether the list is cut
            if len(jobs) <= limit:
                jobs += await find(
                    store.job_space, queue_name, waiting, limit + 1 - len(jobs), is_wanted
                )
        for ended in _ENDED:
            some = {state for state in ended if state in wanted and state not in waiting}
            if some and (room := limit + 1 - len(jobs)):
                listed = {status.id for status in jobs}  # which may have ended since
                newest = await newest_jobs(store.job_space, queues, some, room, is_wanted)
                jobs += [status for status in newest if status.id not in listed]
        return jobs

    async def show_all() -> None:
        jobs = await read_jobs([queue] if queue else await store.queues())
        is_cut = len(jobs) > limit
        jobs = jobs[:limit]
        if tag:  # in the order in which the queues are read without a tag
            jobs.sort(key=lambda job: (job.id.queue, _ORDER.index(job.state), job.id.item))
        jobs.sort(key=_place_in_list)
        _print_jobs(
            jobs, {} if ids else await suspended_lines(store.job_space, jobs), form, ids=ids
        )
        warn_cut(is_cut, limit, "jobs")

    prefix = store.places.queue(queue).prefix if queue else store.places.queues
    await shown(store.client, prefix, show_all, watch=watch)


async def _newest_tagged(
    job_space: JobSpace,
    tag: str,
    queues: Sequence[str],
    states: Sequence[State],
    limit: int,
    wanted: Callable[[JobStatus], bool],
) -> list[JobStatus]:
    """Return the newest matching jobs with a tag, preferring the unfinished and then the dead."""
    jobs: dict[JobId, JobStatus] = {}
    for group in ([State.RUNNING], WAITING, *_ENDED):
        if len(jobs) < limit and (some := {*group} & {*states}):
            async with aclosing(every_tagged(job_space, tag, queues, some)) as statuses:
                async for status in statuses:
                    if wanted(status):
                        jobs.setdefault(status.id, status)
                    if len(jobs) == limit:
                        break
    return list(jobs.values())


def _place_in_list(job: JobStatus) -> tuple[int, str]:
    """Keep the order of unfinished jobs, and put the newest at the end."""
    return (_ORDER.index(job.state), job.id.item[1:]) if job.state in ENDED else (0, "")


def _finder(
    suspended: bool, waits_for: str, published: Sequence[str]
) -> Callable[..., Awaitable[list[JobStatus]]]:
    """Return the function that lists a queue for these options; see `first_jobs`."""
    if not (waits_for or published):
        return _first_suspended if suspended else first_jobs
    if suspended:
        raise click.UsageError("--suspended cannot be combined with --waits-for or --published")
    if not all("=" in condition for condition in published):
        raise click.UsageError("--published takes NAME=VALUE")
    state = {name: typed_value(text) for name, _, text in (e.partition("=") for e in published)}
    return partial(first_matching, waits_for=waits_for, state=state, codecs=named_codecs())


async def _first_suspended(
    job_space: JobSpace,
    queue: str,
    states: Iterable[State],
    limit: int,
    wanted: Callable[[JobStatus], bool],
) -> list[JobStatus]:
    jobs: list[JobStatus] = []
    async for page in suspended_jobs(job_space, queue):
        statuses = filter(None, await find_all(job_space, [*page]))
        jobs += [status for status in statuses if status.state in states and wanted(status)]
        if len(jobs) >= limit:
            break
    return jobs[:limit]


def _print_jobs(
    jobs: Sequence[JobStatus], suspended: Mapping[JobId, str], form: Format, *, ids: bool
) -> None:
    rows = (job_row(status, suspended.get(status.id, "")) for status in jobs)
    if ids:
        for status in jobs:
            click.echo(str(status.id))
    else:
        print_result(
            form,
            (job_json(status) | {"is_suspended": status.id in suspended} for status in jobs),
            ("  ".join(map(str, row)).rstrip() for row in rows),
            Table(JOB_COLUMNS, rows),
        )
