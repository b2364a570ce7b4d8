"""Keys, the gateway, jobs and a failover on two checkouts, each with its own .venv.

    python -m benchmarks.releases.compare_checkouts ../last-release .
        [keys] [gateway] [jobs] [failover]

The speed of a shared machine changes within seconds. Both checkouts therefore keep their clusters
running, and take turns with runs of about a second, while the other's processes are stopped. A
figure is the median of the ratios of such pairs, with its 95 % confidence interval. The exit status
is 1 if the whole interval of a figure is on the worse side of 1. Needs Linux and iproute2.
"""

import json
import os
import statistics
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from math import comb
from pathlib import Path
from typing import Any

import click
import psutil

from benchmarks.releases import checkout_loads
from benchmarks.support.coord_cluster import pause

BASE_PORTS = (25_200, 25_400)
PAIRS_MIN = 6  # for a confidence interval
AWAKE_S = 0.5  # processes that were stopped first catch up with their timers, and connect again
# Members claim processors by name, also while stopped, so each checkout needs names of its own.
APART = ("unshare", "--net", "--map-root-user", "sh", "-c", 'ip link set lo up && exec "$@"', "-")
Pair = tuple[float, float]


class Checkout:
    """The processes of one checkout, which are stopped except during its runs."""

    def __init__(self, folder: Path, suite: str, port: int) -> None:
        self._process = subprocess.Popen(
            [*APART, folder / ".venv/bin/python", "-P", checkout_loads.__file__, suite, str(port)],
            cwd=folder,
            env={**os.environ, "PYTHONPATH": str(folder)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.loads: list[str] = self._read()
        self._stopped: list[psutil.Process] = []
        self._stop()

    def run(self, load: str) -> dict[str, float]:
        """Return the figures of one run, and the CPU time of all processes."""
        self._continue()
        pause(AWAKE_S)
        before_s = self._used_s()
        print(load, file=self._process.stdin, flush=True)
        figures: dict[str, float] = self._read()
        self._stop()
        return figures | {f"{load}, CPU s": self._used_s() - before_s}

    def close(self) -> None:
        """End all processes."""
        self._continue()
        self._process.communicate()

    def _used_s(self) -> float:
        return sum(sum(each.cpu_times()[:4]) for each in self._stopped if each.is_running())

    def _read(self) -> Any:
        assert self._process.stdout is not None
        return json.loads(self._process.stdout.readline())

    def _stop(self) -> None:
        root = psutil.Process(self._process.pid)
        self._stopped = [root, *root.children(recursive=True)]
        for process in self._stopped:
            process.suspend()

    def _continue(self) -> None:
        for process in self._stopped:
            with suppress(psutil.NoSuchProcess):
                process.resume()


def one_round(
    folders: tuple[Path, Path], suite: str, pairs: int, only: str, order: int
) -> Iterator[tuple[str, Pair]]:
    """Start both checkouts anew, and yield the figures of each pair of runs.

    With an `order` of -1, the new one starts first. The rounds alternate, so that neither gains.
    """
    with ExitStack() as stack:
        old, new = [
            stack.enter_context(closing(Checkout(folder, suite, port)))
            for folder, port in zip(folders[::order], BASE_PORTS, strict=True)
        ][::order]
        for load in (load for load in new.loads if only in load):
            for pair in range(pairs):
                found = {each: each.run(load) for each in ((old, new), (new, old))[pair % 2]}
                yield from ((name, (found[old][name], found[new][name])) for name in found[new])


def interval(values: list[float]) -> Pair:
    """Return a 95 % confidence interval of the median, by the sign test; needs six values."""
    count, outside = len(values), 0
    while sum(comb(count, some) for some in range(outside + 2)) <= 0.025 * 2**count:
        outside += 1
    return sorted(values)[outside], sorted(values)[-1 - outside]


def tell(name: str, pairs: list[Pair]) -> bool:
    """Print the row of a figure, and return whether it is worse."""
    ratios = [new / old for old, new in pairs]
    low, high = interval(ratios)
    is_worse, is_better = (high < 1, low > 1) if name.endswith("/s") else (low > 1, high < 1)
    medians = (statistics.median(side) for side in zip(*pairs, strict=True))
    sides = " | ".join(f"{each:,.{0 if each > 99 else 2}f}" for each in medians)
    ratio = f"{statistics.median(ratios):.2f} ({low:.2f} to {high:.2f})"
    verdict = "worse" if is_worse else "better" if is_better else ""
    click.echo(f"| {name} | {sides} | {ratio} | {verdict} |")
    return is_worse


FOLDER = click.Path(exists=True, resolve_path=True, path_type=Path)


@click.command(help=__doc__)
@click.argument("folders", nargs=2, type=FOLDER, metavar="OLD NEW")
@click.argument("suites", nargs=-1, type=click.Choice(list(checkout_loads.SUITES)))
@click.option("--rounds", type=click.IntRange(1), default=4, help="Starts of the clusters.")
@click.option("--pairs", type=click.IntRange(1), default=4, help="Of each load in each round.")
@click.option("--only", default="", help="Only loads whose name contains this.")
def main(
    folders: tuple[Path, Path], suites: tuple[str, ...], rounds: int, pairs: int, only: str
) -> None:
    """Print a table for each suite."""
    if rounds * pairs < PAIRS_MIN:
        raise click.UsageError(f"an interval needs {PAIRS_MIN} pairs or more")
    worse = 0
    for suite in suites or checkout_loads.SUITES:
        found: defaultdict[str, list[Pair]] = defaultdict(list)
        for number in range(rounds):
            for name, pair in one_round(folders, suite, pairs, only, (-1) ** number):
                found[name].append(pair)
        click.echo(f"\n| {suite} | old | new | new / old | |\n|---|---|---|---|---|")
        worse += sum(tell(name, each) for name, each in found.items())
    sys.exit(1 if worse else 0)


if __name__ == "__main__":
    main()
