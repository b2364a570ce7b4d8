"""`coord compact`: delete old history."""

import click

import coord
from coord.cli.arguments import REVISION
from coord.cli.connection import with_client
from coord.cli.output import Format, Table, header_json, print_result, write_out


@click.command(name="compact")
@click.argument("revision", type=REVISION)
@write_out()
@with_client
def compact(client: coord.Client, form: Format, revision: int) -> None:
    """Delete the history before REVISION.

    After that, reads and watches cannot start from an older revision. The current value of every
    key is kept.

    \b
    Example:
        coord compact 1200
    """
    reply = client.compact(revision)
    print_result(
        form,
        {"header": header_json(reply.revision)},
        f"compacted revision {revision}",
        Table(("compacted revision",), [(revision,)]),
    )
