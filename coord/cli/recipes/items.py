"""`coord items`: queues of plain items, for shell scripts and programs without jobs."""

import click

from coord.cli.recipes.gate_commands import gate
from coord.cli.recipes.queue_items import discard, put, revive, take
from coord.cli.recipes.queue_items import items as list_items


@click.group(
    name="items",
    commands={
        "put": put,
        "take": take,
        "list": list_items,
        "gate": gate,
        "revive": revive,
        "discard": discard,
    },
)
def items() -> None:
    """Add items to plain queues and take them out.

    These queues are separate from job queues. For job queues, use `coord queue`.

    \b
    Example:
        coord items put mail 'to: ann' 'to: bob'
        coord items take mail --count 0 --exec sendmail -t
        coord items list
    """
