"""What costs more when the store is larger: it should depend on what is asked for, not on the rest.

Each row is one size. Waits are those of somebody else, who only puts one key again and again.
"""

import asyncio
import contextlib
import json
import shutil
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

import click

from benchmarks.support.coord_cluster import CoordCluster
from coord import aio, ops
from coord.protocol.requests import SortOrder, SortTarget

KEYS = (10_000, 100_000, 1_000_000)
WATCHES = (100, 1_000, 5_000)
BATCH = 1000
OTHERS_PER_ROUND = 250
ROUND_S = 0.05

ENDS = {
    "newest": (SortTarget.CREATE, SortOrder.DESCEND),
    "oldest": (SortTarget.MOD, SortOrder.ASCEND),
    "greatest": (SortTarget.VALUE, SortOrder.DESCEND),
}


class Bystander:
    """Puts one key after the other and keeps the longest wait."""

    longest_ms = 0.0

    def __init__(self, client: aio.Client) -> None:
        self._client = client

    @contextlib.asynccontextmanager
    async def waits(self) -> AsyncIterator[None]:
        """Measure while the body runs."""
        self.longest_ms = 0.0
        task = asyncio.create_task(self._put_on())
        await asyncio.sleep(0.2)
        self.longest_ms = 0.0
        try:
            yield
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task

    async def _put_on(self) -> None:
        while True:
            began_s = time.perf_counter()
            try:
                await self._client.put("bystander")
            finally:
                waited_ms = (time.perf_counter() - began_s) * 1000
                self.longest_ms = max(self.longest_ms, waited_ms)


async def fill(client: aio.Client, first: int, last: int) -> None:
    """Put the keys from first to before last."""
    for at in range(first, last, 4 * BATCH):
        batches = range(at, min(last, at + 4 * BATCH), BATCH)
        await asyncio.gather(
            *(
                client.txn(success=[ops.put(f"k/{n:08}", f"{n:08}") for n in range(b, b + BATCH)])
                for b in batches
            )
        )


async def timed_ms(work: Awaitable[Any]) -> float:
    """Return how long something takes."""
    began_s = time.perf_counter()
    await work
    return (time.perf_counter() - began_s) * 1000


async def sorted_reads(
    cluster: CoordCluster, sizes: Sequence[int]
) -> AsyncIterator[dict[str, Any]]:
    """Read ten keys of a prefix by their revisions and values, twice each."""
    async with (
        aio.connect(cluster.endpoints, timeout=60) as client,
        aio.connect(cluster.endpoints, timeout=60) as other,
    ):
        done = 0
        for size in sizes:
            await fill(client, done, size)
            done = size
            row: dict[str, Any] = {"keys": size}
            for name, (target, order) in ENDS.items():
                bystander = Bystander(other)
                async with bystander.waits():
                    for time_number in ("first", "again"):
                        row[f"{name} ten {time_number} ms"] = await timed_ms(
                            client.get(
                                "k/", prefix=True, limit=10, sort_target=target, sort_order=order
                            )
                        )
                row[f"others wait {name} ms"] = bystander.longest_ms
            yield row


async def large_deletes(
    cluster: CoordCluster, sizes: Sequence[int]
) -> AsyncIterator[dict[str, Any]]:
    """Delete everything below a prefix at once."""
    async with (
        aio.connect(cluster.endpoints, timeout=60) as client,
        aio.connect(cluster.endpoints, timeout=60) as other,
    ):
        for size in sizes:
            await fill(client, 0, size)
            await asyncio.sleep(1)
            bystander = Bystander(other)
            async with bystander.waits():
                took_ms = await timed_ms(client.delete("k/", prefix=True))
                await asyncio.sleep(1)
            yield {"keys": size, "delete ms": took_ms, "others wait ms": bystander.longest_ms}


async def moved_watches(
    cluster: CoordCluster, sizes: Sequence[int]
) -> AsyncIterator[dict[str, Any]]:
    """Kill the member that serves watches, beside 5,000 writes a second of other keys."""
    for size in sizes:
        cluster.refresh()
        leader = cluster.leader()
        home = next(node for node in cluster.nodes if node["name"] != leader["name"])
        async with (
            aio.connect(str(home["client"])) as client,
            aio.connect(str(leader["client"]), timeout=60) as writer,
        ):
            watches = [client.watch(f"mine/{number}") for number in range(size)]
            await asyncio.gather(*watches)
            writing = asyncio.create_task(write_others(writer))
            await asyncio.sleep(3)
            cluster.kill(str(home["name"]))
            began_s = time.perf_counter()
            await asyncio.gather(*(writer.put(f"mine/{number}") for number in range(size)))
            await asyncio.gather(*(watch.take() for watch in watches))
            took_ms = (time.perf_counter() - began_s) * 1000
            writing.cancel()
        yield {"watches": size, "all heard ms": took_ms}
        await asyncio.sleep(3)


async def write_others(client: aio.Client) -> None:
    """Put 5,000 keys a second that nobody watches."""
    while True:
        began_s = time.monotonic()
        await asyncio.gather(*(client.put(f"other/{at}") for at in range(OTHERS_PER_ROUND)))
        await asyncio.sleep(max(0.0, began_s + ROUND_S - time.monotonic()))


Measure = Callable[[CoordCluster, Sequence[int]], AsyncIterator[dict[str, Any]]]
MEASURES: dict[str, tuple[Measure, int, tuple[int, ...]]] = {
    "sorted": (sorted_reads, 1, KEYS),
    "delete": (large_deletes, 3, KEYS),
    "watches": (moved_watches, 3, WATCHES),
}


async def run(measure: Measure, cluster: CoordCluster, sizes: Sequence[int], form: str) -> None:
    """Print the rows of one measurement as they come."""
    async for row in measure(cluster, sizes):
        if form == "json":
            click.echo(json.dumps(row))
        else:
            click.echo("  " + ", ".join(f"{name} {value:,.0f}" for name, value in row.items()))


@click.command()
@click.option("--only", type=click.Choice(list(MEASURES)), multiple=True, help="default: all")
@click.option("--size", "sizes", type=click.IntRange(1), multiple=True, help="keys, or watches")
@click.option("--base-port", type=int, default=27200)
@click.option("--data-dir", type=click.Path(path_type=Path))
@click.option("-w", "form", type=click.Choice(["simple", "json"]), default="simple")
def main(
    only: tuple[str, ...],
    sizes: tuple[int, ...],
    base_port: int,
    data_dir: Path | None,
    form: str,
) -> None:
    """Measure what a few operations cost at several sizes of the store."""
    for name in only or MEASURES:
        measure, members, usual = MEASURES[name]
        folder = Path(tempfile.mkdtemp(prefix="coord-bench-", dir=data_dir))
        cluster = CoordCluster(folder, base_port, members, ("--restart",))
        try:
            cluster.start()
            click.echo(f"{name}, {members} members" if form == "simple" else json.dumps(name))
            asyncio.run(run(measure, cluster, sorted(sizes) or usual, form))
        finally:
            cluster.stop()
            shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    main()
