"""`coord errors`: dead and retrying jobs by their kind of error."""

import click

from coord.cli.jobs.parts.confirmation import (
    YES,
    announce,
    announce_restarts,
    confirm_plan,
    return_plan,
)
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.output import Format, Table, print_result, write_out
from coord.errors import NotDone, Refused
from coord.workers.flows.suspensions import as_error_group, suspended_groups
from coord.workers.formatting.job_text import when
from coord.workers.jobs.queries.error_details import find_first_failures
from coord.workers.jobs.queries.error_groups import (
    checked_groups,
    group_json,
    with_messages,
)
from coord.workers.jobs.store import JobStore
lazy from coord.workers.actions.jobs import ErrorGroupJobs, JobAction

COLUMNS = ("id", "dead", "retrying", "suspended", "function", "error", "first", "last", "sample")


@click.command(name="errors")
@click.argument("queue", required=False)
@click.option("--retry", metavar="ID", help="Retry the dead jobs in this error group.")
@click.option("--discard", metavar="ID", help="Delete the dead jobs in this error group.")
@click.option(
    "--wake",
    metavar="ID",
    help="Run the retrying jobs in this error group now, skipping their retry delay.",
)
@click.option(
    "--end-retries",
    metavar="ID",
    help="Give up on the retrying jobs in this error group, after one last attempt.",
)
@YES
@write_out(Format.TABLE)
@with_job_store
async def errors(
    store: JobStore,
    form: Format,
    queue: str | None,
    retry: str,
    discard: str,
    wake: str,
    end_retries: str,
    yes: bool,
) -> None:
    """Group dead, retrying and suspended jobs by error.

    Counts the jobs in QUEUE, or in all queues.

    Jobs are in the same group if they have the same function, failing statement and error message.
    Numbers, paths and quoted names in the message may differ. The latest message is shown.

    Each group lists a sample job. Pass its ID to `coord job show` to see the traceback. For a
    suspended job, that command also suggests a fix, such as `coord job resolve SAMPLE new --all`.

    \b
    Example:
        coord errors
        coord errors --retry mail:3f2a9c0d5e7b1a44 --yes
    """
    if sum(map(bool, (retry, discard, wake, end_retries))) > 1:
        raise click.UsageError(
            "--retry, --discard, --wake and --end-retries are mutually exclusive"
        )
    if end_retries:  # the index does not list the jobs whose retry is due or running
        action = JobAction("end-retries")
        await _apply_to_group(store, action, end_retries, "given a last attempt", yes)
        return
    chosen = retry or discard or wake
    queue = chosen.partition(":")[0] if chosen else queue
    queues = [queue] if queue else await store.queues()
    groups = await checked_groups(store.job_space, queues)
    if not chosen:
        groups = await with_messages(store.job_space, groups)
        firsts = await find_first_failures(store.job_space, groups)
        first_times = {group.id: first.unix_ms for group, first in zip(groups, firsts, strict=True)}
        groups += map(as_error_group, await suspended_groups(store.job_space, queues))
        rows = [
            (group.id, group.dead, group.retrying, group.suspended, group.name, group.message,
             when(first_times.get(group.id, group.first_unix_ms)), when(group.last_unix_ms),
             group.sample)
            for group in groups
        ]  # fmt: skip
        print_result(form, map(group_json, groups), Table(COLUMNS, rows))
        return
    if all(group.id != chosen for group in groups):
        groups = list(map(as_error_group, await suspended_groups(store.job_space, queues)))
    group = next((group for group in groups if group.id == chosen), None)
    adjective = "retrying" if wake else "dead"
    if group is None or not (group.retrying if wake else group.dead):
        hint = "`coord errors` lists the ids"
        if group is not None and group.retrying:
            hint = "use --wake to run the jobs that are waiting for a retry"
        elif group is not None and group.suspended:
            hint = f"its jobs are suspended, and `coord job show {group.sample}` says what to do"
        raise NotDone(f"no job is {adjective} with the error {chosen}; {hint}")
    action = JobAction("delete" if discard else "wake" if wake else "retry", only_dead=True)
    await _apply_to_group(store, action, chosen, "deleted" if discard else "retried", yes)


async def _apply_to_group(
    store: JobStore, action: JobAction, group_id: str, past: str, yes: bool
) -> None:
    """Confirm and apply an action on an error group. `past` says what is done to its jobs."""
    is_retry = action.verb == "retry"
    selected = ErrorGroupJobs(store.job_space, action, group_id)
    plan = await confirm_plan(store.job_space, selected.plan, return_plan, yes)
    count = 0
    left = 0
    after = ""
    while True:
        statuses, after = await selected.find_page(after, plan.revision)
        ids = [job.id for job in statuses]
        if is_retry:
            await announce_restarts(store.job_space, ids)
        refusals = await action.apply_to_all(store, ids)
        announce(refusals.values())
        left += len(refusals)
        count += len(statuses)
        if not after:
            break
    if action.verb == "end-retries":
        if not count:
            raise NotDone(f"no job is retrying with the error {group_id}; see `coord errors`")
        click.echo(f"ended the retries of {count - left} jobs")
    else:
        click.echo(f"{past} {count - left} jobs")
    if left:
        command = "end-retries" if action.verb == "end-retries" else "retry"
        advice = f"see `coord job {command} --help`"
        if is_retry:
            advice += f". If they are no longer needed, run `coord errors --discard {group_id}`"
        raise Refused(f"{left} jobs were not {past}; {advice}")
