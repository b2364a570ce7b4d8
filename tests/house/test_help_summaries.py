"""Command lists are readable in a terminal with 80 columns."""

import click
import pytest

from coord.cli.main import main
from docs.site.commands import commands

GROUPS = {"coord": main} | {
    f"coord {path}": command for path, command in commands() if isinstance(command, click.Group)
}


@pytest.mark.parametrize("path", GROUPS)
def test_every_summary_fits_on_its_line(path, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    context = click.Context(GROUPS[path])
    formatter = context.make_formatter()
    GROUPS[path].format_commands(context, formatter)
    lines = formatter.getvalue().splitlines()

    assert lines
    cut_or_wrapped = [line for line in lines if line.endswith("...") or line.startswith("    ")]
    assert cut_or_wrapped == [], "shorten the first sentence of the command's help"
