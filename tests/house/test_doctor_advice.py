"""The command line accepts every command that the source of the doctor's findings suggests."""

import ast
import re

import click

from tests.docs.command_lines import parse
from tests.docs.pages import ROOT

COMMAND = re.compile(
    r"(?:^|[`(]|: |(?:see|[Rr]un|with|once|release,) )coord ([a-z]+\b(?!:)[^;,()`]*)"
)
FOLLOWING_PROSE = re.compile(r" (to|lists|updates) .*")
SOME_JOB = "mail:500000000000000220000"
VALUES = {
    "again": " --again",
    "origin.day": "2026-01-07",
    "recipe.options": "--like worker",
    "instance": "search 10.0.0.7:80",
    "setting": "shop discount",
}


def find_texts(node):
    """Yield the strings except docstrings, with an example for each value in an f-string."""
    match node:
        case ast.Expr(value=ast.Constant()):
            return
        case ast.Constant(value=str(text)):
            yield text
        case ast.Call(func=ast.Name(id="see" | "fix"), args=[command]):
            yield from (f"coord {text}" for text in find_texts(command))
        case ast.FormattedValue(value=value):
            yield VALUES.get(ast.unparse(value), SOME_JOB)
        case ast.JoinedStr(values=parts):
            yield "".join(text for part in parts for text in find_texts(part))
        case _:
            for child in ast.iter_child_nodes(node):
                yield from find_texts(child)


def test_suggested_commands_have_valid_options_and_all_required_arguments():
    lines = {
        FOLLOWING_PROSE.sub("", line)
        for folder in ("workers/builds", "workers/doctor", "workers/overview", "coord/doctor")
        for path in (ROOT / folder).glob("*.py")
        if path.name != "actions.py"  # errors of commands, not findings
        for text in find_texts(ast.parse(path.read_text()))
        for line in COMMAND.findall(text)
    }
    assert len(lines) > 40
    invalid = {}
    for line in sorted(lines):
        try:
            parse(line.replace("DURATION", "7d"))
        except click.UsageError as error:
            invalid[line] = error.format_message()
    assert not invalid, str(invalid)
