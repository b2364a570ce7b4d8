"""Deletes the records of tagged jobs that have no descendant left; see `lifecycle.tagged_parents`.

A record stays while a descendant is unfinished, dead, or kept for a continuation. Only those can
start further descendants, so a record that is unneeded at one revision stays unneeded.
"""

from collections.abc import Set

from coord.client import ops
from coord.recipes.parts.interfaces import UntilCompacted
from coord.recipes.parts.paging import Pages, read_each
from coord.workers.jobs.families.index import EntryKind, FamilyKeys
from coord.workers.jobs.families.members import has_joined_unfinished, iter_members, read_fan_outs
from coord.workers.jobs.families.membership import CHILDREN
from coord.workers.jobs.fields.lineage import Branch
from coord.workers.jobs.lifecycle.tagged_parents import decode_tagged_parent, tagged_parents_prefix
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.steward.chore import Tenure, commit_txns

PAGE_RECORDS = 256
_KINDS: tuple[EntryKind, ...] = ("open", "dead", "stopped", "failed")


async def delete_unneeded_records(tenure: Tenure) -> int:
    """Check the records that exist now, and return how many are kept."""
    revision = (await tenure.client.txn()).revision
    needed_by_family: dict[str, Set[str] | None] = {}

    async def is_needed(branch: Branch) -> bool:
        """Decide for a family that has members."""
        if not branch.ancestors:
            return True
        if branch.family not in needed_by_family:
            needed_by_family[branch.family] = await _read_ancestors(tenure, branch.family, revision)
        needed = needed_by_family[branch.family]
        return needed is None or branch.ancestors[-1] in needed

    kept_count = 0
    prefix = tagged_parents_prefix(tenure.places)
    with UntilCompacted():  # the next cleanup checks the rest
        async for page in Pages(tenure.client, prefix, limit=PAGE_RECORDS, revision=revision):
            branches = [decode_tagged_parent(kv.value).branch for kv in page.kvs]
            families = await _select_with_members(tenure, {it.family for it in branches}, revision)
            deletions = [
                PendingTxn((ops.modified(kv.key, "==", kv.mod_revision),), (ops.delete(kv.key),))
                for kv, branch in zip(page.kvs, branches, strict=True)
                if not (branch.family in families and await is_needed(branch))
            ]
            await commit_txns(tenure, deletions)
            kept_count += len(page.kvs) - len(deletions)
    return kept_count


async def _select_with_members(tenure: Tenure, families: Set[str], revision: int) -> set[str]:
    keys = FamilyKeys(tenure.places)
    probes = [
        (family, ops.get(prefix, prefix=True, limit=1, keys_only=True, revision=revision))
        for family in sorted(families)
        for prefix in (keys.index(family), keys.index(CHILDREN + family), keys.fan_outs(family))
    ]
    replies = await read_each(tenure.client, [probe for _, probe in probes])
    return {family for (family, _), reply in zip(probes, replies, strict=True) if reply.kvs}


async def _read_ancestors(tenure: Tenure, family: str, revision: int) -> set[str] | None:
    """Return the ancestors of a family's members; None if any job may share another's member."""
    space = tenure.job_space
    if await has_joined_unfinished(space, family, revision):
        return None
    ancestors = {*fan_out.ancestors for fan_out in await read_fan_outs(space, family, revision)}
    for name in (family, CHILDREN + family):
        for kind in _KINDS:
            async for page in iter_members(space, name, kind, revision):
                ancestors.update(*(member.job._lineage.ancestors for member in page))
    return ancestors
