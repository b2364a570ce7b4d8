"""Cancels the unfinished children of a durable function that will enqueue them anew.

Like their parent, they undo nothing: an undo could take back the work of their successors.

Children that would continue alongside the new run block it instead: those that are running, and
those whose work may still be needed, such as the children of a parent that has succeeded.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial

from coord.errors import Refused
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.durable import DEAD, DEAD_ENDING, FlowKeys, job_under
from coord.workers.jobs.operations.cancellation import WAITING, cancel
from coord.workers.jobs.operations.purge import newest_first
from coord.workers.jobs.queries.lookup import JobStatus, find_moved
from coord.workers.jobs.queries.queues import queues
from coord.workers.jobs.queries.search import find_all
from coord.workers.jobs.site import Site
from coord.workers.jobs.states import State

PAGE_CHILDREN = 256
NAMED_MAX = 5
REPLACED = "its parent job or stage has restarted"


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


async def all_unfinished_children(site: Site) -> list[JobStatus]:
    """Return the waiting and running children of all durable functions; this reads every queue."""
    states = {State.HELD, *WAITING}
    return await find_all(site, await queues(site), states, lambda found: bool(_parents(found)))


async def check_none_continues(site: Site, children: Sequence[JobStatus], what: str) -> None:
    """Check that no child of an earlier run of `what` would run concurrently with a new run.

    Raises:
        Refused: some would; the message names them.
    """
    parents = sorted({parent for child in children for parent in _parents(child)})
    keys = [FlowKeys(site.places, parent) for parent in parents]
    deaths = await read_keys(site.client, [flow.prefix + DEAD.encode() for flow in keys])
    # `cancel_replaced` reaches a child only through parents that have failed or are unfinished.
    reachable = {child.id for child in children if _is_replaceable(child)}
    for flow, death in zip(keys, deaths, strict=True):
        if death and not await is_undoing(site.client, flow):
            reachable.add(flow.id)
    continuing = [
        child.id for child in children if not reachable.issuperset([child.id, *_parents(child)])
    ]
    if continuing:
        more = f" and {len(continuing) - NAMED_MAX} more" if continuing[NAMED_MAX:] else ""
        raise Refused(
            f"an earlier run of {what} has unfinished child jobs, which could overwrite the new "
            f"results: {', '.join(continuing[:NAMED_MAX])}{more}. Wait for them, or cancel them "
            "with `coord job cancel`, and then repeat this request"
        )


def _is_replaceable(child: JobStatus) -> bool:
    """Tell whether `cancel_replaced` would end a child immediately."""
    job = child.job
    return job is not None and job.has_parent and not job.unique and child.state in WAITING


def _parents(found: JobStatus) -> list[JobId]:
    """Return the durable functions that a job stems from."""
    origins = found.job.origins if found.job else ()
    return [parent for origin in origins if (parent := job_under(b"", origin.encode()))]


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
