"""Asks for confirmation before something is deleted or replaced, and says how much."""

import sys
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import click

from coord.cli.confirmation import YES as YES
from coord.cli.confirmation import confirm as confirm
from coord.errors import NotDone, Refused
from coord.process.terminal import escaped_for
from coord.workers.actions.plan import Plan, Planner, StalePlan, apply_confirmed
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import STARTS_AGAIN
from coord.workers.jobs.queries.undos import find_undone_jobs
from coord.workers.jobs.role_fallback import if_permitted
lazy from coord.workers.actions.jobs import Action, JobAction, plan_for_ids

REASON = click.option("--reason", required=True, help="Reason to record with your name.")
FAILED_JOBS = click.option("--failed", is_flag=True, help="Retry only the failed jobs instead.")
INTERRUPTED_JOBS = click.option(
    "--interrupted",
    is_flag=True,
    help="Repeat only the jobs that were stopped while they ran. They may have had their effect.",
)
FORCE_RETRY = click.option(
    "--force",
    is_flag=True,
    help="Include runs of paused, removed or corrected schedules, and expired or replaced jobs.",
)


async def confirm_plan[T](
    job_space: JobSpace,
    planner: Planner,
    apply: Callable[[JobSpace, Plan], Awaitable[T]],
    yes: bool,
) -> T:
    """Show the plan of an action, and apply it once it is confirmed; ask again if it has changed.

    With `yes`, the action is applied without a question, and reports any refusal itself.

    Raises:
        Refused: the action is impossible or would have no effect.
        UsageError, Abort: as for `confirm`.
    """
    plan = await planner(0)
    if yes:
        return await apply(job_space, plan)
    while not plan.refusal:
        announce(plan.lines)
        confirm(plan.question[0].lower() + plan.question[1:].removesuffix("?"), yes)
        try:
            return await apply_confirmed(job_space, plan.token, planner, apply)
        except StalePlan as stale:
            announce(["Something has changed, and nothing was done."])
            plan = stale.plan
    raise Refused(plan.refusal)


async def confirm_for_jobs(
    job_space: JobSpace, ids: Sequence[JobId], yes: bool, verb: Action, **options: Any
) -> None:
    """Return once the plan of an action on these jobs is confirmed; see `JobAction`."""
    if yes:  # the plan would read every job again
        return
    action = JobAction(verb, **options)
    await confirm_plan(job_space, partial(plan_for_ids, job_space, action, ids), return_plan, yes)


async def confirm_restarts(job_space: JobSpace, ids: Sequence[JobId], yes: bool) -> None:
    """Name the jobs that a retry would start from the beginning, and ask if there is a terminal.

    Raises:
        Abort: the answer is no.
    """
    if await announce_restarts(job_space, ids) and sys.stdin.isatty():
        confirm("repeat work that was undone", yes)


async def announce_restarts(job_space: JobSpace, ids: Sequence[JobId]) -> bool:
    """Name the jobs that a retry would start from the beginning; return whether there are any."""
    undone: list[JobId] = []
    with if_permitted():
        undone = await find_undone_jobs(job_space, ids)
    announce(f"Job {job_id} was undone, so it {STARTS_AGAIN}." for job_id in undone)
    return bool(undone)


async def return_plan(job_space: JobSpace, plan: Plan) -> Plan:
    """The `apply` of a command that makes its changes itself, after the confirmation."""
    return plan


def announce(lines: Iterable[str]) -> None:
    """Say what a repair is about to do."""
    for line in lines:
        click.echo(line, err=True)


async def for_all_possible(
    ids: Sequence[JobId], change: Callable[[JobId], Awaitable[object]]
) -> int:
    """Change some jobs; name those that cannot be retried, and return their number."""

    async def is_left(job_id: JobId) -> bool:
        try:
            await change(job_id)
        except NotReplayable as error:
            click.echo(str(error), err=True)
            return True
        return False

    return sum(await with_each(ids, is_left))


def write_file(file: str, data: bytes, yes: bool) -> None:
    """Write a file, or standard output for "-"; one that exists is replaced after `confirm`."""
    if file != "-" and Path(file).exists():
        confirm(f"replace {file}", yes)
    try:
        with click.open_file(file, "wb") as out:
            out.write(escaped_for(out, data))
    except OSError as error:
        raise NotDone(f"cannot write {file}: {error.strerror}") from None
