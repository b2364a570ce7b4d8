"""`coord items`: queues of plain items, for shell scripts and programs without jobs."""

import click

from coord.cli.recipes.gate_commands import gate
from coord.cli.recipes.queue_items import items as list_items
from coord.cli.recipes.queue_items import put, take


@click.group(name="items", commands={"put": put, "take": take, "list": list_items, "gate": gate})
def items() -> None:
    """Add items to plain queues and take them out.

    These queues are separate from job queues. For job queues, use `coord queue`.

    \b
    Example:
        coord items put mail 'to: ann' 'to: bob'
        coord items take mail --count 0 --exec sendmail -t
        coord items list
    """
