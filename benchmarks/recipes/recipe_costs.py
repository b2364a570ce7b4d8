"""The CPU time of a claim from a queue, and the time and memory of a partitioner's items.

    python -m benchmarks.recipes.recipe_costs claims --count 2000
    python -m benchmarks.recipes.recipe_costs partition --count 10000

Clients and store run in this process, so the figures include the store, but no network or disk.
"""

import asyncio
import json
import random
import resource
import time

import click

from coord import aio
from coord.client.config.settings import Settings
from coord.recipes import Consumer, Partitioner, Queue, Share
from simulation.cluster.harness.instant_node import InstantDialer, InstantNode

NODE = "tcp://node:1"
MEMBERS = 3


def connect() -> aio.Client:
    """Return a client of a new store."""
    node = InstantNode(lambda: time.monotonic() * 1000.0)
    settings = Settings(
        endpoints=(NODE,),
        timeout_ms=600_000.0,
        make_dialer=lambda: InstantDialer({NODE: node}),
        draw=random.Random(7).randint,
    )
    return aio.Client(settings)


async def claims(count: int) -> dict[str, float]:
    """Take items from an ungated queue one by one."""
    async with connect() as client, client.session(ttl=600) as session:
        queue = Queue(client, "queue/")
        for _ in range(count + 1):
            await queue.put("item")
        consumer = Consumer(queue, session, "consumer")
        await consumer.take()
        began_s = time.process_time()
        for _ in range(count):
            await consumer.take()
        return {"cpu_us_per_claim": round((time.process_time() - began_s) / count * 1e6, 1)}


async def partition(count: int) -> dict[str, float]:
    """Add items one by one while the members run, until all of them are worked on."""
    working: set[Share] = set()
    complete = asyncio.Event()

    async def work(share: Share) -> None:
        working.add(share)
        if len(working) == count:
            complete.set()
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            working.remove(share)

    async with connect() as client:
        members = [Partitioner(client, "parts/", f"m{n}", ttl=600) for n in range(MEMBERS)]
        running = [asyncio.create_task(member.run(work)) for member in members]
        began_s = time.process_time()
        began_kb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        for number in range(count):
            await members[0].add(f"machine-{number}", "10.0.0.7:514")
        await complete.wait()
        cpu_s = time.process_time() - began_s
        grown_kb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - began_kb
        for task in running:
            task.cancel()
        await asyncio.wait(running)
    return {"cpu_s": round(cpu_s, 2), "memory_mb": round(grown_kb / 1024, 1)}


@click.command()
@click.argument("what", type=click.Choice(["claims", "partition"]))
@click.option("--count", default=2000, show_default=True, help="Number of claims or items.")
def main(what: str, count: int) -> None:
    """Print the figures as JSON."""
    click.echo(json.dumps(asyncio.run((claims if what == "claims" else partition)(count))))


if __name__ == "__main__":
    main()
