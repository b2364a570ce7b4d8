"""How soon the console answers with many jobs behind it, and what memory it takes."""

import asyncio
import json
import re
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from coord import aio
from coord.testing.local_cluster import started_cluster
from coord.workers import Job
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.store import JobStore

ASKED = 50  # times each
PATHS = {
    "overview": "/api/v1/overview",
    "first page of jobs": "/api/v1/jobs",
    "jobs of one state": "/api/v1/jobs?queue=mail&state=ready",
    "a text that no job has": "/api/v1/jobs?text=nowhere",
}


async def fill(endpoints: str, queue: str, jobs: int) -> None:
    """Enqueue so many jobs."""
    async with aio.connect(endpoints, timeout=60) as client:
        await JobStore(client).enqueue_many(
            NewJob(queue, Job("send", {"to": f"customer{number}"})) for number in range(jobs)
        )


@contextmanager
def served(endpoints: str, python: str = sys.executable) -> Iterator[tuple[str, int]]:
    """Start the console of an environment; give its address and process id."""
    command = [python, "-uP", "-m", "coord.cli", "console", "--listen", "127.0.0.1:0"]
    process = subprocess.Popen(
        [*command, "--endpoints", endpoints], stdout=subprocess.PIPE, text=True
    )
    try:
        assert process.stdout is not None
        found = re.search(r"http://\S+", process.stdout.readline())
        assert found is not None
        yield found[0], process.pid
    finally:
        process.terminate()
        process.wait(20)


def ask_ms(address: str) -> float:
    """Return how long an answer takes, all of it."""
    began_s = time.perf_counter()
    with urllib.request.urlopen(address) as reply:
        reply.read()
    return 1000 * (time.perf_counter() - began_s)


def memory_mb(pid: int) -> float:
    """Return what a process has in memory."""
    found = re.search(r"VmRSS:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    assert found is not None
    return int(found[1]) / 1024


@click.command()
@click.option("--jobs", default=100_000, show_default=True)
def main(jobs: int) -> None:
    """Print a line of JSON."""
    with (
        tempfile.TemporaryDirectory(prefix="coord-") as folder,
        started_cluster(Path(folder), nodes=1) as cluster,
    ):
        asyncio.run(fill(cluster.endpoints, "mail", jobs))
        with served(cluster.endpoints) as (address, pid):
            first_ms = ask_ms(address + PATHS["first page of jobs"])
            told: dict[str, object] = {"jobs": jobs, "first_ms": round(first_ms, 1)}
            for name, path in PATHS.items():
                taken = sorted(ask_ms(address + path) for _ in range(ASKED))
                told[name] = {"p50_ms": round(taken[ASKED // 2], 1), "most_ms": round(taken[-1], 1)}
            told["memory_mb"] = round(memory_mb(pid))
    click.echo(json.dumps(told))


if __name__ == "__main__":
    main()
