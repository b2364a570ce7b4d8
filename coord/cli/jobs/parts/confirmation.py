"""Asks for confirmation before something is deleted or replaced, and says how much."""

import sys
from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path

import click

from coord.errors import NotDone
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.job import JobId

REASON = click.option("--reason", required=True, help="Reason to record with your name.")
YES = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
FORCE_RETRY = click.option(
    "--force",
    is_flag=True,
    help="Include runs of paused, removed or corrected schedules, and expired or replaced jobs.",
)


def confirm(what: str, yes: bool) -> None:
    """Ask for confirmation of `what`, unless `yes` is set.

    Raises:
        UsageError: there is no terminal to ask on.
        Abort: the answer is no.
    """
    if yes:
        return
    if not sys.stdin.isatty():
        raise click.UsageError(
            f"this would {what}; confirm with --yes", click.get_current_context()
        )
    click.confirm(f"This will {what}. Continue?", abort=True, err=True)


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
            out.write(data)
    except OSError as error:
        raise NotDone(f"cannot write {file}: {error.strerror}") from None
