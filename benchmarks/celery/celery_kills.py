"""Celery tasks while workers are killed without warning, and on coord the leader, too.

The same application on coord and on Redis: `acks_late` tasks, workers killed with -9 and replaced.
Tells how many tasks were never run, and how long the killed workers' tasks waited for another.
Exit code 0: on coord none was lost.
"""

import os
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import pairwise
from pathlib import Path

import attrs
import click

from benchmarks.celery.celery_sides import Side, open_sides, until_said
from benchmarks.support.coord_cluster import pause

WORKERS = 3


@attrs.frozen
class Outcome:
    """What came of the tasks of one side.

    Attributes:
        name: of the side.
        sent: how many tasks.
        lost: how many never ended.
        twice: how many ended more than once.
        waits_s: of each task that was running when its worker was killed, and was begun again,
            how long that took.
        took_s: all of it.
    """

    name: str
    sent: int
    lost: int
    twice: int
    waits_s: tuple[float, ...]
    took_s: float

    def __str__(self) -> str:
        waits = "none begun again"
        if self.waits_s:
            median_s, longest_s = statistics.median(self.waits_s), max(self.waits_s)
            waits = (
                f"{len(self.waits_s)} begun again after {median_s:.1f} s, at most {longest_s:.1f} s"
            )
        return (
            f"{self.name:8} {self.sent} sent, {self.lost} not run, {self.twice} run twice; "
            f"of those cut off {waits}; {self.took_s:.0f} s in all"
        )


class Fleet:
    """Workers that are killed, and others in their place."""

    def __init__(self, side: Side, folder: Path) -> None:
        self._side = side
        self._folder = folder
        self._count = 0
        self._workers: list[subprocess.Popen[bytes]] = []
        self.killed_at: list[float] = []

    def hire(self) -> None:
        """Start one more worker and wait until it works."""
        self._count += 1
        log = self._folder / f"{self._side.name}-{self._count}.log"
        log.touch()
        self._workers.append(self._side.worker(f"w{self._count}", log, "-c", "2"))
        until_said(log, "ready.")

    def kill(self) -> None:
        """Kill the oldest worker and its children."""
        worker = self._workers.pop(0)
        os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()
        self.killed_at.append(time.time())

    def dismiss(self) -> None:
        """End all."""
        while self._workers:
            self.kill()


def campaign(side: Side, folder: Path, tasks: int, kills: int, patience_s: float) -> Outcome:
    """Send tasks, kill meanwhile, and wait until all have run, or nothing moves any more."""
    notes = folder / f"{side.name}.notes"
    notes.touch()
    fleet = Fleet(side, folder)
    begun = time.monotonic()
    sending = threading.Thread(target=_send, args=(side, notes, tasks))
    try:
        for _ in range(WORKERS):
            fleet.hire()
        sending.start()
        for number in range(kills):
            share = tasks * (number + 1) // (kills + 1)
            _until(partial(_has_run, notes, share), patience_s)
            fleet.kill()
            if side.cluster is not None and number % 2:
                _kill_leader(side)
            fleet.hire()
        sending.join()
        _until(partial(_has_run, notes, tasks), patience_s)
    finally:
        fleet.dismiss()
    return _judged(side.name, notes, tasks, fleet.killed_at, time.monotonic() - begun)


def _judged(name: str, notes: Path, tasks: int, kills: list[float], took_s: float) -> Outcome:
    begins: dict[str, list[float]] = {}
    ends: Counter[str] = Counter()
    for line in notes.read_text().splitlines():
        what, number, at = line.split()
        if what == "ended":
            ends[number] += 1
        else:
            begins.setdefault(number, []).append(float(at))
    waits = []
    for times in begins.values():
        for first, again in pairwise(times):
            cut_off = [kill for kill in kills if first <= kill <= again]
            waits += [again - cut_off[0]] if cut_off else []
    twice = sum(count > 1 for count in ends.values())
    return Outcome(name, tasks, tasks - len(ends), twice, tuple(waits), took_s)


def _send(side: Side, notes: Path, tasks: int) -> None:
    program = (
        "import sys; from benchmarks.celery.celery_tasks import note\n"
        f"for number in range({tasks}): note.delay(number, sys.argv[1], 0.01)"
    )
    subprocess.run([sys.executable, "-c", program, str(notes)], env=side.environment, check=True)


def _has_run(notes: Path, count: int) -> bool:
    """Tell whether so many different tasks have ended."""
    lines = notes.read_text().splitlines()
    return len({line.split()[1] for line in lines if line.startswith("ended")}) >= count


def _until(holds: Callable[[], bool], patience_s: float) -> None:
    """Wait until something holds, for as long as the patience lasts."""
    end_s = time.monotonic() + patience_s
    while not holds() and time.monotonic() < end_s:
        pause(0.25)


def _kill_leader(side: Side) -> None:
    """Kill the leader of side's cluster; `coord up` starts it again."""
    assert side.cluster is not None
    pid = side.cluster.pid(side.cluster.leader)
    if pid is not None:
        os.kill(pid, signal.SIGKILL)


@click.command()
@click.option("--tasks", default=10_000, show_default=True)
@click.option("--kills", default=6, show_default=True, help="Of workers; with half, the leader.")
@click.option("--brokers", default="coord,redis", show_default=True)
@click.option("--patience", default=120.0, show_default=True, help="Seconds to wait for the last.")
def main(tasks: int, kills: int, brokers: str, patience: float) -> None:
    """Kill workers that run Celery tasks, on coord and on Redis."""
    with tempfile.TemporaryDirectory(prefix="celery-kills-") as scratch, ExitStack() as stack:
        folder = Path(scratch)
        outcomes = [
            campaign(side, folder, tasks, kills, patience)
            for side in open_sides(brokers.split(","), folder, stack)
        ]
    for outcome in outcomes:
        click.echo(str(outcome))
    sys.exit(any(each.lost for each in outcomes if each.name == "coord"))


if __name__ == "__main__":
    main()
