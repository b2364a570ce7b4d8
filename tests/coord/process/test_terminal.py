"""Users' text stays text on a terminal, however a command prints it."""

import io
import sys

import click
import pytest
from rich.text import Text

from coord.cli.main import CommandLine
from coord.cli.output import print_bytes, print_table
from coord.process.echo import Echo
from coord.process.rich_console import EscapingConsole
from coord.process.terminal import clear_screen
from coord.workers.worker.telemetry import WorkerLog

TEXT = "Zoë\x1b]0;title\x9b2J"


def shown(monkeypatch: pytest.MonkeyPatch, show, *, is_terminal: bool = True) -> str:
    class Screen(io.BytesIO):
        def isatty(self) -> bool:
            return is_terminal

    screen = Screen()
    stream = io.TextIOWrapper(screen, "utf-8", write_through=True)
    command = CommandLine(callback=show, invoke_without_command=True)
    with monkeypatch.context() as patched, pytest.raises(SystemExit):  # noqa: PT012
        patched.setattr(sys, "stdout", stream)
        patched.setattr(sys, "stderr", stream)
        command.main([])
    return screen.getvalue().decode()


def _log() -> None:
    log = WorkerLog(Echo())
    log.msg(TEXT.encode())
    log.finish(30)


@pytest.mark.parametrize(
    "show",
    [
        lambda: click.echo(TEXT),
        lambda: click.echo(TEXT, err=True),
        lambda: click.get_current_context().fail(TEXT),
        lambda: print_bytes(TEXT.encode()),
        lambda: print_table(["error"], [[TEXT]]),
        lambda: EscapingConsole().print(Text(TEXT)),
        _log,
    ],
)
def test_control_codes_are_written_out(monkeypatch, show):
    assert r"Zoë\x1b]0;title\x9b2J" in shown(monkeypatch, show)


def test_a_pipe_gets_the_stored_bytes(monkeypatch):
    assert shown(monkeypatch, lambda: print_bytes(TEXT.encode()), is_terminal=False) == f"{TEXT}\n"


def test_a_command_can_still_clear_the_screen(monkeypatch):
    assert shown(monkeypatch, clear_screen).startswith("\x1b[2J")
