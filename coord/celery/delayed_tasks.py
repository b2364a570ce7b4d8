"""Finds the delayed tasks that a worker reports as its own, although they wait in the cluster.

Each task is reported by one worker: the oldest one that consumes its queue. The oldest worker of
all also reports the queues that no worker consumes. Only workers with the same control exchange
share this work, because only they receive the same commands.

`inspect scheduled` and `query_task` search the next 50,000 delayed tasks, or fewer if they are
large. An answer that may be incomplete contains `coord-list-cut`.
"""

from collections.abc import Iterable, Sequence

from attrs import frozen

from coord.celery.keys import Keys, unquoted
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages

LISTED_MAX = 1000
LISTED_BYTES_MAX = 16 << 20
"""How many delayed tasks a worker lists at most, and how many bytes of them."""
SEARCHED_MAX = 50_000
SEARCHED_BYTES_MAX = 128 << 20
"""The same for the tasks that it reads to find them. The worker does nothing else meanwhile."""
PAGE_KEYS = 1024


@frozen
class Share:
    """The queues whose delayed tasks a worker reports.

    Attributes:
        own: the queues of which it is the oldest worker.
        consumed: if it also reports the queues without a worker, those that have one.
    """

    own: frozenset[str] = frozenset()
    consumed: frozenset[str] | None = None

    def __contains__(self, queue: str) -> bool:
        return queue in self.own or (self.consumed is not None and queue not in self.consumed)


def share_of(listers: Iterable[KeyValue], keys: Keys, group: str, lease: int) -> Share:
    """Return the share of the worker with this lease, given all keys of `Keys.all_listers`."""
    consumed = set()
    oldest: dict[str, int] = {}
    for kv in sorted(listers, key=lambda kv: (kv.create_revision, kv.key)):
        queue = unquoted(kv.key.split(b"/")[-2])
        consumed.add(queue)
        if kv.key.startswith(keys.listers(group)):
            oldest.setdefault(queue, kv.lease)
    own = frozenset(queue for queue, lister in oldest.items() if lister == lease)
    is_oldest_of_all = next(iter(oldest.values()), None) == lease
    return Share(own, frozenset(consumed) if is_oldest_of_all else None)


@frozen
class DelayedTasks:
    """Stored messages, in the order in which they are due; `is_cut` if there may be more."""

    kvs: Sequence[KeyValue] = ()
    is_cut: bool = False


async def find_delayed(
    client: KeyStore, keys: Keys, share: Share, containing: Sequence[bytes] | None = None
) -> DelayedTasks:
    """Return the next delayed tasks of a share; with `containing`, those with one of the texts."""
    if not share.own:
        return DelayedTasks()
    found: list[KeyValue] = []
    found_bytes = 0
    searched = 0
    searched_bytes = 0
    async for page in Pages(client, keys.delayed, limit=PAGE_KEYS, most=4 * PAGE_KEYS):
        for kv in page.kvs:
            if searched == SEARCHED_MAX or searched_bytes > SEARCHED_BYTES_MAX:
                return DelayedTasks(found, is_cut=True)
            searched += 1
            searched_bytes += len(kv.value)
            is_wanted = containing is None or any(text in kv.value for text in containing)
            if is_wanted and keys.delayed_queue(kv.key) in share:
                if len(found) == LISTED_MAX or found_bytes > LISTED_BYTES_MAX:
                    return DelayedTasks(found, is_cut=True)
                found.append(kv)
                found_bytes += len(kv.value)
    return DelayedTasks(found)
