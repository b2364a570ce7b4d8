"""`coord demo`: demonstrations."""

import click

from coord.cli.demo.index.command import index
from coord.cli.demo.search_command import search
from coord.cli.demo.texts_command import texts


@click.group(name="demo")
def demo() -> None:
    """Run demonstrations. They start their own cluster, and remove it afterwards.

    \b
    Example:
        coord demo index
        coord demo texts poems
        coord demo index --corpus poems --keep found
        coord demo search found 明月
    """


demo.add_command(index)
demo.add_command(search)
demo.add_command(texts)
