"""The options that say what clean-ups have deleted, for all commands that continue a pipeline."""

from collections.abc import Callable, Mapping
from typing import Any

import click

_REMOVED = click.option(
    "--removed",
    multiple=True,
    metavar="STAGE",
    help="A stage whose output was deleted by a cleanup and must be recreated. May be repeated.",
)
_NOTHING = click.option(
    "--nothing-removed",
    is_flag=True,
    help="Confirm that the cleanup deleted nothing that is still needed.",
)


def removed_options[F: Callable[..., Any]](command: F) -> F:
    """Give a command --removed and --nothing-removed."""
    return _REMOVED(_NOTHING(command))


def removed_stages(options: Mapping[str, Any]) -> tuple[str, ...] | None:
    """Return the stages that these options name; None if neither is given."""
    if options["removed"] and options["nothing_removed"]:
        raise click.UsageError("give only one of --removed and --nothing-removed")
    return options["removed"] or (() if options["nothing_removed"] else None)
