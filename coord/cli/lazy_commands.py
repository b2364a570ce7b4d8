"""Imports a command only when it is used, because imports take most of a command's time."""

from collections import UserDict
from typing import Any

import click

from coord.process.event_log import import_plain_structlog
from coord.process.quick_imports import import_permanently

# The processes of these commands log with structlog, and run no code of users.
_LOGGING = ("coord.cli.dev", "coord.cli.jobs.workers.worker_start", "coord.cli.nodes.serve")


class LazyCommands(UserDict[str, Any]):
    """The `commands` of a click group. Each is a command, or `module:attribute` in `package`."""

    def __init__(self, package: str, places: dict[str, str]) -> None:
        super().__init__({name: f"{package}.{place}" for name, place in places.items()})

    def __getitem__(self, name: str) -> click.Command:
        command: str | click.Command = self.data[name]
        return import_command(command) if isinstance(command, str) else command


def import_command(place: str) -> click.Command:
    """Return the command at `module:attribute`."""
    module, _, name = place.partition(":")
    if module in _LOGGING:
        import_plain_structlog()
    command: click.Command = getattr(import_permanently(module), name)
    return command
