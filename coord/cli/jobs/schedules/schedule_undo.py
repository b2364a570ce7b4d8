"""The `coord schedule` commands undo, actions and removed, and how an action on many is shown."""

from collections.abc import Sequence

import click

from coord.cli.jobs.parts.schedule_store import STOP_RUNS, print_edit, signed, warn, with_schedules
from coord.cli.output import Format, Table, print_result, write_out
from coord.errors import Refused
from coord.workers.formatting.schedule_text import changes, rule_text, who
from coord.workers.json_form import as_json
from coord.workers.schedules.bulk_actions.actions import ActionResult
from coord.workers.schedules.edits.removed import RemovedSchedule
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.times import iso

NAMES_SHOWN = 3


@click.command(name="undo")
@click.argument("name", required=False)
@click.option(
    "--to",
    type=click.IntRange(0),
    help="Number of the version to restore; 0 for the state before the first.",
)
@click.option("--action", metavar="ID", help="Undo a bulk action; see `actions`.")
@click.option(
    "--next-period/--send-again",
    default=True,
    help="Whether an occurrence that has already run stays done (the default), or runs again "
    "at its new time.",
)
@click.option("--dry-run", is_flag=True, help="Only show what would change.")
@STOP_RUNS
@signed
@write_out()
@with_schedules
async def undo(
    store: ScheduleStore,
    form: Format,
    name: str | None,
    to: int | None,
    action: str | None,
    next_period: bool,
    dry_run: bool,
    stop_runs: bool,
    by: str,
    why: str,
) -> None:
    """Undo a schedule edit or a bulk action.

    With NAME, restores the schedule's previous settings, and keeps its pauses and skips. Repeat the
    command to go back further. Directly after `resume` or `skip --clear`, it reverts that command.

    With --action, reverts a bulk action, including a bulk pause or skip. Changes that others have
    made since are kept. `coord schedule actions` lists the IDs.

    \b
    Example:
        coord schedule undo report
        coord schedule undo report --to 3
    """
    if (name is None) == (action is None) or (action and to is not None):
        raise click.UsageError("give either a schedule, perhaps with --to, or --action")
    if stop_runs and not action:
        raise click.UsageError("--stop-runs needs --action; see `coord schedule stop-runs`")
    if dry_run:
        await _show_plans(store, form, name or "", to, action, next_period=next_period)
        if stop_runs:
            warn("--stop-runs would also cancel the unfinished and dead runs of these schedules")
    elif action is not None:
        done = await store.undo_action(
            action, by=by, why=why, next_period=next_period, stop_runs=stop_runs
        )
        print_action(form, done, "undone")
    elif name is not None:
        revision = await store.undo(name, to=to, by=by, why=why, next_period=next_period, warn=warn)
        print_edit(form, name, revision, "undone")


async def _show_plans(
    store: ScheduleStore,
    form: Format,
    name: str,
    to: int | None,
    action: str | None,
    *,
    next_period: bool,
) -> None:
    if action is None:
        plans = [await store.plan_restore(name, to=to, next_period=next_period)]
    else:
        plans = [*await store.plan_undo(action, next_period=next_period)]
    rows = []
    for plan in plans:
        if plan.error is not None:
            raise plan.error
        what = ", ".join(changes(plan.before, plan.after, redact=True)) or "no change"
        if plan.what == "stop runs" or (plan.before is None) != (plan.after is None):
            what = (
                "comes back" if not plan.before else "is removed" if not plan.after else plan.what
            )
        rows.append((plan.name, f"left alone: {plan.left}" if plan.left else what))
        for text in plan.warnings:
            warn(f"{plan.name}: {text}")
    _print_rows(form, ("name", "change"), rows)


@click.command(name="actions")
@write_out()
@with_schedules
async def actions(store: ScheduleStore, form: Format) -> None:
    """List the bulk actions of the last 30 days.

    The newest action comes first.

    Undo an action with `coord schedule undo --action ID`.

    \b
    Example:
        coord schedule actions
    """
    records = [action async for action in store.actions()]

    def print_text() -> None:
        rows = [
            (
                *(action.id, iso(action.at_unix_ms), who(action.by, action.user), action.what),
                " ".join(action.names[:NAMES_SHOWN])
                + (f" and {action.count - NAMES_SHOWN} more" if action.count > NAMES_SHOWN else ""),
                *("undone" if action.undone_by else action.state, action.why),
            )
            for action in records
        ]
        _print_rows(form, ("id", "time", "by", "what", "schedules", "state", "why"), rows)

    print_result(form, map(as_json, records), print_text)


@click.command(name="removed")
@write_out()
@with_schedules
async def removed(store: ScheduleStore, form: Format) -> None:
    """List the removed schedules, newest first. `coord schedule undo NAME` restores one.

    \b
    Example:
        coord schedule removed
    """
    removals = list[RemovedSchedule]()
    after = None
    while after != 0:
        page = await store.removed(after=after or 0, limit=1_000)
        removals = [*removals, *page.schedules]
        after = page.after
    rows = [
        (
            *(
                removal.schedule.name,
                removal.schedule.title,
                removal.schedule.runs,
                rule_text(removal.schedule.rule),
            ),
            iso(removal.removal.at_unix_ms) if removal.removal.at_unix_ms else "",
            *(
                who(removal.removal.by, removal.removal.user),
                removal.removal.why,
                removal.removal.action,
            ),
        )
        for removal in removals
    ]
    _print_rows(form, ("name", "title", "job", "rule", "removed", "by", "why", "action"), rows)


def print_action(form: Format, result: ActionResult, what: str) -> None:
    """Print what an action on many has done.

    Raises:
        Refused: it has failed for some schedules.
    """
    failed = {name: str(error) for name, error in result.failed.items()}
    shown = {"action": result.id, "done": result.done, "left": {**result.left}}
    data = shown | {"failed": failed, "warnings": result.warnings}

    def print_text() -> None:
        rows = [(name, what) for name in result.done]
        rows += [(name, f"left alone: {why}") for name, why in result.left.items()]
        _print_rows(
            form, ("name", "what"), rows + [(name, f"failed: {failed[name]}") for name in failed]
        )
        for text in result.warnings:
            warn(text)
        if result.id:
            click.echo(f"to undo it: coord schedule undo --action {result.id}", err=True)

    print_result(form, data, print_text)
    if failed:
        raise Refused(f"the action failed for {len(failed)} of the schedules")


def _print_rows(form: Format, columns: tuple[str, ...], rows: Sequence[tuple[str, ...]]) -> None:
    print_result(
        form,
        (dict(zip(columns, row, strict=True)) for row in rows),
        ("  ".join(filter(None, row)) for row in rows),
        Table(columns, rows),
    )
