"""Asks for confirmation before something is deleted, and says how much."""

import sys

import click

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
