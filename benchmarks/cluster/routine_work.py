"""The cost of catching up, of an alert check and of a backup, on three members of 256 MiB.

None of them should grow with the store, so compare two sizes. The quiet day is simulated: the
backup sees a clock that advances five minutes per step. The benchmark needs `ss` from iproute2, and
free disk space of six times the size of the store.

python -m benchmarks.cluster.routine_work --megabytes 300
python -m benchmarks.cluster.routine_work --megabytes 3000
"""

import asyncio
import os
import re
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any, cast

import click
from msgspec.structs import replace

import coord
from benchmarks.cluster.large_store import MEMORY_BYTES, Member, wait_until
from benchmarks.support.coord_cluster import pause
from benchmarks.support.cpu_time import cpu_seconds
from coord import aio, ops
from coord.backup import replay
from coord.backup.archive import Archive
from coord.backup.follower import Follower
from coord.backup.keeper import OperatorRequests
from coord.protocol.requests import LogReply, SnapshotPartReply
from coord.workers import App
from coord.workers.alerts.check import run_check
from coord.workers.jobs.store import JobStore

_TIMEOUT_MS = 600_000
_CHECKS = 20
_STEP_MS = 300_000
_DAY_STEPS = 289  # a little more than a day
_BATCH_JOBS = 50


def render(page: str) -> None:
    """A job that no worker runs."""


class BackupClient:
    """The backup's client. It shifts the clock, and delays each part until jobs are enqueued."""

    def __init__(self, client: coord.Client, app: App, jobs: int) -> None:
        self.ahead_ms = 0
        self.enqueued = 0
        self._client = client
        self._app = app
        self._render = app.job(name="render")(render)
        self._jobs = jobs

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)

    def read_log(self, *arguments: Any) -> LogReply:
        """See Client."""
        reply = self._client.read_log(*arguments)
        return replace(reply, unix_ms=reply.unix_ms + self.ahead_ms)

    def snapshot_part(self, *arguments: Any) -> SnapshotPartReply:
        """See Client."""
        reply = self._client.snapshot_part(*arguments)
        if self.enqueued < self._jobs:
            pages = [os.urandom(6_000).hex() for _ in range(_BATCH_JOBS)]
            self.enqueued += len(self._app.enqueue_many(map(self._render.call, pages)))
        return reply


def fill(client: coord.Client, prefix: str, megabytes: int, value_bytes: int) -> None:
    """Write random values, a megabyte at a time."""
    for batch in range(megabytes):
        keys = [f"{prefix}/{batch:06}/{number:03}" for number in range(1_000_000 // value_bytes)]
        client.txn(success=[ops.put(key, os.urandom(value_bytes)) for key in keys])


def received_bytes(member: Member) -> int:
    """Return what has arrived on the open connections of a member."""
    lines = subprocess.check_output(["ss", "-tinpO"], text=True)
    return sum(map(int, re.findall(rf"pid={member.pid},.* bytes_received:(\d+)", lines)))


def measure_catching_up(
    client: coord.Client, members: list[Member], founders: str, megabytes: int
) -> None:
    """Let a follower miss some writes."""
    follower = next(member for member in members if not member.metric("is_leader"))
    follower.kill()
    fill(client, "missed", megabytes, 12_500)
    keys = max(member.metric("keys") for member in members if member is not follower)
    follower.start("--initial-cluster", founders)
    wait_until(lambda: follower.metric("keys") >= keys)
    click.echo(f"sent after missing {megabytes} MB: {received_bytes(follower) / 1e6:.1f} MB")


async def measure_checks(endpoints: str, members: list[Member]) -> None:
    """Run the checks of `coord alerts`; count the CPU time of all members and of this process."""
    pids = [member.pid for member in members]
    async with aio.connect(endpoints) as client:
        store = JobStore(client)
        await run_check(store)
        before_s = cpu_seconds(pids) + time.process_time()
        for _ in range(_CHECKS):
            await run_check(store)
        used_s = cpu_seconds(pids) + time.process_time() - before_s
    click.echo(f"CPU time of an alert check: {1000 * used_s / _CHECKS:.0f} ms")


def measure_backup(client: coord.Client, app: App, folder: Path, jobs: int) -> None:
    """Save a snapshot while jobs arrive, restore it, and follow a day without writes."""
    archive = Archive(str(folder))
    archive.set_up()
    slow_client = BackupClient(client, app, jobs)
    follower = Follower(
        cast(coord.Client, slow_client), archive, OperatorRequests(), lambda *_: None
    )
    follower.step()
    click.echo(f"jobs of 12 KB enqueued during the backup: {slow_client.enqueued}")
    store = replay.restore(archive).store
    if replay.keys_hash(store) != client.hash_state(revision=store.revision).digest:
        raise click.ClickException("the restored store differs from the cluster's")
    click.echo("the restore has an equal checksum")
    slow_client.ahead_ms += _DAY_STEPS * _STEP_MS  # the day of those jobs was not quiet
    follower.step()
    before = set(folder.iterdir())
    for _ in range(_DAY_STEPS):
        slow_client.ahead_ms += _STEP_MS
        follower.step()
    size_bytes = sum(path.stat().st_size for path in set(folder.iterdir()) - before)
    click.echo(f"uploaded on a quiet day: {size_bytes / 1e3:.0f} KB")


@click.command(help=__doc__, context_settings={"show_default": True})
@click.option("--megabytes", default=300, help="Size of the store, in values of 100 KB.")
@click.option("--missed", default=50, help="Megabytes that a follower misses.")
@click.option("--jobs", default=9_000, help="Jobs to enqueue during the backup.")
@click.option("--port", default=23_700, help="The first of nine ports.")
def main(megabytes: int, missed: int, jobs: int, port: int) -> None:
    """Run the three measurements on one cluster."""
    with tempfile.TemporaryDirectory() as folder:
        members = [Member(Path(folder, f"n{at + 1}"), port + 3 * at) for at in range(3)]
        endpoints = ",".join(member.endpoint for member in members)
        founders = ",".join(f"{member.name}={member.peer}" for member in members)
        os.environ["COORD_ENDPOINTS"] = endpoints
        try:
            for member in members:
                member.start("--initial-cluster", founders)
            with coord.connect(endpoints, timeout=_TIMEOUT_MS / 1000) as client:
                fill(client, "archive", megabytes, 100_000)
                wait_until(
                    lambda: all(member.metric("keys") >= 10 * megabytes for member in members)
                )
                measure_catching_up(client, members, founders, missed)
                pause(missed / 10)  # for the snapshots that these writes have caused
                asyncio.run(measure_checks(endpoints, members))
                measure_backup(client, App(), Path(folder, "backup"), jobs)
            peak_kib = max(member.kernel_count("status", "VmHWM") for member in members)
            click.echo(f"peak memory of a member: {peak_kib >> 10} of {MEMORY_BYTES >> 20} MiB")
        finally:
            for member in members:
                member.kill()


if __name__ == "__main__":
    main()
