"""Memory and disk of a cluster while large values are written to a few keys without an end.

What is there stays the same, so both should level off: at the bounds of history and of the log.
"""

import asyncio
import json
import shutil
import tempfile
import time
from pathlib import Path
from typing import Any

import click

from benchmarks.coord_cluster import CoordCluster
from benchmarks.cpu_time import resident_bytes
from coord import aio
from coord.errors import CoordError

MIB = 1024 * 1024
ROUNDS_S = 20  # in a second: so many writes are asked for together


def disk_bytes(folder: Path) -> int:
    """Return what the files below a folder take; those that go meanwhile count as nothing."""
    total = 0
    for path in folder.rglob("*"):
        try:
            total += path.stat().st_blocks * 512
        except FileNotFoundError:
            continue
    return total


async def write_on(client: aio.Client, rate: int, size_bytes: int, keys: int, done: Any) -> None:
    """Write at a steady rate, or as fast as the cluster can if that is slower."""
    value, number = bytes(size_bytes), 0
    share = max(rate // ROUNDS_S, 1)
    while True:
        began_s = time.monotonic()
        writes = [client.put(f"steady/{at % keys}", value) for at in range(number, number + share)]
        number += share
        for outcome in await asyncio.gather(*writes, return_exceptions=True):
            if isinstance(outcome, CoordError):
                done["failed"] += 1
            elif isinstance(outcome, BaseException):
                raise outcome
            else:
                done["written"] += 1
        await asyncio.sleep(max(0.0, began_s + share / rate - time.monotonic()))


async def measure(cluster: CoordCluster, folder: Path, options: dict[str, Any]) -> None:
    """Write, and print a row now and then."""
    done = {"written": 0, "failed": 0}
    began_s = time.monotonic()
    async with aio.connect(cluster.endpoints, timeout_ms=60_000) as client:
        writing = asyncio.create_task(
            write_on(client, options["rate"], options["size"], options["keys"], done)
        )
        try:
            while time.monotonic() - began_s < options["minutes"] * 60:
                stopped, _ = await asyncio.wait([writing], timeout=options["every"])
                for task in stopped:
                    task.result()
                report(cluster, folder, done, time.monotonic() - began_s, options["form"])
        finally:
            writing.cancel()


def report(
    cluster: CoordCluster, folder: Path, done: dict[str, int], passed_s: float, form: str
) -> None:
    """Print one row."""
    row: dict[str, Any] = {
        "seconds": round(passed_s),
        **done,
        "memory_mib": [round(resident_bytes(int(node["pid"])) / MIB) for node in cluster.nodes],
        "disk_mib": round(disk_bytes(folder) / MIB / len(cluster.nodes)),
    }
    if form == "json":
        click.echo(json.dumps(row))
        return
    memory = " / ".join(f"{each:,}" for each in row["memory_mib"])
    click.echo(
        f"{row['seconds']:>8,}{row['written']:>12,}{row['failed']:>8,}{memory:>24}"
        f"{row['disk_mib']:>12,}"
    )


@click.command()
@click.option("--minutes", type=click.FloatRange(min=0, min_open=True), default=10.0)
@click.option("--rate", type=click.IntRange(1), default=1000, help="writes a second")
@click.option("--size", type=click.IntRange(0), default=100_000, help="bytes of a value")
@click.option("--keys", type=click.IntRange(1), default=10)
@click.option("--every", type=click.FloatRange(min=0.1), default=15.0, help="seconds")
@click.option("--nodes", "members", type=click.IntRange(1, 9), default=1)
@click.option("--base-port", type=int, default=27100)
@click.option("--data-dir", type=click.Path(path_type=Path))
@click.option("-w", "form", type=click.Choice(["table", "json"]), default="table")
def main(members: int, base_port: int, data_dir: Path | None, **options: Any) -> None:
    """Write large values to a few keys and print memory and disk over time."""
    folder = Path(tempfile.mkdtemp(prefix="coord-bench-", dir=data_dir))
    cluster = CoordCluster(folder, base_port, members)
    try:
        cluster.start()
        if options["form"] == "table":
            click.echo(
                f"{options['rate']:,} writes a second of {options['size']:,} bytes to "
                f"{options['keys']} keys; memory of each member, disk of one"
            )
            click.echo(
                f"{'seconds':>8}{'written':>12}{'failed':>8}{'memory MiB':>24}{'disk MiB':>12}"
            )
        asyncio.run(measure(cluster, folder, options))
    finally:
        cluster.stop()
        shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    main()
