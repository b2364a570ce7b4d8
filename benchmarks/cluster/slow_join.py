"""A member joins over a slow, distant link while the leader takes writes and saves snapshots.

    python -m benchmarks.cluster.slow_join --mbit 6 --delay-ms 100

Both members are real processes. Their messages pass through relays with that speed and delay in
each direction. The exit code is 1 if the new member has not become a voter in time.
"""

import argparse
import asyncio
import contextlib
import logging
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import click

from benchmarks.support.slow_link import Link, relay
from coord import aio
from coord.testing.local_cluster import free_base_port, stop

COMMAND = (sys.executable, "-m", "coord.cli")
MIB = 2**20
WRITE_SHARE = 0.25  # of the link


def address(port: int) -> str:
    """Return the address of a local port."""
    return f"tcp://127.0.0.1:{port}"


@contextlib.contextmanager
def member(folder: Path, base: int, *more: str) -> Iterator[None]:
    """Run a member whose peer port, client port and relay follow `base`."""
    args = ["serve", "--name", folder.name, "--data-dir", str(folder), *more]
    args += ["--listen-peer", address(base + 1), "--listen-client", address(base + 2)]
    args += ["--advertise-peer", address(base + 3), "--history-revisions", "4"]
    args += ["--log-bytes-in-memory", str(MIB), "--snapshot-log-bytes", str(MIB)]
    with folder.with_suffix(".log").open("wb") as log:
        process = subprocess.Popen([*COMMAND, *args], stdout=log, stderr=log)
        try:
            yield
        finally:
            stop(process)


async def write(client: aio.Client, mbit: float) -> None:
    """Write ten times a second."""
    while True:
        await client.put("tick", os.urandom(int(WRITE_SHARE * mbit * 1e6 / 8 / 10)))
        await asyncio.sleep(0.1)


async def measure(options: argparse.Namespace, folder: Path) -> bool:
    """Print what the join took, and return whether it ended."""
    first = free_base_port(2) + 10
    second, endpoint = first + 10, address(first + 2)
    async with contextlib.AsyncExitStack() as stack:
        for base in (first, second):
            accept = partial(relay, Link(options.mbit, options.delay_ms), base + 1)
            stack.callback((await asyncio.start_server(accept, "127.0.0.1", base + 3)).close)
        initial = f"n1={address(first + 3)}"
        stack.enter_context(member(folder / "n1", first, "--initial-cluster", initial))
        client = await stack.enter_async_context(aio.connect(endpoint, timeout=60))
        for number in range(2 * options.mib):
            await client.put(f"k/{number}", os.urandom(MIB // 2))
        stack.callback(asyncio.create_task(write(client, options.mbit)).cancel)
        saved = (folder / "n1.log").read_text().count("snapshot saved")
        stack.enter_context(member(folder / "n2", second, "--join", endpoint))
        least_s = options.mib * MIB * 8 / (options.mbit * 1e6)
        began_s, took_s, votes, has_asked = time.monotonic(), 0.0, False, False
        while not votes and took_s < 30 + 4 * least_s:
            await asyncio.sleep(0.5)
            took_s = time.monotonic() - began_s
            votes = any(each.role == "voter" for each in (await client.members()).members)
            if took_s > least_s / 2 and not has_asked:
                has_asked = True
                await asyncio.to_thread(
                    subprocess.run, [*COMMAND, "doctor", "--endpoints", endpoint]
                )
        saved = (folder / "n1.log").read_text().count("snapshot saved") - saved
        installed = (folder / "n2.log").read_text().count("snapshot installed")
        click.echo(
            f"{'a' if votes else 'no'} voter after {took_s:.0f} s; the keys need {least_s:.0f} s"
        )
        click.echo(
            f"snapshots: {saved} saved by the leader, {installed} installed by the new member"
        )
        return votes


def main() -> None:
    """Run one join."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mbit", type=float, default=6.0, help="speed of the link")
    parser.add_argument("--delay-ms", type=float, default=100.0, help="in each direction")
    parser.add_argument("--mib", type=int, default=24, help="size of the store")
    logging.getLogger("asyncio").setLevel(logging.ERROR)  # delayed packets for closed connections
    with tempfile.TemporaryDirectory() as folder:
        sys.exit(0 if asyncio.run(measure(parser.parse_args(), Path(folder))) else 1)


if __name__ == "__main__":
    main()
