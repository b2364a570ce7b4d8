"""Finds the `coord` commands in the code blocks of a page, and parses or runs them in-process."""

import contextlib
import re
import shlex
from collections.abc import Callable

import click
from click.testing import CliRunner

from coord.cli.main import main
from coord.cli.recipes.connection import AioConnector
from coord.recipes.parts.timer import WallTimer

_CODE = re.compile(r"^ *```(\w*)\n((?s:.*?))^ *```$|^\n((?: {4}.*\n)+)", re.MULTILINE)
_COMMAND = re.compile(
    r"(?:^ *(?:\$ )?|\| |\$\(| -- |-instrument )coord "
    r"""(?=((?:'[^']*'|"[^"]*"|[^\n'"|&<>#)])+))""",
    re.MULTILINE,
)
_JOB_ID = re.compile(r"ID|\$JOB|\w+:[0-9a-f]{21}|(\w+:)?[0-9a-f]{16}")  # or of a lease or an error
_SOME_JOB = "default:5000000000000001a0000"


def command_lines(markdown: str) -> list[str]:
    """Return what follows each `coord`, in the order in which a shell would run the commands."""
    code = "".join(
        fenced + indented
        for language, fenced, indented in _CODE.findall(markdown)
        if language in ("", "sh")
    )
    found = sorted(_COMMAND.finditer(code.replace("\\\n", "")), key=lambda each: each.end(1))
    return [each[1].strip() for each in found if "[OPTIONS]" not in each[1]]


def parse(line: str) -> click.Command:
    """Check the subcommands, options, arguments and values of a line; return its command."""
    some_id = "1f" if re.search(r"\blease ", line) else _SOME_JOB
    words = [word for word in _words(line, some_id, _SOME_JOB) if word != "..."]
    command: click.Command | None = main
    while isinstance(command, click.Group) and words and not words[0].startswith("-"):
        _, command, words = command.resolve_command(click.Context(command), words)
    assert command is not None
    try:
        command.make_context("coord", words).close()
    except click.exceptions.Exit:
        assert "--help" in line
    except click.MissingParameter:
        if " ..." not in line:
            raise
    return command


class CommandLines:
    """The commands of a page that have yet to run."""

    def __init__(self, markdown: str, lines: list[str]) -> None:
        self._markdown = markdown
        self.pending = lines
        self.stdin = "password\n"
        self.connector: object = None
        """Replaces the connection to COORD_ENDPOINTS."""
        self.work: Callable[[], None] = lambda: None
        """Does what workers would do between two commands."""

    def use_kit(self, kit, monkeypatch) -> None:
        """Let the commands share the store and the clock of the kit that `kit` returns."""
        monkeypatch.setattr(WallTimer, "now_unix_ms", lambda _: kit().now_unix_ms)
        self.connector = AioConnector(
            lambda *_: contextlib.nullcontext(kit()._world.cluster.client())
        )

    def run(self, before: str = "", job: object = _SOME_JOB) -> str:
        """Run up to the first line with this text, or all; return what they have printed.

        `job` replaces the page's job ids. A line must succeed, unless the page shows its error.
        """
        outputs = [""]
        while self.pending and not (before and before in self.pending[0]):
            line = self.pending.pop(0)
            self.work()
            words = _words(line, str(job), outputs[-1].strip())
            if any(each.name == "yes" for each in parse(line).params):
                words.append("--yes")  # the reader would answer in a terminal
            result = CliRunner().invoke(
                main, words, self.stdin, catch_exceptions=False, obj=self.connector
            )
            if shown := re.search(rf"{re.escape(line)}\n(coord: .*\n)", self._markdown):
                assert result.stderr == shown[1]
            else:
                differs = words[0] == "diff" and result.stdout != ""
                assert result.exit_code == int(differs), f"coord {line}\n{result.output}"
            outputs.append(result.stdout)
        assert self.pending or not before, f"the page no longer has {before!r}"
        return "".join(outputs)


def _words(line: str, job: str, last_output: str) -> list[str]:
    return [
        last_output if word.startswith("$(coord ") else job if _JOB_ID.fullmatch(word) else word
        for word in shlex.split(line)
    ]
