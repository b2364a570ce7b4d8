"""`coord demo`: demonstrations."""

import click

from coord.cli.lazy_commands import LazyCommands

_IN_OTHER_MODULES = {
    "index": "index_command:index",
    "search": "search_command:search",
    "texts": "texts_command:texts",
}


@click.group(name="demo", commands=LazyCommands("coord.cli.demo", _IN_OTHER_MODULES))
def demo() -> None:
    """Run demonstrations. They start their own cluster, and remove it afterwards.

    \b
    Example:
        coord demo index
        coord demo texts poems
        coord demo index --corpus poems --keep found
        coord demo search found 明月
    """
