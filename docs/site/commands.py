"""The help of the commands, which the site adds to their pages."""

import re
from collections.abc import Iterator

import click

from coord.cli.main import main


def commands(group: click.Group = main, path: str = "") -> Iterator[tuple[str, click.Command]]:
    """Yield each command that the help lists, with the words after `coord` that run it."""
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if command is not None and not command.hidden:
            yield path + name, command
            if isinstance(command, click.Group):
                yield from commands(command, f"{path}{name} ")


def commands_on(markdown: str) -> list[str]:
    """Return the commands that a page is about, by its headings."""
    headings = re.findall(r"(?m)^##? coord ([\w-]+(?:, [\w-]+)*)$", markdown)
    return [name for heading in headings for name in heading.split(", ")]


def help_text(path: str, command: click.Command) -> str:
    """Return what `--help` prints."""
    return command.get_help(click.Context(command, info_name=f"coord {path}", terminal_width=100))


def help_sections(name: str) -> str:
    """Return the help of a command and of its subcommands, as Markdown."""
    return "".join(
        f"\n## Help of coord {path}\n\n```text\n{help_text(path, command)}\n```\n"
        for path, command in commands()
        if path.split()[0] == name
    )
