"""What many registered instances cost a member, their own processes and a caller.

    python -m benchmarks.recipes.instances --instances 1000

There is one member. One client registers all instances, each with a session and watches of its own,
so the cost of their connections is not included.
"""

import asyncio
import json
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path
from types import SimpleNamespace

import click
import psutil

from coord import aio
from coord.recipes import Balancer, Instance, Registry
from coord.testing.local_cluster import started_cluster

CALLS = 2_000
SETTLE_S = 2.0


def call_us(living: tuple[Instance, ...]) -> float:
    """Return the CPU time of a balanced call that does nothing: the best of five rounds."""
    balancer = Balancer(SimpleNamespace(living=living))
    rounds = []
    for _ in range(5):
        began_s = time.process_time()
        for _ in range(CALLS):
            balancer.call(lambda _: None)
        rounds.append(time.process_time() - began_s)
    return round(1e6 * min(rounds) / CALLS, 1)


async def measure(endpoints: str, member: psutil.Process, count: int, seconds: float) -> object:
    """Register `count` instances, and return the figures."""

    def member_cpu_s() -> float:
        times = member.cpu_times()
        return float(times.user + times.system)

    async with aio.connect(endpoints, timeout=60) as client, AsyncExitStack() as stack:
        registry = Registry(client)
        empty_bytes = member.memory_info().rss
        began_s = member_cpu_s()
        registrations = [registry.register("search", Instance(f"h{n}:80")) for n in range(count)]
        await asyncio.gather(*map(stack.enter_async_context, registrations))
        await asyncio.sleep(min(SETTLE_S, seconds))
        registered_s, own_s = member_cpu_s(), time.process_time()
        await asyncio.sleep(seconds)
        figures = {
            "instances": count,
            "member_registering_ms": round(1000 * (registered_s - began_s)),
            "member_idle_ms_per_s": round(1000 * (member_cpu_s() - registered_s) / seconds, 1),
            "instances_idle_ms_per_s": round(1000 * (time.process_time() - own_s) / seconds, 1),
            "member_added_mib": round((member.memory_info().rss - empty_bytes) / 2**20, 1),
        }
        own_s = time.process_time()
        living = await registry.lookup("search")
        figures["lookup_ms"] = round(1000 * (time.process_time() - own_s), 1)
        stack.pop_all()  # closing the client ends all registrations together
    return figures | {"balanced_call_us": call_us(living), "call_of_3_us": call_us(living[:3])}


@click.command()
@click.option("--instances", default=1000, show_default=True, help="Instances to register.")
@click.option("--seconds", default=20.0, show_default=True, help="How long they are idle.")
def main(instances: int, seconds: float) -> None:
    """Print CPU times and memory as JSON."""
    with (
        tempfile.TemporaryDirectory(prefix="coord-instances-") as folder,
        started_cluster(Path(folder), nodes=1) as cluster,
    ):
        member = psutil.Process(cluster.pid(cluster.leader))
        click.echo(json.dumps(asyncio.run(measure(cluster.endpoints, member, instances, seconds))))


if __name__ == "__main__":
    main()
