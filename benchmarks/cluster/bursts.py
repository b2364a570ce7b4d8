"""What others notice when one program does very much at once.

    python -m benchmarks.cluster.bursts [BURST ...] [--scale 0.1]

Each burst gets a new cluster of three members, and runs in a process of its own. A bystander puts a
key every 10 ms, watches it, and keeps sessions of 2 s. The exit status is 1 if a session was lost
or the bystander's watch missed a put.
"""

import argparse
import asyncio
import os
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from itertools import islice
from pathlib import Path
from typing import Any

import click

from benchmarks.support.coord_cluster import CoordCluster
from coord import aio, ops

Burst = Callable[[aio.Client, int], AsyncIterator[None]]
"""Prepares, yields once, and then does what is measured."""

SESSIONS = 20
SESSION_TTL_MS = 2_000
PATIENCE_MS = 120_000
PULSE_S = 0.01
AFTERMATH_S = 3.0  # a session that was not renewed ends within this time
STEP = 1_000
HELD = "held/"


async def _all[T](calls: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Start all calls without waiting for answers, but let the event loop run in between."""
    tasks: list[asyncio.Task[T]] = []
    left = iter(calls)
    while some := list(islice(left, STEP)):
        tasks += map(asyncio.create_task, some)
        await asyncio.sleep(0)
    return [await task for task in tasks]


async def _fill(client: aio.Client, leases: list[int], prefix: str = HELD) -> None:
    """Put one key for each of `leases`, with names in no order, as those of real keys."""
    for first in range(0, len(leases), STEP):
        puts = [
            ops.put(f"{prefix}{number * 2654435761 % 2**32:08x}", bytes(40), lease=lease)
            for number, lease in enumerate(leases[first : first + STEP], first)
        ]
        await client.txn(success=puts)


async def _see_deleted(watch: aio.Watch, count: int) -> None:
    while count:
        count -= len((await anext(watch)).events)


async def lease(client: aio.Client, count: int) -> AsyncIterator[None]:
    """A lease with {} watched keys runs out."""
    session = await client.session(ttl=10)
    await _fill(client, [session.lease] * count)
    watch = await client.watch(HELD, prefix=True, no_put=True)
    yield
    session.suspend()
    await _see_deleted(watch, count)


async def prefix(client: aio.Client, count: int) -> AsyncIterator[None]:
    """A prefix with {} watched keys is deleted."""
    await _fill(client, [0] * count)
    watch = await client.watch(HELD, prefix=True, no_put=True)
    yield
    await client.delete(HELD, prefix=True)
    await _see_deleted(watch, count)


async def leases(client: aio.Client, count: int) -> AsyncIterator[None]:
    """{} leases, each with a watched key, run out together."""
    ids = [each.lease for each in await _all(client.grant(ttl=20) for _ in range(count))]
    await _fill(client, ids)
    watch = await client.watch(HELD, prefix=True, no_put=True)
    await _all(map(client.keep_alive, ids))
    yield
    await _see_deleted(watch, count)


async def claims(client: aio.Client, count: int) -> AsyncIterator[None]:
    """A lease with {} claimed keys is revoked."""
    granted = await client.grant(ttl=PATIENCE_MS / 1000)
    await _fill(client, [0] * count, "ready/")
    for _ in range(0, count, STEP):
        await client.txn(success=[ops.claim("ready/", HELD, granted.lease, limit=STEP)])
    watch = await client.watch(HELD, prefix=True, no_put=True)
    yield
    await client.revoke(granted.lease)
    await _see_deleted(watch, count)


async def transactions(client: aio.Client, count: int) -> AsyncIterator[None]:
    """{} transactions of 1,000 puts are sent at once."""
    puts = [ops.put(f"{HELD}{number}") for number in range(STEP)]
    yield
    sent = []
    for _ in range(count):
        sent.append(asyncio.create_task(client.txn(success=puts)))
        await asyncio.sleep(0)
    await asyncio.gather(*sent)


async def writers(client: aio.Client, count: int) -> AsyncIterator[None]:
    """{} clients each send 20 such transactions at once."""

    async def write() -> None:
        async with aio.connect(timeout=PATIENCE_MS / 1000) as own:
            async for _ in transactions(own, 20):
                continue

    yield
    await _all(write() for _ in range(count))


async def watches(client: aio.Client, count: int) -> AsyncIterator[None]:
    """One client creates {} watches at once."""

    async def create(number: int) -> None:
        await client.watch(f"{HELD}{number}")

    yield
    await _all(map(create, range(count)))


async def sessions(client: aio.Client, count: int) -> AsyncIterator[None]:
    """One client opens {} sessions of 10 s at once, and keeps them."""

    async def create() -> aio.Session:
        return await client.session(ttl=10)

    yield
    opened = await _all(create() for _ in range(count))
    await asyncio.sleep(12)
    assert not any(each.lost.is_set() for each in opened), "it has lost sessions"


BURSTS: dict[str, tuple[Burst, int]] = {
    "lease": (lease, 1_000_000),
    "prefix": (prefix, 1_000_000),
    "leases": (leases, 50_000),
    "claims": (claims, 10_000),
    "transactions": (transactions, 1_000),
    "writers": (writers, 50),
    "watches": (watches, 100_000),
    "sessions": (sessions, 30_000),
}


async def _act(name: str, count: int) -> None:
    """Do a burst, when the bystander says so. The client's own session must survive it too."""
    async with aio.connect(timeout=PATIENCE_MS / 1000) as client:
        async for _ in BURSTS[name][0](client, count):
            click.echo("prepared")
            await asyncio.to_thread(sys.stdin.readline)
            own = await client.session(ttl=2 * SESSION_TTL_MS / 1000)
        assert not own.lost.is_set(), "it has lost its own session"


async def _stand_by(name: str, count: int) -> bool:
    """Print what a bystander notices of a burst; return whether nothing was lost."""
    actor = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", __spec__.name, name, "--act", str(count)),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    assert actor.stdout is not None
    await actor.stdout.readline()

    async def burst() -> None:
        await actor.communicate(b"go\n")
        await asyncio.sleep(AFTERMATH_S)

    async with aio.connect(timeout=PATIENCE_MS / 1000) as client:
        kept = [await client.session(ttl=SESSION_TTL_MS / 1000) for _ in range(SESSIONS)]
        watch = await client.watch("pulse")
        running = asyncio.create_task(burst())
        put_s = event_s = 0.0
        while not (await asyncio.wait((running,), timeout=PULSE_S))[0]:
            began_s = time.monotonic()
            put = await client.put("pulse")
            put_s = max(put_s, time.monotonic() - began_s)
            (event,) = (await anext(watch)).events
            assert event.kv.mod_revision == put.revision, "the watch has missed a put"
            event_s = max(event_s, time.monotonic() - began_s)
        lost = sum(session.lost.is_set() for session in kept)
    what = str(BURSTS[name][0].__doc__).format(f"{count:,}").rstrip(".")
    failed = " (failed)" if actor.returncode else ""
    click.echo(f"| {what}{failed} | {put_s:.2f} s | {event_s:.2f} s | {lost} |")
    return not lost and not failed


def main() -> int:
    """Run the bursts of the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bursts", nargs="*", help=f"default: {' '.join(BURSTS)}")
    parser.add_argument("--scale", type=float, default=1.0, help="factor for all sizes")
    parser.add_argument("--base-port", type=int, default=24_700)
    parser.add_argument("--act", type=int, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.act:
        asyncio.run(_act(options.bursts[0], options.act))
        return 0
    click.echo("| burst | longest put | until its event | sessions lost |\n|---|---|---|---|")
    is_well = True
    for name in options.bursts or BURSTS:
        count = int(BURSTS[name][1] * options.scale)
        with tempfile.TemporaryDirectory() as folder:
            cluster = CoordCluster(Path(folder), options.base_port)
            cluster.start()
            os.environ["COORD_ENDPOINTS"] = cluster.endpoints
            try:
                is_well &= asyncio.run(_stand_by(name, count))
            finally:
                cluster.stop()
    return 0 if is_well else 1


if __name__ == "__main__":
    sys.exit(main())
