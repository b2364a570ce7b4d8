"""Shows the progress of jobs on stderr: as bars on a terminal, otherwise as plain lines."""

import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Protocol, Self

import click
from rich.progress import BarColumn, MofNCompleteColumn, TaskID, TextColumn, TimeRemainingColumn
from rich.progress import Progress as RichProgress

from coord.process.rich_console import EscapingConsole
from coord.recipes.progress import Progress
from coord.workers.jobs.states import State

BARS_MAX = 20  # bars at the same time; the total includes all jobs
LINES_APART_S = 1.0  # time between two lines of the same job


class Bars(Protocol):
    """Shows the progress of jobs; a context manager."""

    def __enter__(self) -> Self: ...

    def __exit__(self, *error: object) -> None: ...

    def show(self, tasks: Mapping[str, Progress]) -> None:
        """Show new reports of running jobs."""
        ...

    def end(self, job: str, state: State) -> None:
        """Show that a job has ended."""
        ...


def bars_for(jobs: Sequence[str]) -> Bars:
    """Return bars for a terminal, else lines."""
    return LiveBars(jobs) if sys.stderr.isatty() else Lines(jobs)


class Sum:
    """The combined progress of several jobs. Each counts as one, running jobs in part."""

    def __init__(self, jobs: Iterable[str]) -> None:
        self._shares = dict.fromkeys(jobs, 0.0)
        self._running: set[str] = set()
        self._ended: set[str] = set()
        self.failed = 0

    @property
    def total(self) -> int:
        """Number of jobs."""
        return len(self._shares)

    @property
    def running(self) -> int:
        """Number of running jobs that report progress."""
        return len(self._running)

    @property
    def ended(self) -> int:
        """Number of jobs that have ended."""
        return len(self._ended)

    @property
    def done(self) -> float:
        """Number of finished jobs, including parts of running ones."""
        return sum(self._shares.values())

    def show(self, tasks: Mapping[str, Progress]) -> None:
        """Store new reports; those of jobs that have ended are outdated and ignored."""
        self._running = (self._shares.keys() & tasks.keys()) - self._ended
        for job in self._running:
            self._shares[job] = max(self._shares[job], share(tasks[job]))

    def end(self, job: str, state: State) -> None:
        """Store that a job has ended."""
        self._shares[job] = 1.0
        self._running.discard(job)
        self._ended.add(job)
        self.failed += state is not State.DONE

    def __str__(self) -> str:
        return f"{self.ended} of {self.total} ended, {self.failed} failed, {self.running} running"


class Lines:
    """Prints a line for each change of a job, at most one per second."""

    def __init__(self, jobs: Sequence[str], now_s: Callable[[], float] = time.monotonic) -> None:
        self._sum = Sum(jobs)
        self._jobs = frozenset(jobs)
        self._now_s = now_s
        self._printed: dict[str, tuple[float, Progress]] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        pass

    def show(self, tasks: Mapping[str, Progress]) -> None:
        """Print new reports, at most one per job and second."""
        self._sum.show(tasks)
        now_s = self._now_s()
        for job, progress in tasks.items():
            printed_s, printed = self._printed.get(job, (0.0, None))
            due = printed is None or now_s - printed_s >= LINES_APART_S
            if job in self._jobs and progress != printed and due:
                self._printed[job] = (now_s, progress)
                click.echo(f"{job} {_far(progress)} {progress.message}".rstrip(), err=True)

    def end(self, job: str, state: State) -> None:
        """Print that the job has ended; with several jobs, also how many have ended."""
        self._sum.end(job, state)
        summed = f" ({self._sum})" if self._sum.total > 1 else ""
        click.echo(f"{job} {state.label}{summed}", err=True)


class LiveBars:
    """Live bars: one for each running job, and one for the total."""

    def __init__(self, jobs: Sequence[str]) -> None:
        self._sum = Sum(jobs)
        self._jobs = frozenset(jobs)
        self._bars: dict[str, TaskID] = {}
        self._rich = RichProgress(
            TextColumn("{task.description}"),
            BarColumn(),
            MofNCompleteColumn(),
            TimeRemainingColumn(),
            TextColumn("{task.fields[message]}", markup=False),
            console=EscapingConsole(stderr=True),
        )
        self._all = self._rich.add_task("all", total=len(jobs), message="", visible=len(jobs) > 1)

    def __enter__(self) -> Self:
        self._rich.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._rich.stop()

    def show(self, tasks: Mapping[str, Progress]) -> None:
        """Update the bars. The bar of a job without new reports stays until the job has ended."""
        self._sum.show(tasks)
        for job in sorted(self._jobs & tasks.keys()):
            bar = self._bar(job)
            if bar is not None:
                progress = tasks[job]
                self._rich.update(
                    bar,
                    completed=progress.done,
                    total=progress.total or None,
                    message=progress.message,
                )
        self._sum_up()

    def end(self, job: str, state: State) -> None:
        """Remove the bar of a job, to make room for others."""
        self._sum.end(job, state)
        if (bar := self._bars.pop(job, None)) is not None:
            self._rich.remove_task(bar)
        self._sum_up()

    def _bar(self, job: str) -> TaskID | None:
        if job not in self._bars and len(self._bars) < BARS_MAX:
            self._bars[job] = self._rich.add_task(job, total=None, message="")
        return self._bars.get(job)

    def _sum_up(self) -> None:
        self._rich.update(self._all, completed=self._sum.done, message=str(self._sum))


def share(progress: Progress) -> float:
    """Return the progress of a job from 0 to 1; 0 if its total is unknown."""
    return min(1.0, max(0.0, progress.done / progress.total)) if progress.total > 0 else 0.0


def _far(progress: Progress) -> str:
    return f"{progress.done}/{progress.total}" if progress.total else str(progress.done)
