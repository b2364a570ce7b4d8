"""Measures the figures of docs/reference/performance.md and the README, and writes them there."""

import json
import os
import platform
import re
import statistics
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path
from typing import Any

import click

from benchmarks.etcd import compare_etcd
from benchmarks.jobs import compare_jobs
from benchmarks.jobs.compare_jobs import OWN
from coord.version import VERSION

ROOT = Path(__file__).resolve().parents[2]
LOADS = {
    "put, 1, etcd told its leader": "puts, one at a time",
    "put, 1000 in flight": "puts, 1,000 in flight",
    "linearizable get, 1000": "linearizable reads, 1,000 in flight",
    "watch, 100 watchers, 1 write": "events for 100 watchers, one write at a time",
}
SYSTEMS = {
    "coord": "coord, three members",
    "embedded": "coord, embedded",
    "pgqueuer": "PgQueuer {}",
    "chasquimq": "ChasquiMQ {}",
    "ardiq": "ArdiQ {}",
    "taskiq": "taskiq {}",
    "celery": "Celery {}, in memory",
    "dramatiq": "Dramatiq {}, in memory",
    "huey": "Huey {}, in memory",
}
HEADLINE_SYSTEMS = {"coord", "embedded", "pgqueuer", "chasquimq", "celery"}
JOB_FIGURES = {
    "noop_per_s": "empty jobs completed per second",
    "noop_cpu_us": "CPU time per job in µs",
    "bulk_per_s": "jobs enqueued per second, in bulk",
    "enqueue_per_s": "jobs enqueued per second, one at a time",
    "trip_p50_ms": "one job from enqueue to result, median in ms",
    "trip_p99_ms": "one job from enqueue to result, p99 in ms",
}
WITH_RANGE = ("noop_per_s",)
_GENERATED = re.compile(r"(?<=<!-- written by make figures -->\n).*?(?=<!-- end -->)", re.DOTALL)

Runs = list[dict[str, float]]


def measure(module: str, *options: str) -> Any:
    """Return the report of a comparison; its exit code only tells whether it met its targets."""
    command = [sys.executable, "-m", f"benchmarks.{module}", "-w", "json", *options]
    output = subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout
    report = output.rstrip().rpartition(b"\n")[2]  # the workers of other systems print before it
    if not report.startswith(b"{"):
        raise click.ClickException(f"{module} has failed; no page was changed")
    return json.loads(report)


def median(runs: Runs, field: str) -> str:
    if any(run.get("failed") for run in runs):
        raise click.ClickException("requests have failed; no page was changed")
    values = sorted(run[field] for run in runs)
    spread = f" ({rounded(values[0])} to {rounded(values[-1])})" if field in WITH_RANGE else ""
    return rounded(statistics.median(values)) + spread


def rounded(value: float) -> str:
    value = float(f"{value:.3g}")
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}"


def table(head: list[str], rows: list[list[str]]) -> str:
    lines = [f"| {' | '.join(cells)} |" for cells in (head, *rows)]
    return "\n".join([lines[0], "|---|" + "--:|" * (len(head) - 1), *lines[1:]])


def server_version(program: str) -> str:
    output = subprocess.check_output([program, "--version"], text=True)
    return str(re.findall(r"\d+\.\d+\.\d+", output)[0])


def jobs_table(runs: dict[str, Runs], systems: list[str], fields: list[str]) -> str:
    names = {each: SYSTEMS[each].format("" if each in OWN else version(each)) for each in systems}
    rows = [[names[each], *(median(runs[each], field) for field in fields)] for each in systems]
    return table(["system", *(JOB_FIGURES[field] for field in fields)], rows)


def keys_table(loads: list[dict[str, Any]], title: str, field: str) -> str:
    rows = [
        [LOADS[load["name"]], median(load["coord_runs"], field), median(load["etcd_runs"], field)]
        for load in loads
    ]
    return table([title, "coord", f"etcd {server_version('etcd')}"], rows)


def write(page: str, *parts: str) -> None:
    """Replace the generated parts of a page, in their order."""
    remaining = iter(parts)
    path = ROOT / page
    path.write_text(_GENERATED.sub(lambda _: f"\n{next(remaining)}\n\n", path.read_text()))


@click.command()
@click.option("--rounds", type=click.IntRange(1), default=3, help="Runs of each system.")
@click.option("--share", type=float, default=0.3, help="Length of the runs of keys; 1.0 is full.")
def main(rounds: int, share: float) -> None:
    """Measure jobs and keys beside other systems, and rewrite the figures of the docs."""
    if lacks := compare_jobs.missing() or compare_etcd.missing():
        raise click.ClickException(f"this machine has no {lacks}")
    size = (f"--rounds={rounds}", f"--share={share}")
    runs = measure("jobs.compare_jobs", size[0], *(f"--only={name}" for name in SYSTEMS))["runs"]
    loads = measure("etcd.compare_etcd", *size, *(f"--only={name}" for name in LOADS))["loads"]
    models = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    machine = (
        f"Measured with coord {VERSION} and Python {platform.python_version()} on one machine with "
        f"{os.cpu_count()} cores ({models[0] if models else platform.machine()}), as medians of "
        f"{rounds} runs in turns.\nPgQueuer uses PostgreSQL, and the other job queues Redis "
        f"{server_version('redis-server')}. All sync to disk before they answer, unless marked "
        '"in memory". Each system warms up for a second.'
    )
    rates = ("operations per second", "per_second")
    write(
        "docs/reference/performance.md",
        machine,
        jobs_table(runs, list(runs), list(JOB_FIGURES)),
        f"{keys_table(loads, *rates)}\n\n{keys_table(loads, 'latency, p99 in ms', 'p99_ms')}",
    )
    fields = ["noop_per_s", "enqueue_per_s", "trip_p50_ms"]
    jobs = jobs_table(runs, [each for each in runs if each in HEADLINE_SYSTEMS], fields)
    write("README.md", f"{machine}\n\n{jobs}\n\n{keys_table(loads[:2], *rates)}")


if __name__ == "__main__":
    main()
