"""Patterns of queues, and the search for the matching queues that have jobs.

A pattern is the start of a name and a ``*``, so its queues are one range of keys. No list of queues
is stored: a queue exists by its keys, whoever has written them.

- The queues of a pattern share one position in the order, and are served equally. If a queue is
  listed by name, it has that position. Otherwise, the longest matching pattern decides. For
  example, `-Q 'mail.*,*,mail.bulk'` serves `mail.bulk` last. With `--fair`, every queue gets the
  same share, regardless of its pattern.
- `--exclude-queues` (`-X`) excludes names and patterns. `-Q '*' -X 'video,gpu.*'` serves all queues
  except these. The longest match decides here too, so `-Q 'gpu.small,*' -X 'gpu.*'` serves
  `gpu.small`.
"""

from collections.abc import AsyncGenerator, Iterable, Sequence
from itertools import chain

from coord.client import ops
from coord.errors import ErrorCode, error_from
from coord.protocol.requests import RangeReply
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.names import check_name, is_name
from coord.workers.jobs.keys import Places

PAGE_KEYS = 64  # one read passes many small queues, and wastes little on a large one
UNDER_WAY = (b"ready/", b"held/", b"parked/")


def is_pattern(queue: str) -> bool:
    """Tell whether a queue name is a pattern, which ends with `*`."""
    return queue.endswith("*")


def check_queue_or_pattern(queue: object) -> str:
    """Return `queue` if it is the name of a queue, or a pattern such as "mail.*" or "*".

    Raises:
        Misuse: it is neither; the message says what is allowed.
    """
    if not isinstance(queue, str) or "*" not in queue:
        return check_name("queue", queue)
    if queue != "*" and not (is_pattern(queue) and is_name(queue[:-1])):
        detail = (
            f"queue {queue!r:.200}: a pattern must be a name prefix followed by one *, as in "
            "'mail.*'"
        )
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    return queue


def best_match(entries: Iterable[str], queue: str) -> str | None:
    """Return the entry for a queue: its name, or else the longest pattern that it fits."""
    best = None
    for entry in entries:
        if entry == queue:
            return entry
        if is_pattern(entry) and queue.startswith(entry[:-1]) and len(entry) > len(best or ""):
            best = entry
    return best


def is_served(entries: Sequence[str], excluded: Sequence[str], queue: str) -> bool:
    """Tell whether a queue fits one of `entries` better than any of `excluded`."""
    return best_match((*entries, *excluded), queue) in entries


def prefix_of(places: Places, entry: str) -> bytes:
    """Return the prefix of all keys of a queue, or of all queues that fit a pattern."""
    return places.queues + entry[:-1].encode() if is_pattern(entry) else places.queue(entry).prefix


def queue_of_key(places: Places, key: bytes, parts: tuple[bytes, ...]) -> str | None:
    """Return the queue of a key, if the key is in one of these parts of it, such as b"ready/"."""
    name, _, rest = key.removeprefix(places.queues).partition(b"/")
    queue = name.decode(errors="replace")
    return queue if rest.startswith(parts) and is_name(queue) else None


async def first_keys(
    client: KeyStore,
    places: Places,
    low: bytes,
    high: bytes,
    parts: Sequence[bytes],
    revision: int = 0,
) -> AsyncGenerator[tuple[str, bytes]]:
    """Yield (queue, first key) for each queue in a range that has keys in any of `parts`.

    It costs at most one read for each part of each queue, however many jobs they have.

    Args:
        client: connection to the store.
        places: the keys of the space.
        low: the start of the range.
        high: the key after its end.
        parts: prefixes within a queue, such as b"ready/".
        revision: the revision to read; 0 for the newest at each read.
    """
    sorted_parts = tuple(sorted(parts))
    last_queue = None
    while low < high:
        read = ops.get(low, range_end=high, limit=PAGE_KEYS, keys_only=True, revision=revision)
        [page] = (await client.txn(success=[read])).replies
        assert isinstance(page, RangeReply)
        for kv in page.kvs:
            queue = queue_of_key(places, kv.key, sorted_parts)
            if queue is not None and queue != last_queue:
                last_queue = queue
                yield queue, kv.key
        if len(page.kvs) < PAGE_KEYS:
            return
        low = _next_start(places, page.kvs[-1].key, sorted_parts, last_queue)


async def queues_with_jobs(
    client: KeyStore, places: Places, entries: Iterable[str], revision: int = 0
) -> list[str]:
    """Return the queues that match `entries` and have ready, held or parked jobs."""
    return await queues_with(client, places, entries, UNDER_WAY, revision)


async def queues_with(
    client: KeyStore,
    places: Places,
    entries: Iterable[str],
    parts: Sequence[bytes],
    revision: int = 0,
) -> list[str]:
    """Return the queues that match `entries` and have keys in `parts`, such as b"ready/"."""

    async def search(entry: str) -> list[str]:
        prefix = prefix_of(places, entry)
        low = prefix if is_pattern(entry) else prefix + min(parts)
        keys = first_keys(
            client=client,
            places=places,
            low=low,
            high=ops.prefix_end(prefix),
            parts=parts,
            revision=revision,
        )
        return [queue async for queue, _ in keys]

    entries = list(entries)
    queues_per_entry = (
        [await search(entries[0])] if len(entries) == 1 else await with_each(entries, search)
    )
    return list(dict.fromkeys(chain.from_iterable(queues_per_entry)))


def _next_start(
    places: Places, key: bytes, parts: Sequence[bytes], last_queue: str | None
) -> bytes:
    """Return where to continue a scan: at the next part of the key's queue, or after it."""
    name, slash, _ = key.removeprefix(places.queues).partition(b"/")
    if not slash:
        return ops.key_after(key)
    prefix = places.queues + name + slash
    later_prefixes = [prefix + part for part in parts if prefix + part > key]
    is_found = last_queue is not None and name == last_queue.encode()
    return later_prefixes[0] if later_prefixes and not is_found else ops.prefix_end(prefix)
