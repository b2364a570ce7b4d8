"""Applies a cancellation by tag to the jobs that a continuation could bring back.

Such a job may have no outcome any more, so only its family knows it; see `families.exclusions`.
Continuing a root that has the tag itself still brings back its untagged descendants.
"""

from collections.abc import Sequence, Set

from coord.recipes.parts.interfaces import UntilCompacted
from coord.workers.jobs.families.exclusions import exclude, is_excluded, iter_kept, read_excluders
from coord.workers.jobs.families.members import Member
from coord.workers.jobs.families.membership import CHILDREN
from coord.workers.jobs.fields.lineage import list_stoppers
from coord.workers.jobs.job import Job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.stop_reach import Descendants
from coord.workers.jobs.queries.descendants import find_branch
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State

type _Parents = Set[tuple[str, str]]  # the family and the ID of each


def is_running_member(status: JobStatus) -> bool:
    """Tell whether a job is claimed, and its family may keep a copy of it when it ends."""
    family = status.job._spawned_in if status.job else ""
    return status.state is State.RUNNING and bool(family) and not family.startswith(CHILDREN)


async def exclude_selected(job_space: JobSpace, selected: Sequence[JobStatus]) -> None:
    """Exclude the selected members that still run, and the descendants of the selected members."""
    running = [
        (status.job._spawned_in, status.id)
        for status in selected
        if status.job and is_running_member(status)
    ]
    with if_permitted():
        await exclude(job_space, (*running, *_find_parents(selected)))


async def exclude_tagged(job_space: JobSpace, tag: str) -> None:
    """Exclude the kept jobs with a tag."""
    kept = await _find_kept(job_space, tag, set(), 0)
    with if_permitted():
        await exclude(job_space, ((member.job._spawned_in, member.id) for member in kept))


async def count_kept(
    job_space: JobSpace, tag: str, selected: Sequence[JobStatus], revision: int = 0
) -> int:
    """Count the kept jobs that a cancellation excludes, as they were at a revision; 0 for now."""
    kept = await _find_kept(job_space, tag, _find_parents(selected), revision)
    return len({member.id for member in kept})


async def find_unswept(job_space: JobSpace, selected: Sequence[JobStatus]) -> list[JobStatus]:
    """Return the unfinished jobs without a key that the selected members have spawned.

    The steward would cancel them later, but a continuation may delete their stops before that.
    """
    parents = _find_parents(selected)
    families = {family for family, _ in parents}
    members = [it for it in selected if (branch := find_branch(it)) and branch.family in families]
    spawned = await Descendants(job_space, members, by_tag=True).find_spawned()
    return [it for it in spawned if it.job and not it.job.unique and _is_below(it.job, parents)]


def _find_parents(selected: Sequence[JobStatus]) -> _Parents:
    """Return the selected parents whose root is not selected."""
    branches = [*filter(None, map(find_branch, selected))]
    whole_families = {branch.family for branch in branches if not branch.ancestors}
    return {(it.family, it.ancestors[-1]) for it in branches if it.family not in whole_families}


def _is_below(job: Job, parents: _Parents) -> bool:
    return any((job._spawned_in, each) in parents for each in list_stoppers(job._lineage.ancestors))


async def _find_kept(
    job_space: JobSpace, tag: str, parents: _Parents, revision: int
) -> list[Member]:
    """Return the kept jobs with a tag or below some parents, unless they are already excluded."""

    async def is_newly_excluded(member: Member) -> bool:
        job = member.job
        if tag not in job.tags and not _is_below(job, parents):
            return False
        ancestors = await read_excluders(job_space, member.id, job)
        return (tag in job.tags or bool(ancestors)) and not await is_excluded(
            job_space, job._spawned_in, (member.id, *ancestors), job._resumed_revision, revision
        )

    with if_permitted():
        while True:
            revision = revision or (await job_space.client.txn()).revision
            with UntilCompacted():
                kept = iter_kept(job_space, revision)
                return [member async for member in kept if await is_newly_excluded(member)]
            revision = 0
    return []
