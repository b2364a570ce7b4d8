"""Warns when a command changes the embedded store.

Commands without an endpoint use it. A user who meant a cluster would not notice otherwise, because
the command succeeds.
"""

import os

import click

from coord.client.config.settings import ENDPOINTS_VARIABLE, endpoints_to_connect, own_store

HELPER = "store-declarations"
_READ_ONLY = frozenset(
    {
        *("activity", "dead", "errors", "explain", "follow", "get", "health", "history", "list"),
        *("logs", "next", "progress", "save", "show", "status", "top", "ttl", "wait", "watch"),
    }
)
"""Read-only commands, by the last word of their names.

The doctor is not among them, because its "nothing is wrong" would hide a forgotten address.
"""


def warn_own_store(endpoints: str | None) -> None:
    """Print a warning if no endpoint is named, unless the command is read-only.

    Raises:
        Misuse: no endpoint is named, and the embedded store may not be used.
    """
    context = click.get_current_context(silent=True)
    name = context.info_name if context is not None else None
    if (
        not endpoints_to_connect(endpoints, os.environ)
        and name not in _READ_ONLY
        and not is_helper()
    ):
        warning = (
            f"neither --endpoints nor {ENDPOINTS_VARIABLE} names a cluster; using {own_store()}"
        )
        click.echo(f"coord: {warning}", err=True)


def is_helper() -> bool:
    """Return whether a worker has started this command, and has said itself which store it uses."""
    context = click.get_current_context(silent=True)
    return context is not None and context.command.name == HELPER
