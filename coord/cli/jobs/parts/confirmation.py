"""Asks for confirmation before something is deleted or replaced, and says how much."""

import sys
from collections.abc import Iterable
from pathlib import Path

import click

from coord.errors import NotDone
from coord.workers.errors import Repetition

REASON = click.option("--reason", required=True, help="Why; it is recorded with your name.")
YES = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")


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


def announce(lines: Iterable[str], *, yes: bool = False) -> None:
    """Say what a repair is about to do; on a terminal, ask before it repeats what is done.

    Raises:
        Abort: the answer is no.
    """
    for line in lines:
        is_repetition = isinstance(line, Repetition)
        click.echo(f"warning: {line}" if is_repetition else line, err=True)
        if is_repetition and not yes and sys.stdin.isatty():
            click.confirm("Repeat them?", abort=True, err=True)


def write_file(file: str, data: bytes, yes: bool) -> None:
    """Write a file, or standard output for "-"; one that exists is replaced after `confirm`."""
    if file != "-" and Path(file).exists():
        confirm(f"replace {file}", yes)
    try:
        with click.open_file(file, "wb") as out:
            out.write(data)
    except OSError as error:
        raise NotDone(f"cannot write {file}: {error.strerror}") from None
