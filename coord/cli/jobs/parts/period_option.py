"""`--period`, which names a schedule's run by the date of its data instead of by `--due`."""

import click

from coord.workers.schedules.manual_runs.days import find_due_for_period
from coord.workers.schedules.store import ScheduleStore

PERIOD = click.option(
    "--period", metavar="DAY", help="Instead of --due: the date of the data that the run covers."
)


async def resolve_due(store: ScheduleStore, name: str, due: str | None, period: str | None) -> str:
    """Return the day or scheduled time that exactly one of `--due` and `--period` names."""
    if due is not None and period is None:
        return due
    if period is not None and due is None:
        return await find_due_for_period(store._context, name, period)
    raise click.UsageError("give either --due or --period")
