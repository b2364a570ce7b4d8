"""Many processes that count on one key: how fast, how many transactions each addition takes.

    python -m benchmarks.recipes.counting --processes 16

A cluster of three on this machine; each process has a client and a `Counter` of its own, and adds
one again and again for a while. Exit code 1 where an addition was lost or doubled.
"""

import asyncio
import json
import sys
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context
from pathlib import Path

import click

from benchmarks.recipes.counted_client import CountedClient
from coord import aio
from coord.recipes.counter import Counter
from coord.testing.local_cluster import started_cluster

KEY = "count"


async def _count(endpoints: str, begin_s: float, seconds: float) -> tuple[int, int, float]:
    async with aio.connect(endpoints, timeout=60) as client:
        counted = CountedClient(client)
        counter = Counter(counted, KEY)
        await client.get(KEY)
        await asyncio.sleep(max(0.0, begin_s - time.time()))
        added, longest_s, until_s = 0, 0.0, time.monotonic() + seconds
        while (now_s := time.monotonic()) < until_s or not added:
            await counter.add()
            added += 1
            longest_s = max(longest_s, time.monotonic() - now_s)
        return added, counted.requests, longest_s


def count(endpoints: str, begin_s: float, seconds: float, _: int) -> tuple[int, int, float]:
    """Add one again and again; return how often, by how many requests, and the longest wait."""
    return asyncio.run(_count(endpoints, begin_s, seconds))


async def _sum(endpoints: str) -> int:
    async with aio.connect(endpoints) as client:
        return await Counter(client, KEY).get()


def measure(endpoints: str, processes: int, seconds: float) -> dict[str, float]:
    """Let so many processes count, and return what came of it."""
    before = asyncio.run(_sum(endpoints))
    begin_s = time.time() + 2 + processes * 0.2  # all have been started by then
    with ProcessPoolExecutor(processes, mp_context=get_context("spawn")) as pool:
        work = partial(count, endpoints, begin_s, seconds)
        found = list(pool.map(work, range(processes)))
    added, requests, longest_s = zip(*found, strict=True)
    total = sum(added)
    return {
        "processes": processes,
        "additions a second": round(total / seconds),
        "transactions for each": round(sum(requests) / total, 2),
        "least to most": round(min(added) / max(added), 2),
        "longest ms": round(1000 * max(longest_s)),
        "lost or doubled": asyncio.run(_sum(endpoints)) - before - total,
    }


@click.command()
@click.option("--processes", type=int, multiple=True, default=(1, 4, 16), show_default=True)
@click.option("--seconds", default=3.0, show_default=True)
def main(processes: Sequence[int], seconds: float) -> None:
    """Measure with several numbers of processes."""
    wrong = False
    with (
        tempfile.TemporaryDirectory(prefix="coord-counting-") as folder,
        started_cluster(Path(folder), nodes=3) as cluster,
    ):
        for each in processes:
            found = measure(cluster.endpoints, each, seconds)
            click.echo(json.dumps(found))
            wrong |= bool(found["lost or doubled"])
    sys.exit(wrong)


if __name__ == "__main__":
    main()
