"""Checks a worker's copy of an index against what the pipeline has published, and reports it."""

import asyncio

import msgspec

from coord.cli.demo.index import keys
from coord.cli.demo.index.files import digest_of
from coord.recipes.build import Built
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.worker.telemetry import WorkerCounters


async def report_copy(client: KeyStore, name: str, built: Built, tally: WorkerCounters) -> None:
    """Report the copy of an index when that is published; nothing if a later one already is."""
    assert built.path is not None
    digest = await asyncio.to_thread(digest_of, built.path)
    published = await _published(client, built.revision)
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


async def _published(client: KeyStore, revision: int) -> keys.Published:
    """Wait until the index that was built at `revision` is published, or a later one."""
    async with Mirror(client, keys.PUBLISHED, prefix=False) as mirror:
        while True:
            if found := mirror.keys.get(keys.PUBLISHED):
                published = msgspec.json.decode(found.value, type=keys.Published)
                if published.revision >= revision:
                    return published
            await mirror.change()
