"""A command imports only what it needs."""

import subprocess
import sys

import click
import pytest

from coord.cli.lazy_commands import LazyCommands
from coord.cli.main import main

SCRIPT = """
import sys
from coord.cli import main
for line in sys.argv[1:]:
    group, name = line.split()
    main.get_command(None, group).get_command(None, name)
print(*sys.modules)
"""
LARGE = {"rich", "yaml", "coord.workers.schedules.store", "coord.workers.pipelines.store"}


@pytest.mark.integration
@pytest.mark.parametrize(
    ("commands", "unneeded"),
    [
        (
            ["job list", "job logs", "job wait", "queue list", "worker list"],
            {"structlog", "coord.workers.app.app"},
        ),
        (["worker start"], {"coord.workers.pipelines.chore"}),
    ],
)
def test_frequent_commands_skip_large_modules(commands, unneeded):
    loaded = subprocess.check_output([sys.executable, "-c", SCRIPT, *commands], text=True)
    assert (LARGE | unneeded) & set(loaded.split()) == set()


def test_every_lazy_command_loads_under_its_own_name():
    context = click.Context(main)
    groups = [main.get_command(context, name) for name in main.list_commands(context)]
    tables = [group.commands for group in groups if isinstance(group, click.Group)]
    lazy_tables = [table for table in tables if isinstance(table, LazyCommands)]
    assert lazy_tables
    for table in lazy_tables:
        assert [command.name for command in table.values()] == list(table)
