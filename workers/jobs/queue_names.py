"""Finds the names of queues, of which no list is stored."""

from coord.auth.records import Access
from coord.client import ops
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.interfaces import permissions_of
from coord.workers.jobs.keys import KeyLayout
from coord.workers.jobs.names import is_name


async def stored_queues(client: KeyStore, places: KeyLayout) -> list[str]:
    """Return the names of all queues that have any data, in order."""
    prefix = places.queues
    start, end = prefix, ops.prefix_end(prefix)
    names = []
    while kv := only(await client.get(start, range_end=end, limit=1)):
        name = kv.key.removeprefix(prefix).partition(b"/")[0].decode()
        names.append(name)
        start = ops.prefix_end(places.queue(name).prefix)
    return sorted(names)


async def permitted_queues(client: KeyStore, places: KeyLayout) -> list[str]:
    """Return the queues that the user's roles name as readable, in order."""
    keys = {each.key for each in await permissions_of(client) if each.access is not Access.WRITE}
    names = {key.removeprefix(places.queues)[:-1].decode(errors="replace") for key in keys}
    return sorted(name for name in names if is_name(name) and places.queue(name).prefix in keys)
