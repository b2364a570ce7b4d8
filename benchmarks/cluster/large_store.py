"""Three members with little memory hold many results of 100 KB, and survive four events.

The leader is killed, a member is replaced, a backup is restored, and all results expire. The drill
fails if a result changes, a member exceeds its memory limit, or there is an unplanned election.
Real jobs produce the first results. The others are numbered copies, which a client writes directly.
The drill needs free disk space of five times the size of the results.

python -m benchmarks.cluster.large_store --results 5000
python -m benchmarks.cluster.large_store --results 50000
"""

import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

import click

import coord
from benchmarks.support.coord_cluster import pause
from benchmarks.support.cpu_time import cpu_seconds
from benchmarks.support.pages_app import PAGE_BYTES, app, fetch, page_of
from benchmarks.support.real_jobs import DONE, await_ended, worker
from coord import ops
from coord.protocol.limits import MIB
from coord.protocol.model import KeyValue
from coord.store.spans import prefix_end

MEMORY_BYTES = 256 * MIB
PATIENCE_S = 1800.0
_COORD = (sys.executable, "-m", "coord.cli")
_TIMEOUT_MS = 120_000
_PAGE_KEYS = 20
_PAGE_NAMES = 200
_COPIED_KEYS = 10  # in one transaction
_EMPTY_BYTES = 64 * MIB  # a smaller snapshot counts as freed


def wait_until(condition: Callable[[], object]) -> None:
    """Wait for a condition, which may fail while a member starts."""
    until_s = time.monotonic() + PATIENCE_S
    while time.monotonic() < until_s:
        with suppress(OSError, KeyError):
            if condition():
                return
        pause(0.5)
    raise TimeoutError(f"the cluster has not reached the expected state in {PATIENCE_S} s")


def run_coord(*arguments: str | Path) -> None:
    """Run a command, which must succeed."""
    subprocess.run(
        [*_COORD, *arguments], check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL
    )


class Member:
    """One `coord serve`, on three ports from `port` on."""

    def __init__(self, folder: Path, port: int) -> None:
        self.folder = folder
        self.name = folder.name
        self.endpoint = f"tcp://127.0.0.1:{port}"
        self.peer = f"tcp://127.0.0.1:{port + 1}"
        self._http = f"127.0.0.1:{port + 2}"
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int:
        """The id of its running process."""
        assert self._process is not None
        return self._process.pid

    def start(self, *options: str) -> None:
        """Start the process, without waiting for it."""
        command = [
            *(*_COORD, "serve", "--name", self.name, "--data-dir", str(self.folder)),
            *("--listen-client", self.endpoint, "--listen-peer", self.peer),
            *("--listen-http", self._http, "--memory-bytes", str(MEMORY_BYTES), *options),
        ]
        with self.folder.with_suffix(".log").open("ab") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self) -> None:
        """End the process without warning."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def metric(self, name: str) -> float:
        """Return the metric `coord_NAME`."""
        with urlopen(f"http://{self._http}/metrics", timeout=30) as page:
            samples = dict(line.rsplit(" ", 1) for line in page.read().decode().splitlines())
        return float(samples[f"coord_{name}"])

    def kernel_count(self, file: str, name: str) -> int:
        """Return a number from a file of the process in /proc."""
        words = Path(f"/proc/{self.pid}/{file}").read_text().split()
        return int(words[words.index(f"{name}:") + 1])


class PauseMonitor:
    """Reads the members' longest loop iterations more often than they forget them."""

    def __init__(self, members: list[Member]) -> None:
        self._members = members
        self._longest_s = 0.0
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def stop(self) -> float:
        """Return the longest iteration in seconds, including the minute or two before the start."""
        self._stopped.set()
        self._thread.join()
        self._sample()
        return self._longest_s

    def _run(self) -> None:
        while not self._stopped.wait(5):
            self._sample()

    def _sample(self) -> None:
        for member in self._members:
            with suppress(OSError, KeyError):  # the drill has stopped it
                self._longest_s = max(self._longest_s, member.metric("longest_turn_seconds"))


def result_pages(
    client: coord.Client, *, keys_only: bool = False
) -> Iterator[tuple[KeyValue, ...]]:
    """Yield the records of all finished jobs, a few at a time."""
    low = DONE
    end = prefix_end(DONE)
    limit = _PAGE_NAMES if keys_only else _PAGE_KEYS
    while page := client.get(low, range_end=end, limit=limit, keys_only=keys_only).kvs:
        yield page
        low = page[-1].key + b"\0"


class Drill:
    """The members, and what they must return."""

    def __init__(self, folder: Path, port: int, results: int) -> None:
        self.members = [Member(folder / f"n{at + 1}", port + 3 * at) for at in range(3)]
        self.failed_steps: list[str] = []
        self._folder = folder
        self._results = results
        self._endpoints = ",".join(member.endpoint for member in self.members)
        peers = ",".join(f"{member.name}={member.peer}" for member in self.members)
        self._founders = ("--initial-cluster", peers)
        self._checksum = 0
        self._term = 0.0

    def start(self) -> None:
        """Start all members, and wait for their first election."""
        for member in self.members:
            member.start(*self._founders)
        self._await_members()
        self._term = self._leader().metric("term")

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Report the memory and the pauses of a block, and check that it caused no election."""
        monitor = PauseMonitor(self.members)
        yield
        longest_ms = 1000 * monitor.stop()
        now_kib = max(member.kernel_count("status", "VmRSS") for member in self.members)
        peak_kib = max(member.kernel_count("status", "VmHWM") for member in self.members)
        elections = max(member.metric("term") for member in self.members) - self._term
        click.echo(
            f"{name}: {now_kib >> 10} MiB, peak {peak_kib >> 10} MiB, "
            f"longest pause {longest_ms:.0f} ms, {elections:.0f} unplanned elections"
        )
        self._term += elections
        if elections or peak_kib << 10 > MEMORY_BYTES:
            self.failed_steps.append(name)

    def fill(self, jobs: int) -> None:
        """Store the results, and remember the checksum of their records."""
        with self._connect() as client:
            with worker(self._folder, self._endpoints, "benchmarks.support.pages_app"):
                handles = app.enqueue_many(fetch.call(number) for number in range(jobs))
                await_ended(client, jobs)
                for number, handle in enumerate(handles):
                    assert handle.result(timeout=60) == page_of(number)
            self._checksum = self._read_checksum()
            model = next(result_pages(client))[0]
            for first in range(jobs, self._results, _COPIED_KEYS):
                puts = []
                for number in range(first, min(first + _COPIED_KEYS, self._results)):
                    suffix = b"~%08d" % number
                    put = ops.put(DONE + suffix, model.value + suffix, lease=model.lease)
                    self._checksum = zlib.crc32(put.key + put.value, self._checksum)
                    puts.append(put)
                client.txn(success=puts)
        leader = self._leader()
        written = leader.kernel_count("io", "wchar") / (self._results * PAGE_BYTES)
        cpu_ms = 1000 * cpu_seconds([leader.pid]) / self._results
        click.echo(
            f"the leader wrote each byte {written:.2f} times, used {cpu_ms:.2f} ms of CPU time per "
            f"result, and counts {leader.metric('memory_data_bytes') / MIB:.0f} MiB of data"
        )

    def kill_leader(self) -> None:
        """Kill the leader, and restart it once another member leads."""
        killed = self._leader()
        killed.kill()
        others = [member for member in self.members if member is not killed]
        wait_until(lambda: any(member.metric("is_leader") for member in others))
        self._term = max(member.metric("term") for member in others)
        began_s = time.monotonic()
        killed.start(*self._founders)
        self._await_members()
        took_s = time.monotonic() - began_s
        click.echo(f"restart: {took_s:.1f} s, {cpu_seconds([killed.pid]):.1f} s of CPU time")

    def replace_member(self) -> None:
        """Replace a follower by an empty one, while a client writes up to 2 MB a second."""
        leader = self._leader()
        replaced = next(member for member in self.members if member is not leader)
        replaced.kill()
        shutil.rmtree(replaced.folder)
        run_coord("member", "remove", replaced.name, "--endpoints", leader.endpoint)
        began_s = time.monotonic()
        replaced.start("--join", leader.peer)
        with self._connect() as client:

            def write_and_check() -> bool:
                client.put("load", os.urandom(1_000_000))
                return replaced.metric("keys") >= self._results and not replaced.metric(
                    "is_learner"
                )

            wait_until(write_and_check)
        click.echo(f"replacement: {time.monotonic() - began_s:.0f} s")
        self._compare_members()

    def back_up(self) -> None:
        """Save a snapshot file."""
        run_coord("snapshot", "save", self._folder / "backup", "--endpoints", self._endpoints)

    def restore(self) -> None:
        """Delete all members, restore one from the backup, and let the others join it."""
        for member in self.members:
            member.kill()
            shutil.rmtree(member.folder)
        first, *others = self.members
        alone = ("--initial-cluster", f"{first.name}={first.peer}")
        target = ("--name", first.name, "--data-dir", first.folder)
        run_coord("snapshot", "restore", self._folder / "backup", *target, *alone)
        (self._folder / "backup").unlink()
        first.start(*alone)
        wait_until(lambda: first.metric("is_leader"))
        self._term = first.metric("term")
        for member in others:
            member.start("--join", first.peer)
        self._await_members()
        wait_until(lambda: not any(member.metric("is_learner") for member in others))
        assert self._read_checksum() == self._checksum

    def expire(self, ttl_s: int) -> None:
        """Move all results to one lease, and wait until it has expired and their space is free."""
        with self._connect() as client:
            lease = client.grant(ttl=ttl_s).lease
            for page in result_pages(client, keys_only=True):
                client.txn(success=[ops.put(kv.key, lease=lease, ignore_value=True) for kv in page])
            wait_until(lambda: not client.get(DONE, prefix=True, count_only=True).count)
            began_s = time.monotonic()

            def write_and_check() -> bool:
                # Only a write compacts the history. In a real cluster, workers keep writing.
                client.put("next", "accepted")
                return self._snapshot_bytes() < _EMPTY_BYTES

            wait_until(write_and_check)
        click.echo(f"the space was free {time.monotonic() - began_s:.0f} s after the expiry")

    def _snapshot_bytes(self) -> int:
        files = [file for member in self.members for file in member.folder.glob("parts-*")]
        return sum(file.stat().st_size for file in files) // len(self.members)

    def _connect(self) -> coord.Client:
        return coord.connect(self._endpoints, timeout=_TIMEOUT_MS / 1000)

    def _leader(self) -> Member:
        return next(member for member in self.members if member.metric("is_leader"))

    def _await_members(self) -> None:
        wait_until(lambda: all(member.metric("has_leader") for member in self.members))
        with self._connect() as client:
            revision = client.put("probe").revision
        wait_until(lambda: all(member.metric("revision") >= revision for member in self.members))

    def _read_checksum(self) -> int:
        """Return the checksum of all results, as a client receives them."""
        checksum = 0
        with self._connect() as client:
            for page in result_pages(client):
                for kv in page:
                    checksum = zlib.crc32(kv.key + kv.value, checksum)
        return checksum

    def _compare_members(self) -> None:
        """Check that all members have the same keys and values."""
        self._await_members()
        with self._connect() as client:
            revision = int(min(member.metric("revision") for member in self.members))
            hashes = {
                client.hash_state(member.endpoint, revision=revision, timeout=PATIENCE_S).digest
                for member in self.members
            }
        assert len(hashes) == 1


@click.command(help=__doc__)
@click.option("--results", default=5_000, help="Number of results.")
@click.option("--jobs", default=200, help="How many of them come from real jobs.")
@click.option("--ttl", default=90, help="Seconds until the results expire in the last step.")
@click.option("--port", default=27_400, help="The first of nine ports.")
def main(results: int, jobs: int, ttl: int, port: int) -> None:
    """Run the drill."""
    with tempfile.TemporaryDirectory() as folder:
        drill = Drill(Path(folder), port, results)
        steps: dict[str, Callable[[], None]] = {
            "filled": lambda: drill.fill(min(jobs, results)),
            "leader killed": drill.kill_leader,
            "member replaced": drill.replace_member,
            "backup saved": drill.back_up,
            "backup restored": drill.restore,
            "all expired": lambda: drill.expire(ttl),
        }
        try:
            drill.start()
            for name, run in steps.items():
                with drill.step(name):
                    run()
        finally:
            for member in drill.members:
                member.kill()
    if drill.failed_steps:
        raise click.ClickException(f"too much memory, or an election: {drill.failed_steps}")


if __name__ == "__main__":
    main()
