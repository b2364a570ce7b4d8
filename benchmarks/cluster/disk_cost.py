"""What one member writes to its disk, the memory it takes, and its start after `kill -9`.

python -m benchmarks.cluster.disk_cost jobs --jobs 300000
python -m benchmarks.cluster.disk_cost values --values 10000000
"""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click

import coord
from benchmarks.support.coord_cluster import pause
from benchmarks.support.cpu_time import cpu_seconds
from benchmarks.support.real_jobs import await_ended, worker
from benchmarks.support.varied_app import app, calls
from coord import ops
from coord.protocol.limits import MIB, PACK_IDLE_MS

_BURST_JOBS = 10_000
_BATCH_VALUES = 100
_TIMEOUT_MS = 120_000


class Member:
    """A cluster of one, with the default settings."""

    def __init__(self, folder: Path, python: str, port: int) -> None:
        self.folder, self.endpoint = folder, f"tcp://127.0.0.1:{port}"
        peer = f"tcp://127.0.0.1:{port + 1}"
        self._command = [
            *(python, "-m", "coord.cli", "serve", "--name", "n1", "--data-dir", "data"),
            *("--listen-client", self.endpoint, "--listen-peer", peer),
            *("--initial-cluster", f"n1={peer}"),
        ]
        self._process = self._start()

    def _start(self) -> subprocess.Popen[bytes]:
        with (self.folder / "member.log").open("ab") as log:
            return subprocess.Popen(self._command, cwd=self.folder, stdout=log, stderr=log)

    def _number(self, file: str, name: str) -> int:
        words = Path(f"/proc/{self._process.pid}/{file}").read_text().split()
        return int(words[words.index(f"{name}:") + 1])

    @property
    def written_bytes(self) -> int:
        """All that it has written to files."""
        return self._number("io", "wchar")

    def report(self, what: str, count: int, since_bytes: int = 0) -> None:
        """Print its figures after `count` items."""
        now, peak = (self._number("status", name) >> 10 for name in ("VmRSS", "VmHWM"))
        du = subprocess.run(
            ["du", "-sm", "data"], cwd=self.folder, capture_output=True, check=False
        )
        disk_mib = int(du.stdout.split()[0])
        snapshots = (self.folder / "member.log").read_text().count("snapshot saved")
        click.echo(
            f"{count:,} {what}: {(self.written_bytes - since_bytes) / count:,.0f} bytes written "
            f"for each, {now} MiB resident (peak {peak}), {disk_mib} MiB on disk; "
            f"so far {snapshots} snapshots, {cpu_seconds([self._process.pid]):.0f} s of CPU"
        )

    def await_rest(self) -> None:
        """Wait until the last keys have become idle, and were packed and saved."""
        before = -1
        while before < (before := self.written_bytes // MIB):
            pause(PACK_IDLE_MS / 1000 + 5)

    def kill(self) -> None:
        """End it without warning."""
        self._process.kill()
        self._process.wait()

    def restart(self) -> None:
        """Kill it, and print the time until it has served a write again."""
        self.kill()
        began_s = time.monotonic()
        self._process = self._start()
        with coord.connect(self.endpoint, timeout=_TIMEOUT_MS / 1000) as client:
            client.put("started")
        click.echo(
            f"start after kill -9: {time.monotonic() - began_s:.1f} s, "
            f"{cpu_seconds([self._process.pid]):.1f} s of CPU, "
            f"{self._number('status', 'VmRSS') >> 10} MiB resident"
        )


@contextmanager
def _running(python: str, port: int) -> Iterator[tuple[Member, coord.Client]]:
    with tempfile.TemporaryDirectory(prefix="coord-bench-") as folder:
        member = Member(Path(folder), os.path.abspath(python), port)
        try:
            with coord.connect(member.endpoint, timeout=_TIMEOUT_MS / 1000) as client:
                client.put("started")
                yield member, client
        finally:
            member.kill()


@click.group(help=__doc__)
@click.option("--python", default=sys.executable, help="Run the member of another checkout.")
@click.option("--port", default=26840, show_default=True)
@click.pass_context
def main(context: click.Context, python: str, port: int) -> None:
    """Prepare the member."""
    context.obj = _running(python, port)


@main.command()
@click.option("--jobs", "count", default=300_000, show_default=True, help="Run in bursts.")
@click.option("--single", default=12_000, show_default=True, help="Then one by one, twice.")
@click.option("--rate", default=50.0, show_default=True, help="Of those, per second.")
@click.pass_obj
def jobs(running: Any, count: int, single: int, rate: float) -> None:
    """Run jobs in bursts, then one by one, and kill the member at the end of one more burst."""
    with running as (member, client), worker(member.folder, member.endpoint):
        for done in range(0, count, _BURST_JOBS):
            app.enqueue_many(calls(min(_BURST_JOBS, count - done), done))
            await_ended(client, done)
        await_ended(client, count)
        member.report("jobs in bursts", count)
        # The next snapshots still write, and then pack, the last jobs of the bursts.
        for runs, what in enumerate(("single jobs after the bursts", "more single jobs"), 1):
            since_bytes, began_s = member.written_bytes, time.monotonic()
            for number, call in enumerate(calls(single, runs)):
                pause(max(began_s + number / rate - time.monotonic(), 0))
                app.enqueue(call)
            await_ended(client, count + runs * single)
            member.report(what, single, since_bytes)
        app.enqueue_many(calls(count // 6))
        await_ended(client, count + 2 * single + count // 6)
        member.restart()


@main.command()
@click.option("--values", "count", default=10_000_000, show_default=True)
@click.option("--rate", default=10_000.0, show_default=True, help="At most so many per second.")
@click.pass_obj
def values(running: Any, count: int, rate: float) -> None:
    """Put values of 256 random bytes under ascending keys without a lease, and kill the member."""
    with running as (member, client):
        began_s = time.monotonic()
        for first in range(0, count, _BATCH_VALUES):
            pause(max(began_s + first / rate - time.monotonic(), 0))
            numbers = range(first, min(first + _BATCH_VALUES, count))
            client.txn(success=[ops.put(b"values/%09d" % n, os.urandom(256)) for n in numbers])
            if numbers.stop % 1_000_000 == 0:
                member.report("values", numbers.stop)
        member.await_rest()
        member.report("values, at rest", count)
        member.restart()


if __name__ == "__main__":
    main()
