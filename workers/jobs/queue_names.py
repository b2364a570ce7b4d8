"""Finds the names of queues, of which no list is stored."""

from coord.auth.records import Access
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.key_counts import count_by_folder
from coord.workers.interfaces import permissions_of
from coord.workers.jobs.keys import KeyLayout
from coord.workers.jobs.names import is_name


async def stored_queues(client: KeyStore, places: KeyLayout) -> list[str]:
    """Return the names of all queues that have any data, in order."""
    folders = await count_by_folder(client, places.queues)
    return sorted({queue_of_key(places, folder) for folder in folders})


def queue_of_key(places: KeyLayout, key: bytes) -> str:
    """Return the name of the queue that a key or folder belongs to."""
    return key.removeprefix(places.queues).partition(b"/")[0].decode()


async def permitted_queues(client: KeyStore, places: KeyLayout) -> list[str]:
    """Return the queues that the user's roles name as readable, in order."""
    keys = {each.key for each in await permissions_of(client) if each.access is not Access.WRITE}
    names = {key.removeprefix(places.queues)[:-1].decode(errors="replace") for key in keys}
    return sorted(name for name in names if is_name(name) and places.queue(name).prefix in keys)
