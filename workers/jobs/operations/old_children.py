"""Keeps the child jobs of an earlier run from overwriting the results of a new run.

The waiting children of a failed function are cancelled. They run no undos, because an undo could
revert the work of their successors. A child with a unique key continues if its work may be shared:
the key then keeps the new run from enqueuing the same work.

All other unfinished children block the new run: those that are running, and those whose work may
still be needed, such as the children of a parent that has succeeded.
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
from coord.workers.jobs.operations.ownership import cancel_unless_shared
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


async def blocking_children(site: Site, children: Sequence[JobStatus]) -> list[JobId]:
    """Return those unfinished children of an earlier run that must end before a new run starts."""
    parents = sorted({parent for child in children for parent in _parents(child)})
    keys = [FlowKeys(site.places, parent) for parent in parents]
    deaths = await read_keys(site.client, [flow.prefix + DEAD.encode() for flow in keys])
    # `cancel_replaced` reaches a child only through parents that have failed or are unfinished.
    reachable = {child.id for child in children if _is_replaceable(child)}
    for flow, death in zip(keys, deaths, strict=True):
        if death and not await is_undoing(site.client, flow):
            reachable.add(flow.id)
    keyed = {child.id for child in children if child.job and child.job.unique}

    def blocks(child: JobStatus) -> bool:
        for job in (*_parents(child), child.id):
            if job in keyed:  # a new run that joins it also takes over its descendants
                return False
            if job not in reachable:
                return True
        return False

    return [child.id for child in children if blocks(child)]


async def check_none_continues(site: Site, children: Sequence[JobStatus], what: str) -> None:
    """Check that no child of an earlier run of `what` blocks a new run.

    Raises:
        Refused: some do; the message lists them.
    """
    if continuing := await blocking_children(site, children):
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


async def cancel_replaced(site: Site, children: Iterable[JobId], *, is_redo: bool = False) -> None:
    """Cancel some children and their descendants; running jobs are only asked to stop.

    In a redo, the parent keeps its ID, so the owners of a child do not show whether the new run has
    joined it. All children with a unique key continue then.
    """
    cancel_one = partial(_cancel, site, is_redo=is_redo)
    # The newest go first, or each end would let the next child of a fan-out start.
    while jobs := newest_first(children):
        children = [child for below in await with_each(jobs, cancel_one) for child in below]


async def _cancel(site: Site, child: JobId, *, is_redo: bool) -> list[JobId]:
    """Cancel one, and return its own children, which are no longer listed after its end."""
    below: list[JobId] = []
    with suppress(UnknownJob):  # it has ended, and kept no record
        found = await find_moved(site, child)
        if found.job is None:
            return []
        if found.job.unique:
            # A successor would repeat recorded steps, or be dropped within the window of the key.
            has_progress = found.job.is_durable or found.state not in WAITING
            if not (is_redo or has_progress or found.job.unique_until_unix_ms):
                await cancel_unless_shared(site, found, REPLACED)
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
