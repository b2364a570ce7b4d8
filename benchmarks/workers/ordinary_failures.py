"""What ordinary failures cost the healthy jobs of the same worker (Linux).

    python -m benchmarks.workers.ordinary_failures [--scenarios model,gather,...] [PYTHON ...]

Each further PYTHON has another release installed, and takes turns with this one. The scenario
`database` needs PostgreSQL, and asyncpg in each environment. `ssh` needs paramiko in each.
"""

# ruff: noqa: T201

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

import psutil

from benchmarks.support.coord_cluster import pause
from benchmarks.support.ssh_server import started_ssh_server
from coord.testing.local_cluster import free_base_port
from tests.databases import Database, started_database
from tests.waiting import until

APP = "ordinary_failures_app"
SLOTS = {"model": 2, "gather": 200, "database": 200, "token": 2, "quiet": 2, "ssh": 2}
OUTAGE_S = 10.0
SAMPLE_S = 0.25
SCALED_COMMAND = """
from coord.cli.main import main
from coord.workers.worker.children import failure_streaks
failure_streaks.INTERVAL_S *= {scale}
main()
"""
"""The `coord` command, with a scaled wait before a broken child is recycled. No option sets it."""


@contextmanager
def running(
    command: list[str], folder: Path, variables: dict[str, str]
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a program in a folder until the block ends."""
    with (
        (folder / "log").open("ab") as log,
        subprocess.Popen(
            command, cwd=folder, env=os.environ | variables, stdout=log, stderr=log
        ) as process,
    ):
        try:
            yield process
        finally:
            process.terminate()


def read_events(folder: Path) -> dict[str, list[float]]:
    """Return the values that the application has recorded, by event."""
    events = defaultdict(list)
    for event, value in map(str.split, (folder / "events").read_text().splitlines()):
        events[event].append(float(value))
    return events


def resident_mib(worker: psutil.Process) -> float:
    """Return the resident memory of a worker and its children."""
    total_bytes = 0
    for process in (worker, *worker.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):
            total_bytes += process.memory_info().rss
    return total_bytes / 2**20


def restart(database: Database, outage_s: float) -> None:
    """Stop the database for a while."""
    database.stop()
    pause(outage_s)
    database.start()


def run_scenario(python: str, scenario: str, scale: float, folder: Path) -> float:
    """Run a scenario on a new cluster, and return the worker's peak memory in MiB."""
    shutil.copy(Path(__file__).with_name(f"{APP}.py"), folder)
    (folder / "events").touch()
    read_log = (folder / "log").read_text
    variables = {"SCENARIO": scenario, "SCALE": str(scale)}
    with ExitStack() as stack:

        def start(*arguments: str) -> subprocess.Popen[bytes]:
            return stack.enter_context(running([python, *arguments], folder, variables))

        incident: Callable[[], None] = (folder / "token expired").touch
        if scenario == "database":
            database = stack.enter_context(started_database("postgresql"))
            variables["DATABASE_URL"] = database.url
            incident = partial(restart, database, OUTAGE_S * scale)
        elif scenario == "ssh":
            server = stack.enter_context(started_ssh_server())
            variables["SSH_PORT"] = str(server.server_address[1])
            incident = server.drop_connections
        options = ("--nodes=1", "--data-dir=data", "--ready-file=ready")
        start("-m", "coord.cli", "up", *options, f"--base-port={free_base_port(1)}")
        until((folder / "ready").exists, read_log)
        (node,) = json.loads((folder / "ready").read_text())["nodes"]
        variables["COORD_ENDPOINTS"] = node["client"]
        is_scaled = scale != 1 and python == sys.executable
        command = ("-c", SCALED_COMMAND.format(scale=scale)) if is_scaled else ("-m", "coord.cli")
        worker = start(*command, "worker", "start", "-A", APP, "-c", str(SLOTS[scenario]))
        producer = start("-c", f"import {APP}; {APP}.produce()")
        until(lambda: read_events(folder)["begun"], read_log)
        timer = threading.Timer(OUTAGE_S * scale, incident)
        timer.start()
        stack.callback(timer.join)
        peak_mib = 0.0
        while producer.poll() is None:
            peak_mib = max(peak_mib, resident_mib(psutil.Process(worker.pid)))
            pause(SAMPLE_S)
        if producer.returncode:
            raise RuntimeError(f"the jobs did not finish:\n{read_log()[-2000:]}")
        return peak_mib


def main() -> None:
    """Print one line for each scenario and release."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pythons", nargs="*", metavar="PYTHON", type=os.path.abspath)
    parser.add_argument("--scenarios", default=",".join(SLOTS))
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the durations")
    options = parser.parse_args()
    for scenario in options.scenarios.split(","):
        for python in (sys.executable, *options.pythons):
            with tempfile.TemporaryDirectory() as folder:
                peak_mib = run_scenario(python, scenario, options.scale, Path(folder))
                events = read_events(Path(folder))
            repeated = len(events["wait"]) - events["arrivals"][0]
            print(
                f"{scenario}: {events['seconds'][0]:.1f} s, {peak_mib:.0f} MiB, "
                f"{len(events['process'])} children started, {events['dead'][0]:.0f} dead, "
                f"{repeated:.0f} repeated, longest wait {max(events['wait']):.2f} s ({python})",
                flush=True,
            )


if __name__ == "__main__":
    main()
