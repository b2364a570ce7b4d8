"""`coord schedule occurrences`: send, skip, move or restore lines of a day's list."""

from typing import Any, get_args

import click
import msgspec
from attrs import evolve

from coord.cli.jobs.parts.confirmation import YES, confirm_plan
from coord.cli.jobs.parts.schedule_store import signed, warn, with_schedules
from coord.cli.jobs.schedules.schedule_day import day_filters, read_day, report_omissions
from coord.cli.output import Format, Table, print_result, write_out
from coord.errors import Refused
from coord.workers.actions.plan import Plan
from coord.workers.actions.schedule_runs import apply_to_occurrences, plan_occurrences
from coord.workers.schedules.bulk_actions.occurrence_actions import (
    OccurrenceAction,
    OccurrenceResult,
)
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.times import iso

_DONE = {"send": "started", "skip": "skipped", "move": "moved", "restore": "restored"}


@click.command(name="occurrences")
@click.argument("action", type=click.Choice(get_args(OccurrenceAction)))
@click.argument("selection", metavar="DAY|ID...", nargs=-1, required=True)
@day_filters
@click.option("--to", metavar="DAY|TIME", help="For move: 2031-12-27, or 2031-12-27T08:00.")
@click.option("--again", is_flag=True, help="For send: include those that already succeeded.")
@click.option("--dry-run", is_flag=True, help="Only show what would happen.")
@YES
@signed
@write_out()
@with_schedules
async def occurrences(
    store: ScheduleStore,
    form: Format,
    action: OccurrenceAction,
    selection: tuple[str, ...],
    zone: str,
    text: str,
    outcomes: tuple[str, ...],
    name: str,
    overdue: bool,
    dry_run: bool,
    yes: bool,
    **options: Any,
) -> None:
    """Send, skip, move or restore single occurrences.

    A DAY selects the lines that `coord schedule day` lists with the same filters. An ID is the
    field `occurrence` in its JSON output. The settings of the schedules do not change.

    A move to a day keeps the time of day. The action restore undoes a skip or a move. The exit
    code is 1 if nothing matches, or if any occurrence is rejected; the others are still changed.

    \b
    Example:
        coord schedule occurrences send today --outcome failed --outcome missed --yes
        coord schedule occurrences move 2031-12-25 --to 2031-12-27 --zone Europe/London
        coord schedule occurrences skip tomorrow --name lunch --why "kitchen closed"
        coord schedule occurrences skip today --overdue --why "sent before the restore"
    """
    ids = [word for word in selection if "/" in word]
    for day in (word for word in selection if "/" not in word):
        page = await read_day(
            store, day, zone, text=text, outcomes=outcomes, name=name, overdue=overdue
        )
        report_omissions(page)
        zone = page.zone
        ids += [
            due.occurrence for due in page.due_times if due.occurrence and not due.moved_to_unix_ms
        ]
    if not ids:
        raise Refused("no occurrence matches; `coord schedule day` lists those of a day")
    verb = f"would be {_DONE[action]}"

    async def planner(_: int) -> Plan:
        plan = await plan_occurrences(store, action, ids, zone=zone, **options)
        return evolve(plan, notes=["  ".join(row) for row in _rows(plan.prepared, verb, zone)])

    result = await store.act_on_occurrences(action, ids, zone=zone, dry_run=True, **options)
    if result.done and not dry_run:
        result = await confirm_plan(
            store.job_space,
            planner,
            lambda _, plan: apply_to_occurrences(store, plan, action, zone=zone, **options),
            yes,
        )
        verb = _DONE[action]
    print_result(
        form,
        lambda: msgspec.to_builtins(result),
        lambda: ("  ".join(row) for row in _rows(result, verb, zone)),
        lambda: Table(("name", "time", "result"), _rows(result, verb, zone)),
    )
    for warning in result.warnings:
        warn(warning)
    if result.action:
        click.echo(f"to undo this: coord schedule undo --action {result.action}", err=True)
    if result.rejected:
        raise click.exceptions.Exit(1)


def _rows(result: OccurrenceResult, verb: str, zone: str) -> list[tuple[str, str, str]]:
    rows = []
    for outcome in (*result.done, *result.rejected):
        time = iso(outcome.before_unix_ms, zone) if outcome.before_unix_ms else outcome.occurrence
        text = f"{verb} to {iso(outcome.after_unix_ms, zone)}" if outcome.after_unix_ms else verb
        if outcome.reason:
            hint = "; --again repeats it" if outcome.needs_again else ""
            text = f"rejected: {outcome.reason}{hint}"
        rows.append((outcome.name, time, text))
    return rows
