"""`coord worker`: the group, whose commands are imported on use so that a worker starts sooner."""

import click

from coord.cli.lazy_commands import LazyCommands

_IN_OTHER_MODULES = {
    "start": "worker_start:start",
    "list": "worker_commands:list_",
    "show": "worker_commands:show",
    "drain": "worker_commands:drain",
    "stop": "worker_commands:stop",
    "reload": "worker_commands:reload",
    "resize": "worker_commands:resize",
}


@click.group(name="worker", commands=LazyCommands("coord.cli.jobs.workers", _IN_OTHER_MODULES))
def worker() -> None:
    """Start and manage workers.

    \b
    Example:
        coord worker start -A shop.jobs:app -c 4 &
        coord worker list
    """
