"""What libzmq costs: the same requests on three members with each transport, in turns.

    python -m benchmarks.cluster.transports --rounds 5

Each turn has a fresh cluster and a fresh client process. CPU time is that of all four together.
"""

import asyncio
import multiprocessing
import os
import statistics
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

import click

from benchmarks.support.cpu_time import cpu_seconds
from coord import aio
from coord.testing.local_cluster import started_cluster

TRANSPORTS = ("native", "libzmq")
VALUE = bytes(256)


class Load(NamedTuple):
    """Requests of one kind, sent in batches."""

    name: str
    is_write: bool
    in_flight: int
    batches: int


class Cost(NamedTuple):
    """The median latency of a batch, and the CPU time of one request."""

    latency_ms: float
    cpu_us: float


LOADS = (
    Load("put, 1 in flight", is_write=True, in_flight=1, batches=1000),
    Load("get, 1 in flight", is_write=False, in_flight=1, batches=2000),
    Load("put, 1000 in flight", is_write=True, in_flight=1000, batches=30),
)


async def measure(endpoints: str, pids: list[int], load: Load, share: float) -> Cost:
    """Run one load."""
    async with aio.connect(endpoints, read_from="leader") as client:
        await client.put("key", VALUE)
        latencies_ms = []
        cpu_s = cpu_seconds(pids)
        for _ in range(max(1, round(load.batches * share))):
            began_s = time.perf_counter()
            await asyncio.gather(
                *(
                    client.put("key", VALUE) if load.is_write else client.get("key")
                    for _ in range(load.in_flight)
                )
            )
            latencies_ms.append(1000 * (time.perf_counter() - began_s))
        cpu_s = cpu_seconds(pids) - cpu_s
    return Cost(statistics.median(latencies_ms), 1e6 * cpu_s / len(latencies_ms) / load.in_flight)


def take_turn(transport: str, share: float) -> list[Cost]:
    """Start a cluster, run every load on it, and stop it."""
    os.environ["COORD_TRANSPORT"] = transport
    with tempfile.TemporaryDirectory() as folder, started_cluster(Path(folder)) as cluster:
        pids = [os.getpid(), *(node["pid"] for node in cluster.state["nodes"])]
        return [asyncio.run(measure(cluster.endpoints, pids, load, share)) for load in LOADS]


@click.command()
@click.option("--rounds", default=5, show_default=True, type=click.IntRange(1))
@click.option("--share", default=1.0, show_default=True, help="Length of the runs; 1.0 is full.")
def main(rounds: int, share: float) -> None:
    """Print medians of all rounds for both transports."""
    spawn = multiprocessing.get_context("spawn")
    turns: dict[str, list[list[Cost]]] = {transport: [] for transport in TRANSPORTS}
    for number in range(rounds):
        for transport in sorted(TRANSPORTS, reverse=bool(number % 2)):
            with spawn.Pool(1) as process:
                turns[transport].append(process.apply(take_turn, (transport, share)))
    click.echo(f"{'':22}{'native ms':>12}{'libzmq ms':>12}{'native us':>12}{'libzmq us':>12}")
    for place, load in enumerate(LOADS):
        costs = [[turn[place] for turn in turns[transport]] for transport in TRANSPORTS]
        latencies = (statistics.median(cost.latency_ms for cost in each) for each in costs)
        cpu_times = (statistics.median(cost.cpu_us for cost in each) for each in costs)
        click.echo(f"{load.name:22}" + "".join(f"{x:12.2f}" for x in (*latencies, *cpu_times)))


if __name__ == "__main__":
    main()
