"""`coord pipeline approve` and `reject`: a reviewer's decision about the results of a run."""

import click

from coord.cli.jobs.parts.approval_options import ALLOW_OUTDATED, IF_RETRIES
from coord.cli.jobs.parts.confirmation import REASON
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.jobs.parts.period_option import PERIOD, resolve_due
from coord.cli.output import Format, print_result, write_out
from coord.process.user import this_person
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.gating.approve import check_is_approval
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.manual_runs.days import find_run_to_review
from coord.workers.schedules.store import ScheduleStore

_DUE = click.option(
    "--due", metavar="DAY", help="The day of a run. ID is then its schedule's name."
)
_BY = click.option("--by", default="", help="Name to record. Default: the current user.")


@click.command(name="approve")
@click.argument("id_", metavar="ID")
@click.argument("name")
@_DUE
@PERIOD
@click.option("--message", default="", help="A comment.")
@_BY
@IF_RETRIES
@ALLOW_OUTDATED
@write_out()
@with_job_store
async def approve(
    store: JobStore,
    form: Format,
    id_: str,
    name: str,
    due: str | None,
    period: str | None,
    message: str,
    by: str,
    if_retries: int | None,
    allow_outdated: bool,
) -> None:
    """Approve the results that wait for an approval.

    NAME is the name of the approval. It is accepted only when the earlier stages have ended, and
    the run is neither outdated nor replaced. It must be given again if their results are
    recomputed. `coord pipeline show` says what will happen.

    \b
    Example:
        coord pipeline approve ID release --message "checked by ann"
        coord pipeline approve nightly release --period 2026-11-20
    """
    id_ = await _find_pipeline(store, id_, due, period)
    pipelines = PipelineStore(store.job_space)
    check_is_approval(await pipelines.spec(id_), name)
    by = by or await user_of(store.client) or this_person()
    await pipelines.signal(
        id_, name, message, by, if_retries=if_retries, allow_outdated=allow_outdated
    )
    _print_decision(form, id_, name, "approved")


@click.command(name="reject")
@click.argument("id_", metavar="ID")
@click.argument("name")
@_DUE
@PERIOD
@REASON
@_BY
@IF_RETRIES
@write_out()
@with_job_store
async def reject(
    store: JobStore,
    form: Format,
    id_: str,
    name: str,
    due: str | None,
    period: str | None,
    reason: str,
    by: str,
    if_retries: int | None,
) -> None:
    """Reject the results that wait for an approval.

    NAME is the name of the approval. Its stage and the stages that need it do not run, but cleanup
    stages do. If the schedule has `recompute`, the next correction starts a new run, which asks
    again and ignores its gate's deadline. To undo the rejection, use `coord pipeline retry ID`.

    \b
    Example:
        coord pipeline reject ID release --reason "north has sent last week's file"
    """
    id_ = await _find_pipeline(store, id_, due, period)
    pipelines = PipelineStore(store.job_space)
    await pipelines.reject(id_, name, reason, by=by or this_person(), if_retries=if_retries)
    _print_decision(form, id_, name, "rejected")


async def _find_pipeline(store: JobStore, id_: str, due: str | None, period: str | None) -> str:
    """Return `id_`, or with a day the unfinished run of the schedule that has this name."""
    if due is None and period is None:
        return id_
    schedules = ScheduleStore(store.job_space)
    day = await resolve_due(schedules, id_, due, period)
    return await find_run_to_review(schedules._context, id_, day)


def _print_decision(form: Format, pipeline: str, name: str, decision: str) -> None:
    print_result(form, {"id": pipeline, "name": name}, f"{name} is {decision}")
