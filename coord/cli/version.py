"""`coord version`: print the installed version."""

import platform

import click

from coord.cli.output import Format, Table, print_result, write_out
from coord.protocol.frames import PROTOCOL_VERSION
from coord.version import VERSION


@click.command(name="version")
@write_out()
def version(form: Format) -> None:
    """Print the versions of coord, of its protocol and of Python.

    \b
    Example:
        coord version
        coord version -w json
    """
    versions = {
        "coord": VERSION,
        "protocol": str(PROTOCOL_VERSION),
        "python": platform.python_version(),
    }
    print_result(
        form,
        versions,
        (f"{name} {number}" for name, number in versions.items()),
        Table(("what", "version"), versions.items()),
    )
