"""The latency that `coord proxy` adds to a read and to a write.

    python -m benchmarks.recipes.proxy_latency --requests 3000

There is one member, so the client of the proxy has no other member to connect to. Direct and
proxied requests take turns, one at a time.
"""

import asyncio
import json
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import click

from coord import aio
from coord.testing.local_cluster import started_cluster, stop


async def measure(member: str, proxy: str, requests: int) -> dict[str, dict[str, float]]:
    """Return the median latencies in milliseconds."""
    figures = {}
    async with aio.connect(member) as direct, aio.connect(proxy) as proxied:
        for name in ("put", "get"):
            latencies: dict[aio.Client, list[float]] = {direct: [], proxied: []}
            for _ in range(requests):
                for client, taken in latencies.items():
                    began_s = time.perf_counter()
                    await getattr(client, name)("key")
                    taken.append(1000 * (time.perf_counter() - began_s))
            direct_ms, proxied_ms = map(statistics.median, latencies.values())
            figures[name] = {
                "direct_ms": round(direct_ms, 3),
                "proxied_ms": round(proxied_ms, 3),
                "added_ms": round(proxied_ms - direct_ms, 3),
            }
    return figures


@click.command()
@click.option("--requests", default=3000, show_default=True, help="Requests of each kind.")
def main(requests: int) -> None:
    """Print the median latencies as JSON."""
    with (
        tempfile.TemporaryDirectory(prefix="coord-proxy-") as folder,
        started_cluster(Path(folder), nodes=1) as cluster,
    ):
        options = ["--listen", "127.0.0.1:0", "--endpoints", cluster.endpoints]
        command = [sys.executable, "-m", "coord.cli", "proxy", *options]
        with subprocess.Popen(command, stderr=subprocess.PIPE) as proxy:
            try:
                assert proxy.stderr is not None
                address = proxy.stderr.readline().decode().split()[-1]
                click.echo(json.dumps(asyncio.run(measure(cluster.endpoints, address, requests))))
            finally:
                stop(proxy)


if __name__ == "__main__":
    main()
