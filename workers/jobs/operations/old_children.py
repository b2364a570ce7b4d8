"""Cancels the unfinished children of a durable function that will enqueue them anew.

Like their parent, they undo nothing: an undo could take back the work of their successors.
"""

from collections.abc import Iterable
from contextlib import suppress
from functools import partial

from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.durable import DEAD_ENDING, FlowKeys
from coord.workers.jobs.operations.cancellation import cancel
from coord.workers.jobs.operations.purge import newest_first
from coord.workers.jobs.queries.lookup import find_moved
from coord.workers.jobs.site import Site

PAGE_CHILDREN = 256
REPLACED = "the work that it stems from has started anew"


async def unfinished_children(site: Site, parent: JobId) -> list[JobId]:
    """Return the open and dead children of a function, unless its undoing decides about them."""
    keys = FlowKeys(site.places, parent)
    if await is_undoing(site.client, keys):
        return []
    listed = Pages(site.client, keys.children, limit=PAGE_CHILDREN, keys_only=True)
    dead = Pages(site.client, keys.children, limit=PAGE_CHILDREN, value_prefix=DEAD_ENDING)
    found = [kv async for it in listed for kv in it.kvs if kv.key.split(b"/")[-2] == b"open"]
    found += [kv async for it in dead for kv in it.kvs]
    return [JobId.parse(kv.key.rpartition(b"/")[2].decode()) for kv in found]


async def cancel_replaced(site: Site, children: Iterable[JobId]) -> None:
    """Cancel some children and theirs; running ones are only asked to stop."""
    # The newest go first, or each end would let the next child of a fan-out start.
    while jobs := newest_first(children):
        children = [it for below in await with_each(jobs, partial(_cancel, site)) for it in below]


async def _cancel(site: Site, child: JobId) -> list[JobId]:
    """Cancel one, and return its own children, which are no longer listed after its end."""
    below: list[JobId] = []
    with suppress(UnknownJob):  # it has ended, and kept no record
        found = await find_moved(site, child)
        if found.job is None or found.job.unique:  # it may stand for other calls, and the new one
            return []
        if found.job.is_durable:
            if await is_undoing(site.client, FlowKeys(site.places, found.id)):
                return []
            below = await unfinished_children(site, found.id)
        await cancel(site, found.id, REPLACED, now=found.job.is_durable)
    return below


async def is_undoing(client: KeyStore, keys: FlowKeys) -> bool:
    """Whether a function undoes its work, or has been asked to."""
    return any(await read_keys(client, [keys.undo, keys.undoing]))
