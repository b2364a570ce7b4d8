"""What durable functions cost in earlier releases and in this checkout, measured in turns.

    python -m benchmarks.durable.flows_releases [steps] [sleepers] [chat]

Each release is taken from git, and has its own member and its own worker with 100 slots. Times are
those of the processor. A step's time is a tenth of that of an async function with ten steps.
"""

import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

import click

ROOT = Path(__file__).resolve().parents[2]
APP = Path(__file__).with_name("flows_releases_app.py")
RELEASES = {"0.3.0": "064c418e", "0.4.0": "0f15a269", "0.5.0": "d7b390f9", "0.6.0": "f23bd380"}
HERE = "this checkout"
STEP_TIME = "a step: µs in the worker"
PACKAGES = ("coord", "recipes", "transport", "workers")
FUNCTIONS = 200
SLEEPERS = 4_000
MESSAGES = (100, 300, 1_000)


class Release:
    """The processes of one commit; of this checkout for ""."""

    def __init__(self, stack: ExitStack, commit: str) -> None:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="coord-flows-")))
        if commit:
            packed = subprocess.check_output(["git", "archive", commit, *PACKAGES], cwd=ROOT)
            subprocess.run(["tar", "-x", "-C", folder], input=packed, check=True)
        self._process = stack.enter_context(
            subprocess.Popen(
                [sys.executable, shutil.copy(APP, folder)],
                cwd=folder,
                env={**os.environ, "PYTHONPATH": str(folder if commit else ROOT)},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        )

    def run(self, load: str, size: int) -> dict[str, float]:
        """Return the figures of one load."""
        assert self._process.stdout is not None
        print(load, size, file=self._process.stdin, flush=True)
        figures: dict[str, float] = json.loads(self._process.stdout.readline())
        return figures


def cell(figures: list[float]) -> str:
    """Return the median of some figures, with their range if there are several."""
    if not figures:
        return ""
    spread = f" ({min(figures):,.0f} to {max(figures):,.0f})" if figures[1:] else ""
    return f"{statistics.median(figures):,.0f}{spread}"


@click.command(help=__doc__)
@click.argument("parts", nargs=-1, type=click.Choice(["steps", "sleepers", "chat"]))
@click.option("--turns", type=click.IntRange(1), default=7, help="Of the steps.")
@click.option("--commit", "commits", multiple=True, help="Instead of the releases; repeatable.")
def main(parts: tuple[str, ...], turns: int, commits: tuple[str, ...]) -> None:
    """Print a table with a column for each release."""
    loads = [("sleepers", SLEEPERS), *[("steps", FUNCTIONS)] * turns]
    loads += [("chat", count) for count in MESSAGES]
    named = ({each: each for each in commits} or RELEASES) | {HERE: ""}
    rows: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with ExitStack() as stack:
        releases = [(name, Release(stack, commit)) for name, commit in named.items()]
        for _, release in releases:
            release.run("steps", FUNCTIONS // 3)  # to warm up
        for load, size in (each for each in loads if each[0] in parts or not parts):
            for name, release in releases:
                if load == "chat" and named[name]:
                    continue  # earlier releases take minutes
                for what, figure in release.run(load, size).items():
                    rows[what][name].append(figure)
            releases.append(releases.pop(0))  # so that none is always the first
    click.echo(f"| what | {' | '.join(named)} |\n|---|{'--:|' * len(named)}")
    for what, row in rows.items():
        click.echo(f"| {what} | {' | '.join(cell(row[name]) for name in named)} |")
    click.echo()
    if times := rows.get(STEP_TIME):
        for name in list(named)[:-1]:
            ratios = [new / old for old, new in zip(times[name], times[HERE], strict=True)]
            click.echo(f"{HERE} / {name}, median of the turns: {statistics.median(ratios):.2f}")
    click.echo(f"load average {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main()
