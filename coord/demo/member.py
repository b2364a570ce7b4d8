"""A worker process of the index build: runs jobs, may become the builder, and fetches the index.

Started as `python -m coord.demo.member PARENT_PID ENDPOINTS NAME DIRECTORY`. On TERM,
it returns its jobs, leaves the election and exits. A second TERM ends it at once, and its leases
expire.
"""

import asyncio
import gc
import os
import signal
import sys
from pathlib import Path

import msgspec
import structlog

from coord import aio
from coord.demo import keys
from coord.demo.app import app
from coord.demo.elected_build import take_part_in_build
from coord.demo.files import digest_of
from coord.errors import MaybeDone, Unavailable
from coord.process.parent_death import die_with_parent
from coord.recipes.build import Built
from coord.recipes.errors import SessionLost, session_ends
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency, shut_down_on_signals
from coord.workers.worker.telemetry import WorkerCounters
from coord.workers.worker.worker import Worker

APP = "coord.demo.app:app"
TTL_MS = 3_000
PAUSE_S = 0.2


def main(arguments: list[str]) -> None:
    """Run until told to stop."""
    parent, endpoints, name, directory = arguments
    die_with_parent(int(parent), signal.SIGKILL)
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    os.environ["COORD_ENDPOINTS"] = endpoints  # for jobs that use the cluster themselves
    gc.freeze()  # imported modules stay, so the garbage collector need not scan them
    asyncio.run(_serve(endpoints, name, Path(directory)))


async def _serve(endpoints: str, name: str, directory: Path) -> None:
    async with aio.connect(endpoints) as client:
        settings = WorkerSettings(
            name=name,
            crew=PoolSettings(APP, preload=sys.platform == "linux"),
            queues=(keys.QUEUE, keys.BUILD_QUEUE),
            ttl_ms=TTL_MS,
            places=app.places,
        )
        worker = Worker(client, settings)
        shut_down_on_signals(worker.shutdown)
        async with asyncio.TaskGroup() as group:
            taking_part = group.create_task(_take_part(client, name, directory, worker.tally))
            group.create_task(worker.run())
            await worker.shutdown.at_least(Urgency.STOP)
            taking_part.cancel()


async def _take_part(client: aio.Client, name: str, directory: Path, tally: WorkerCounters) -> None:
    """Register as a member and take part in every build, with a new session if one is lost."""
    after = 0
    while True:
        try:
            async with client.session(ttl=TTL_MS / 1000) as session:
                member = msgspec.json.encode(keys.Member(os.getpid()))
                with session_ends():
                    await client.put(keys.MEMBERS + name.encode(), member, lease=session.lease)
                while True:
                    built = await take_part_in_build(client, session, name, directory, after)
                    await report_copy(client, name, built, tally)
                    after = built.revision
        except SessionLost:
            continue
        except Unavailable, MaybeDone:
            await asyncio.sleep(PAUSE_S)


async def report_copy(client: KeyStore, name: str, built: Built, tally: WorkerCounters) -> None:
    """Report the copy of an index when that is published; nothing if a later one already is."""
    assert built.path is not None
    digest = await asyncio.to_thread(digest_of, built.path)
    published = await _wait_until_published(client, built.revision)
    if published.revision == built.revision:
        received = keys.Received(
            build=published.build,
            path=str(built.path),
            digest=digest,
            verified=digest == published.digest,
            done=tally.done,
            stale=tally.stale,
        )
        await client.put(keys.RECEIVED + name.encode(), msgspec.json.encode(received))


async def _wait_until_published(client: KeyStore, revision: int) -> keys.Published:
    """Wait until the index that was built at `revision` is published, or a later one."""
    async with Mirror(client, keys.PUBLISHED, prefix=False) as mirror:
        while True:
            if kv := mirror.keys.get(keys.PUBLISHED):
                published = msgspec.json.decode(kv.value, type=keys.Published)
                if published.revision >= revision:
                    return published
            await mirror.change()


if __name__ == "__main__":
    main(sys.argv[1:])
