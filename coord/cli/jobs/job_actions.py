"""`coord job cancel`, `retry`, `end-retries` and `delete`."""

from collections.abc import Sequence

import click
from attrs import evolve

from coord.cli.jobs.parts.confirmation import (
    FAILED_JOBS,
    FORCE_RETRY,
    INTERRUPTED_JOBS,
    YES,
    announce,
    confirm_for_jobs,
    confirm_plan,
    confirm_restarts,
    return_plan,
)
from coord.cli.jobs.parts.job_store import JOB_ID, JOB_OR_ROW_ID, with_job_store
from coord.cli.jobs.parts.skipped_undos import warn_of_skipped_undos
from coord.cli.output import Format, print_result, write_out
from coord.errors import Refused
from coord.workers.actions.plan import Plan
from coord.workers.jobs.families.stops import select_kind
from coord.workers.jobs.job import JobId
from coord.workers.jobs.operations.cancellation import WAITING
from coord.workers.jobs.operations.counted_cancellation import cancel_and_count, find_to_cancel
from coord.workers.jobs.operations.ids import is_row_id, resolved
from coord.workers.jobs.operations.purge import end_each
from coord.workers.jobs.operations.tag_cancellation import TagCancellation
from coord.workers.jobs.queries.lookup import find_moved
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.job_repair import plan_job_retry
lazy from coord.workers.actions.approvals import with_job_approvals
lazy from coord.workers.actions.jobs import JobAction, plan_for_tag


@click.command(name="cancel")
@click.argument("job_ids", type=JOB_OR_ROW_ID, nargs=-1, metavar="[ID]...")
@click.option(
    "--all-of", "queue", metavar="QUEUE", help="Cancel all unfinished jobs of this queue."
)
@click.option("--tag", help="Cancel the jobs of all queues that have exactly this tag.")
@click.option("--reason", default="", help="Reason to record.")
@click.option("--now", is_flag=True, help="End durable functions without undoing their work.")
@YES
@write_out()
@with_job_store
async def cancel(
    store: JobStore,
    form: Format,
    job_ids: Sequence[str],
    queue: str | None,
    tag: str | None,
    reason: str,
    now: bool,
    yes: bool,
) -> None:
    """Cancel jobs.

    Waiting jobs are cancelled immediately. For a running job, coord asks its worker to stop it.
    The jobs that a job has spawned are stopped too, even if it has succeeded.

    Prints each ID and its state: cancelled, running (the worker was asked to stop it), or the final
    state of a job that had already ended. A durable function runs its undos before it ends, unless
    you pass --now. The numbers of stopped descendants and spared jobs go to standard error.

    \b
    Example:
        coord job cancel mail:5000000000000012a0000 --reason "wrong address"
        coord job cancel --all-of mail --yes
        coord job cancel --tag customer:acme
    """
    if sum(map(bool, (job_ids, queue, tag is not None))) != 1:
        raise click.UsageError("pass job IDs, or use --all-of QUEUE or --tag TAG")

    if tag is not None:
        await _cancel_tag(store, form, tag, reason, now=now, yes=yes)
        return
    for row_id in filter(is_row_id, job_ids):
        state = await store.cancel(row_id, reason, now=now)
        _print_state(await resolved(store.job_space, row_id), state, form)
    ids = [job_id for job_id in job_ids if isinstance(job_id, JobId)]
    if queue:
        states = (State.RUNNING, *WAITING)
        statuses = [status for state in states async for status in store.every(queue, state)]
        if not statuses:
            await _report_empty_queue(store, queue)
            return
        ids = [status.id for status in statuses]
        await confirm_for_jobs(store.job_space, ids, yes, "cancel", skips_undos=now)
    else:
        statuses = await find_to_cancel(store.job_space, set(ids))

    async def cancel_one(job_id: JobId) -> None:
        _print_state(job_id, await store._cancel(job_id, reason, now=now), form)

    async def cancel_all() -> None:
        remaining_ids = dict.fromkeys(ids)
        async for job_id, state in store._cancel_together(ids, reason, now=now):
            del remaining_ids[job_id]
            _print_state(job_id, state, form)
        await end_each(store.job_space, [*remaining_ids], cancel_one)

    _, reach = await cancel_and_count(store.job_space, statuses, cancel_all, now=now)
    _announce_counts(reach.descendants, reach.spared, 0, is_partial=reach.is_partial)


async def _cancel_tag(
    store: JobStore, form: Format, tag: str, reason: str, *, now: bool, yes: bool
) -> None:
    job_space = store.job_space
    cancellation = TagCancellation.of_tag(job_space, tag, now=now)

    async def make_plan(_: int) -> Plan:
        plan = await plan_for_tag(JobAction("cancel", skips_undos=now), cancellation, tag, 0)
        plan = evolve(plan, revision=0, only_stops=True)
        return await with_job_approvals(job_space, plan, plan.prepared)

    if not yes:
        await confirm_plan(job_space, make_plan, return_plan, yes)
    result = await store._cancel_tagged(tag, reason, now=now, by="")
    for job_id, state in result.items():
        _print_state(job_id, state, form)
    _announce_counts(result.descendants, result.spared, result.dead)
    if not (result or result.dead or result.descendants or result.spared):
        announce([f"No unfinished job has the tag {tag!r}."])
    announce(f"coord: {warning}" for warning in result.warnings)


async def _report_empty_queue(store: JobStore, queue: str) -> None:
    if queue not in await store.queues():
        raise Refused(f"there is no queue named {queue!r}; `coord queue list` shows all queues")
    announce([f"The queue {queue} has no unfinished jobs."])


def _announce_counts(descendants: int, spared: int, dead: int, *, is_partial: bool = False) -> None:
    counts = {
        "Descendants stopped": descendants,
        "Dead jobs excluded from retries": dead,
        "Jobs spared, which can still run": spared,
    }
    at_least = "at least " if is_partial else ""
    announce(f"{label}: {at_least}{count:,}" for label, count in counts.items() if count)


@click.command(name="continue")
@click.argument("job_id", type=JOB_ID, metavar="ID")
@FAILED_JOBS
@INTERRUPTED_JOBS
@write_out()
@with_job_store
async def continue_(
    store: JobStore, form: Format, job_id: JobId, failed: bool, interrupted: bool
) -> None:
    """Start the spawned jobs that a cancellation has stopped.

    They keep their arguments, and finished jobs do not run again. `coord job show` shows the
    progress.

    \b
    Example:
        coord job continue default:5000000000000012a0000
        coord job continue default:5000000000000012a0000 --failed
    """
    await store.continue_descendants(job_id, failed=failed, interrupted=interrupted)
    kind = select_kind(failed=failed, interrupted=interrupted)
    print_result(
        form, {"id": str(job_id), "continued": kind}, f"{job_id}: starting the {kind} jobs"
    )


@click.command(name="retry")
@click.argument("job_ids", type=JOB_ID, nargs=-1, required=True, metavar="ID...")
@click.option(
    "--undo",
    is_flag=True,
    help="Only run a durable function's remaining undos.",
)
@FORCE_RETRY
@YES
@write_out()
@with_job_store
async def retry(
    store: JobStore, form: Format, job_ids: Sequence[JobId], undo: bool, force: bool, yes: bool
) -> None:
    """Run dead jobs again.

    Each job returns to its original position in the queue, and its attempt count is reset to 0.

    A durable function continues at the step that failed; its finished steps are not repeated,
    unless they were undone. Deploy the fix first.

    To retry all jobs with the same error, use `coord errors --retry`. For all dead jobs in a queue,
    use `coord queue replay`.

    \b
    Example:
        coord job retry mail:5000000000000012a0000
    """
    if not undo:
        await confirm_restarts(store.job_space, job_ids, yes)
    for job_id in job_ids:
        if not undo and (repair := await plan_job_retry(store.job_space, job_id)):
            announce(repair.lines)
        await store.replay(job_id, undo=undo, force=force)
        status = await store.find(job_id)
        _print_state(job_id, status.state if status else State.READY, form)


@click.command(name="end-retries")
@click.argument("job_ids", type=JOB_ID, nargs=-1, required=True, metavar="ID...")
@write_out()
@with_job_store
async def end_retries(store: JobStore, form: Format, job_ids: Sequence[JobId]) -> None:
    """Give up on failing or suspended jobs.

    Each job makes one last attempt now, or after the attempt that is running. If that fails too,
    the job is dead, and its parent, pipeline and order key react as they do to any failure. A
    durable function gets the error of its failing step, and may run its undos. A suspended
    function is dead without another attempt, and its undos do not run.

    For all jobs with the same error, use `coord errors --end-retries`.

    \b
    Example:
        coord job end-retries mail:5000000000000012a0000
    """
    for job_id in job_ids:
        await store.end_retries(job_id)
        text = f"{job_id}: the next attempt is the last; a suspended function ends without one"
        print_result(form, {"id": str(job_id), "retries_ended": True}, text)


@click.command(name="delete")
@click.argument("job_ids", type=JOB_ID, nargs=-1, required=True, metavar="ID...")
@YES
@write_out()
@with_job_store
async def delete(store: JobStore, form: Format, job_ids: Sequence[JobId], yes: bool) -> None:
    """Permanently delete dead jobs.

    Later jobs with the same order key can then run.

    If any of the jobs is not dead, nothing is deleted. To stop an unfinished job, use `coord job
    cancel`. To remove all jobs in one state, use `coord queue purge`.

    \b
    Example:
        coord job delete mail:5000000000000012a0000 --yes
    """
    statuses = [await find_moved(store.job_space, job_id) for job_id in job_ids]
    wanted = {status.id: status.state for status in statuses}
    for job_id, state in wanted.items():
        if state is not State.DEAD:
            raise Refused(f"job {job_id} is {state.label}; only dead jobs can be deleted")
    await warn_of_skipped_undos(
        store.job_space, [(job_id.queue, job_id.item) for job_id in wanted], [State.DEAD]
    )
    await confirm_for_jobs(store.job_space, list(wanted), yes, "delete", only_dead=True)
    for job_id in wanted:
        await store.delete(job_id, only_dead=True)
        print_result(form, {"id": str(job_id), "deleted": True}, f"{job_id} deleted")


def _print_state(job_id: JobId, state: State, form: Format) -> None:
    print_result(form, {"id": str(job_id), "state": state.value}, f"{job_id} {state.label}")
