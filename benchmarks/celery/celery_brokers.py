"""Celery on coord, Redis and RabbitMQ: the same application, in turns, medians side by side.

coord has each step on the disks of a majority of three nodes before it answers; Redis keeps nothing
on disk, and once more everything; RabbitMQ is as it is installed. Exit code 0: a round trip takes
at most 2.7 times as long on coord as on Redis, at the median.
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import click

from benchmarks.celery.celery_sides import SIDES, Side, open_sides, until_said

FLOOR = 2.7  # it guards the published ratio, with room for noise
PROGRAM = """
import json, sys, time
from benchmarks.celery.celery_tasks import noop
trips, tasks = int(sys.argv[1]), int(sys.argv[2])
for number in range(20):
    noop.delay(number).get(timeout=60)
taken = []
for number in range(trips):
    begun = time.perf_counter()
    noop.delay(number).get(timeout=60)
    taken.append(time.perf_counter() - begun)
begun = time.perf_counter()
results = [noop.delay(number) for number in range(tasks)]
sent = time.perf_counter()
for result in results:
    result.get(timeout=300)
print(json.dumps([taken, tasks / (sent - begun), tasks / (time.perf_counter() - begun)]))
"""


def measured(side: Side, folder: Path, trips: int, tasks: int) -> tuple[list[float], float, float]:
    """Return the round trips in seconds, and how many tasks a second were sent and ended."""
    log = folder / "worker.log"
    log.write_bytes(b"")
    worker = side.worker("w", log, "-c", "2")
    try:
        until_said(log, "ready.")
        program = [sys.executable, "-c", PROGRAM, str(trips), str(tasks)]
        said = subprocess.run(program, env=side.environment, capture_output=True, check=True)
        taken, sent, ended = json.loads(said.stdout.splitlines()[-1])
        return taken, sent, ended
    finally:
        worker.terminate()
        worker.wait()


@click.command()
@click.option("--rounds", default=3, show_default=True)
@click.option("--trips", default=500, show_default=True, help="Round trips in each round.")
@click.option("--tasks", default=2000, show_default=True, help="Tasks sent at a time in each.")
@click.option("--brokers", default=",".join(SIDES), show_default=True)
@click.option("--track-started", is_flag=True, help="Set task_track_started.")
def main(rounds: int, trips: int, tasks: int, brokers: str, track_started: bool) -> None:
    """Measure Celery on several brokers in turns."""
    os.environ["BENCH_TRACK_STARTED"] = "1" if track_started else ""  # for the workers
    trip: dict[str, list[float]] = {}
    sent: dict[str, list[float]] = {}
    ended: dict[str, list[float]] = {}
    with tempfile.TemporaryDirectory(prefix="celery-bench-") as scratch, ExitStack() as stack:
        sides = open_sides(brokers.split(","), Path(scratch), stack)
        for _ in range(rounds):
            for side in sides:
                taken, sending, ending = measured(side, Path(scratch), trips, tasks)
                trip.setdefault(side.name, []).extend(taken)
                sent.setdefault(side.name, []).append(sending)
                ended.setdefault(side.name, []).append(ending)
    click.echo(f"{os.cpu_count()} CPUs, load {os.getloadavg()[0]:.1f}")
    click.echo(f"{'broker':14}{'trip p50, ms':>14}{'p99, ms':>10}{'sent /s':>10}{'ended /s':>10}")
    for name, taken in trip.items():
        p50, p99 = statistics.median(taken) * 1000, statistics.quantiles(taken, n=100)[98] * 1000
        rates = f"{statistics.median(sent[name]):10.0f}{statistics.median(ended[name]):10.0f}"
        click.echo(f"{name:14}{p50:14.1f}{p99:10.1f}{rates}")
    if {"coord", "redis"} <= trip.keys():
        ratio = statistics.median(trip["coord"]) / statistics.median(trip["redis"])
        click.echo(f"round trip on coord: {ratio:.2f} times Redis's; at most {FLOOR} allowed")
        sys.exit(ratio > FLOOR)


if __name__ == "__main__":
    main()
