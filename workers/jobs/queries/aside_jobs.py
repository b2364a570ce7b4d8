"""Checks the index of the jobs that have stepped aside against those jobs.

See `lifecycle.aside_jobs` for the index.
"""

from collections.abc import Sequence
from itertools import batched

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.keys import Places
from coord.workers.jobs.queries.lookup import range_replies

FIRST_PAGE_KEYS = 8  # the first keys usually settle the question
PAGE_KEYS = 200


async def are_all_delayed_jobs_aside(
    client: KeyStore, places: Places, queue: str, revision: int
) -> bool:
    """Tell whether, at a revision, each delayed job of a queue has stepped aside.

    Raises:
        Compacted: the revision is no longer available.
    """
    later_prefix = places.queue(queue).later
    async for page in _read_keys(client, later_prefix, revision):
        keys = [places.aside(queue) + kv.key.removeprefix(later_prefix) for kv in page.kvs]
        entries = await _read_revisions(client, keys, revision)
        if entries != [kv.mod_revision for kv in page.kvs]:
            return False
    return True


async def has_unfinished_aside_job(
    client: KeyStore, places: Places, queue: str, revision: int
) -> bool:
    """Tell whether, at a revision, a job of a queue has stepped aside and has not ended.

    Raises:
        Compacted: the revision is no longer available.
    """
    async for page in _read_keys(client, places.aside(queue), revision):
        if len(await find_stale_entries(client, places, queue, page.kvs, revision)) < len(page.kvs):
            return True
    return False


async def find_stale_entries(
    client: KeyStore, places: Places, queue: str, entries: Sequence[KeyValue], revision: int
) -> list[KeyValue]:
    """Return those of up to PAGE_KEYS entries whose jobs had left the queue at a revision.

    Raises:
        Compacted: the revision is no longer available.
    """
    queue_keys = places.queue(queue)
    waiting_places = (queue_keys.later, queue_keys.ready, queue_keys.parked)
    by_item = {entry.key.rpartition(b"/")[2]: entry for entry in entries}
    keys = [place + item for item in by_item for place in waiting_places]
    revisions = batched(await _read_revisions(client, keys, revision), 3, strict=True)
    not_waiting = {item for item, found in zip(by_item, revisions, strict=True) if not any(found)}
    if not_waiting:
        async for page in _read_keys(client, queue_keys.held, revision):
            not_waiting.difference_update(kv.key.rpartition(b"/")[2] for kv in page.kvs)
    return [entry for item, entry in by_item.items() if item in not_waiting]


def _read_keys(client: KeyStore, prefix: bytes, revision: int) -> Pages:
    return Pages(
        client, prefix, limit=FIRST_PAGE_KEYS, most=PAGE_KEYS, keys_only=True, revision=revision
    )


async def _read_revisions(client: KeyStore, keys: Sequence[bytes], revision: int) -> list[int]:
    """Return the mod revision of each key; 0 for a missing one."""
    reads = [ops.get(key, keys_only=True, revision=revision) for key in keys]
    replies = range_replies(await client.txn(success=reads)) if reads else []
    return [reply.kvs[0].mod_revision if reply.kvs else 0 for reply in replies]
