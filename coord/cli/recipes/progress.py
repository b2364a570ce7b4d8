"""`coord progress`: show the progress of tasks."""

import sys
import time
from collections.abc import Callable, Mapping
from typing import Any

import click
import msgspec
from rich.live import Live as LiveDisplay
from rich.progress_bar import ProgressBar
from rich.table import Table
from rich.text import Text

from coord.cli.output import PIPED_WIDTH, Format, print_result, write_out
from coord.cli.recipes.connection import with_aio_client
from coord.process.rich_console import EscapingConsole
from coord.recipes.parts.interfaces import SessionStore
from coord.recipes.progress import PREFIX, Board, Progress, rolled_up

BAR_COLUMNS = 30

Tasks = Mapping[str, Progress]


@click.command(name="progress")
@click.argument("tasks", required=False, default="")
@click.option("--follow", is_flag=True, help="Keep running and print each change, until Ctrl-C.")
@click.option("--prefix", default=PREFIX, show_default=True, help="Key prefix of progress reports.")
@write_out()
@with_aio_client
async def progress(
    client: SessionStore, form: Format, tasks: str, follow: bool, prefix: str
) -> None:
    """Show the progress of tasks whose names begin with TASKS, or of all tasks.

    Prints NAME DONE/TOTAL MESSAGE for each task whose reporting process is alive. An unknown total
    is shown as ?. With --follow, prints -NAME when a task disappears. On a terminal, -w table draws
    progress bars.

    \b
    Example:
        coord progress
        coord progress index/ --follow
        coord progress index/ --follow -w table
    """
    async with Board(client, prefix + tasks) as board:
        if not follow:
            _print_once(_tasks_by_name(board, tasks), form)
            return
        if form is Format.TABLE and sys.stdout.isatty():
            with LiveDisplay(console=EscapingConsole(), auto_refresh=False) as display:
                await _follow(board, tasks, lambda old, new: _draw(display, new))
        else:
            changes = _Changes(form)
            await _follow(board, tasks, changes.print)


async def _follow(board: Board, tasks: str, show: Callable[[Tasks, Tasks], None]) -> None:
    before: Tasks = {}
    while True:
        now = _tasks_by_name(board, tasks)
        show(before, now)
        before = now
        await board.change()


def _tasks_by_name(board: Board, tasks: str) -> dict[str, Progress]:
    """Return the tasks of the board by name."""
    return {tasks + rest: task_progress for rest, task_progress in board.tasks.items()}


def _print_once(tasks: Tasks, form: Format) -> None:
    width = None if sys.stdout.isatty() else PIPED_WIDTH
    print_result(
        form,
        {name: msgspec.to_builtins(task_progress) for name, task_progress in tasks.items()},
        map(_line, tasks, tasks.values(), strict=False),
        lambda: EscapingConsole(width=width).print(_table(tasks)),
    )


class _Changes:
    """Prints changes, with the rate since a task first appeared."""

    def __init__(self, form: Format) -> None:
        self._form = form
        self._first: dict[str, tuple[float, int]] = {}

    def print(self, before: Tasks, now: Tasks) -> None:
        """Print a line for each new, changed or removed task."""
        for name in before.keys() - now.keys():
            self._first.pop(name, None)
        for name in sorted({*before, *now}):
            task_progress = now.get(name)
            if task_progress != before.get(name):
                line = f"-{name}" if task_progress is None else _line(name, task_progress)
                print_result(self._form, self._to_json(name, task_progress), line)

    def _to_json(self, name: str, task_progress: Progress | None) -> dict[str, Any]:
        if task_progress is None:
            return {"task": name, "gone": True, "per_second": None}
        rate = self._per_second(name, task_progress)
        return {
            "task": name,
            "gone": False,
            **msgspec.to_builtins(task_progress),
            "per_second": rate,
        }

    def _per_second(self, name: str, task_progress: Progress) -> float | None:
        now_s = time.monotonic()
        first_s, first_done = self._first.setdefault(name, (now_s, task_progress.done))
        took_s = now_s - first_s
        return round((task_progress.done - first_done) / took_s, 3) if took_s > 0 else None


def _line(name: str, task_progress: Progress) -> str:
    return (
        f"{name} {task_progress.done}/{task_progress.total or '?'} {task_progress.message}".rstrip()
    )


def _draw(display: LiveDisplay, tasks: Tasks) -> None:
    display.update(_table(tasks), refresh=True)


def _table(tasks: Tasks) -> Table:
    table = Table("task", "done", "", "by", "message", header_style="bold")
    rows = dict(tasks)
    if len(rows) > 1:
        rows["(all)"] = rolled_up(tasks.values())
    for name, task_progress in rows.items():
        bar = ProgressBar(
            total=task_progress.total or None, completed=task_progress.done, width=BAR_COLUMNS
        )
        done = f"{task_progress.done}/{task_progress.total or '?'}"
        table.add_row(Text(name), done, bar, Text(task_progress.by), Text(task_progress.message))
    return table
