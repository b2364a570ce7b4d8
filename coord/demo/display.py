"""Shows the progress of the build on standard error.

On a terminal, it draws bars; otherwise, it prints a line for each important event.
"""

from types import TracebackType
from typing import Protocol, Self

import click
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TaskID, TextColumn

from coord.demo.view import View
from coord.process.rich_console import EscapingConsole


class Display(Protocol):
    """Shows the progress of the build; a context manager."""

    def __enter__(self) -> Self: ...

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None: ...

    def log(self, text: str) -> None:
        """Show an event."""
        ...

    def show(self, view: View) -> None:
        """Show the state of the build."""
        ...


class Bars:
    """A bar for each build, and one for each job that reports progress."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._bars = Progress(
            TextColumn("{task.description:<24}"),
            BarColumn(bar_width=30),
            MofNCompleteColumn(),
            TextColumn("{task.fields[message]}", markup=False),
            console=console,
            transient=True,
        )
        self._builds: dict[str, TaskID] = {}
        self._tasks: dict[str, TaskID] = {}

    def __enter__(self) -> Self:
        self._bars.__enter__()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._bars.__exit__(kind, error, trace)

    def log(self, text: str) -> None:
        """Print above the bars."""
        self._console.print(text, highlight=False, markup=False)

    def show(self, view: View) -> None:
        """Update the bars, and remove those of tasks that no longer report."""
        for number, build in enumerate(view.builds, start=1):
            if build.id not in self._builds:
                self._builds[build.id] = self._bars.add_task(
                    f"build {number}, batches", total=None, message=""
                )
            words = f"builder {view.builder or 'to be elected'}, {view.retries} retried"
            self._bars.update(
                self._builds[build.id],
                total=build.batches or None,
                completed=build.parsed,
                message=words,
            )
        for name in set(self._tasks) - set(view.progress):
            self._bars.remove_task(self._tasks.pop(name))
        for name, progress in view.progress.items():
            if name not in self._tasks:
                self._tasks[name] = self._bars.add_task(progress.by, total=None, message="")
            self._bars.update(
                self._tasks[name],
                total=progress.total or None,
                completed=progress.done,
                message=progress.message,
            )


class Lines:
    """Prints a line for each event, and for every tenth of the work."""

    def __init__(self) -> None:
        self._tenths: dict[str, int] = {}
        self._builder = ""
        self._merge = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        return None

    def log(self, text: str) -> None:
        """Print a line."""
        click.echo(text, err=True)

    def show(self, view: View) -> None:
        """Print a line if there is news."""
        if view.builder and view.builder != self._builder:
            self._builder = view.builder
            self.log(f"builder: {view.builder} is elected")
        for number, build in enumerate(view.builds, start=1):
            if not build.batches:
                continue
            tenths = 10 * build.parsed // build.batches
            if tenths != self._tenths.get(build.id):
                self._tenths[build.id] = tenths
                holding = ", ".join(
                    f"{report.by} {report.message}"
                    for report in view.progress.values()
                    if report.message
                )
                self.log(f"build {number}: {build.parsed} of {build.batches} batches   {holding}")
        for report in view.progress.values():
            if report.message == "merging" and report.total:
                halves = 2 * report.done // report.total
                if halves != self._merge:
                    self._merge = halves
                    self.log(f"merge: {report.done} of {report.total} partials by {report.by}")


def make_display(bars: bool) -> Display:
    """Return bars for a terminal, else lines."""
    return Bars(EscapingConsole(stderr=True)) if bars else Lines()
