"""Keeps the members that a cancelled tag has named out of the continuations of their family.

A continuation deletes the stops of its family, but not these records. A record covers a member and
its descendants, unless they were resumed after it. It does not cover a descendant that another
parent may have asked for through its unique key.
"""

from collections.abc import AsyncIterator, Iterable
from itertools import batched

from coord.client import ops
from coord.recipes.parts.paging import Pages, read_each
from coord.workers.jobs.families.counts import Space
from coord.workers.jobs.families.index import EntryKind, FamilyKeys
from coord.workers.jobs.families.members import Member, iter_members
from coord.workers.jobs.fields.lineage import Ancestors, list_stoppers
from coord.workers.jobs.job import Job
from coord.workers.jobs.run_info import is_shared_by_runs

PAGE_RECORDS = 128
_KEPT_KINDS: tuple[EntryKind, ...] = ("stopped", "failed")


async def exclude(space: Space, members: Iterable[tuple[str, str]]) -> None:
    """Record members, each given by its family and its ID, unless the family has no jobs left."""
    keys = FamilyKeys(space.places)
    for some in batched(sorted({*members}), PAGE_RECORDS, strict=False):
        steps = []
        for family, member in some:
            is_empty = [
                ops.missing(prefix, prefix=True)
                for prefix in (keys.index(family), keys.fan_outs(family))
            ]
            steps.append(ops.txn(is_empty, (), [ops.put(keys.excluded(family, member))]))
        await space.client.txn(success=steps)


async def read_excluders(space: Space, job_id: str, job: Job) -> Ancestors:
    """Return the ancestors whose records cover a kept job. The root never has a record."""
    ancestors = tuple(filter(None, list_stoppers(job._lineage.ancestors)))
    if not (ancestors and job.unique):
        return ancestors
    if not (job._has_owners and is_shared_by_runs(job)):  # its stop may not have read its owners
        return ()
    shared = await space.client.get(FamilyKeys(space.places).shared(job._spawned_in, job_id))
    return () if shared.kvs else ancestors


async def is_excluded(
    space: Space, family: str, members: Iterable[str], resumed_revision: int, revision: int = 0
) -> bool:
    """Tell whether one of some members has a record that is newer than `resumed_revision`."""
    keys = FamilyKeys(space.places)
    reads = [ops.get(keys.excluded(family, each), revision=revision) for each in members if each]
    replies = await read_each(space.client, reads) if reads else ()
    return any(kv.mod_revision > resumed_revision for reply in replies for kv in reply.kvs)


async def iter_kept(space: Space, revision: int) -> AsyncIterator[Member]:
    """Yield the copies that are kept by the families that are stopped or being continued."""
    keys = FamilyKeys(space.places)
    families: set[str] = set()
    for prefix in (keys.folder("stop"), keys.folder("resume")):
        async for page in Pages(space.client, prefix, limit=PAGE_RECORDS, revision=revision):
            families.update(keys.family_in(kv.key) for kv in page.kvs)
    places = [(family, kind) for family in sorted(families) for kind in _KEPT_KINDS]
    probes = [
        ops.get(keys.entries(*place), prefix=True, limit=1, keys_only=True, revision=revision)
        for place in places
    ]
    for place, reply in zip(places, await read_each(space.client, probes), strict=True):
        if reply.kvs:
            async for members in iter_members(space, *place, revision):
                for member in members:
                    yield member
