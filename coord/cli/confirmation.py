"""Asks a person to confirm an action, unless `--yes` is given."""

import sys

import click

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
