"""Counts the jobs that a job has started. Every view of a job gets its counts from here."""

from collections import defaultdict
from collections.abc import Iterable
from functools import partial
from itertools import compress

from coord.errors import Refused
from coord.protocol.model import KeyValue
from coord.recipes.progress import Progress
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.families.counts import RunProgress, count_family, count_groups
from coord.workers.jobs.families.index import Added, FamilyKeys, ResumeKind
from coord.workers.jobs.families.membership import branch_of, job_family, root_of
from coord.workers.jobs.families.stops import count_resumable
from coord.workers.jobs.fields.lineage import Branch
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State
lazy from coord.workers.jobs.families.members import has_joined_unfinished


def find_branch(status: JobStatus) -> Branch | None:
    """Return where to find the jobs that a job has started; None if it cannot have any."""
    if status.job is not None and status.job.is_durable:
        return branch_of(status.id, status.job)
    return status.ending._branch if status.ending else None


def as_forgotten_root(job_id: JobId) -> JobStatus:
    """Return a status for a job that is not stored, but may have left a family."""
    outcome = JobOutcome(State.DONE, "", _branch=Branch(job_family(job_id)))
    return JobStatus(job_id, State.DONE, KeyValue(b"", b"", 0, 0, 0), ending=outcome)


async def count_descendants(job_space: JobSpace, status: JobStatus) -> RunProgress | None:
    """Count a root's family, or the children of any other unfinished durable function.

    Returns None if there are none.

    Raises:
        Refused: the user's role is restricted to some queues.
    """
    if (branch := find_branch(status)) is None:
        return None
    if not branch.ancestors:
        first = _list_first_spawns(status, branch)
        if counts := await count_family(job_space, branch.family, first, with_children=True):
            return counts
    if status.job is not None:
        return await count_groups(job_space, FlowKeys(job_space.places, status.id).children)
    return None


async def count_if_permitted(job_space: JobSpace, status: JobStatus) -> RunProgress | None:
    """Like `count_descendants`, for a view that is also useful without the counts."""
    with if_permitted():
        return await count_descendants(job_space, status)
    return None


async def count_spawned(job_space: JobSpace, status: JobStatus) -> RunProgress | None:
    """Count only the spawned members of a root's family, which people can stop and resume."""
    branch = find_branch(status)
    if branch is None or branch.ancestors:
        return None
    return await count_family(job_space, branch.family, _list_first_spawns(status, branch))


async def has_work_to_stop(
    job_space: JobSpace, status: JobStatus, *, with_children: bool = False
) -> bool:
    """Tell whether spawned jobs of a job's family still wait; True if the user may not see that."""
    if (branch := find_branch(status)) is None:
        return False
    with if_permitted():
        first = _list_first_spawns(status, branch)
        counts = await count_family(job_space, branch.family, first, with_children=with_children)
        if counts is not None and counts.waiting > 0:
            return True
        # A shared job stops only when every family that has asked for it is stopped.
        stop = FamilyKeys(job_space.places).stop(branch.family)
        has_joined = await has_joined_unfinished(job_space, branch.family)
        return has_joined and not (await job_space.client.get(stop)).kvs
    return True


async def select_with_work_to_stop(
    job_space: JobSpace, statuses: Iterable[JobStatus], *, with_children: bool = False
) -> set[JobId]:
    """Return the jobs for which `has_work_to_stop` is true. Each family is counted only once."""
    by_family = defaultdict[str, list[JobStatus]](list)
    for status in statuses:
        if branch := find_branch(status):
            by_family[branch.family].append(status)
    families = [*by_family.values()]
    has_work = partial(has_work_to_stop, job_space, with_children=with_children)
    results = await with_each([members[0] for members in families], has_work)
    return {status.id for members in compress(families, results) for status in members}


def _list_first_spawns(status: JobStatus, branch: Branch) -> list[Added]:
    outcome = status.ending
    return [Added(branch.spawned, outcome.ended_unix_ms)] if outcome and branch.spawned else []


def as_report(counts: RunProgress | None) -> Progress | None:
    """Return counts in the form of a job's own progress report."""
    if counts is None:
        return None
    return Progress(counts.done, counts.total, ", ".join(["jobs done", *counts._unfinished_text]))


async def find_resumable(
    job_space: JobSpace, status: JobStatus, kind: ResumeKind
) -> tuple[str, RunProgress]:
    """Return the family of a root, and the counts of its spawned members.

    Raises:
        Refused: the job is no root, or no member is of this kind.
    """
    branch = find_branch(status)
    if branch is not None and (root := root_of(branch.family)) is None:
        schedule = branch.family.partition("/")[0]
        raise Refused(
            f"job {status.id} belongs to a scheduled run; use `coord schedule continue {schedule}`"
        )
    if branch is not None and branch.ancestors:
        raise Refused(f"job {status.id} was started by job {root}; continue that job instead")
    counts = await count_spawned(job_space, status)
    if counts is None and await count_descendants(job_space, status):
        raise Refused(
            f"job {status.id} is a durable function, whose children cannot be continued; retry "
            "the dead ones with `coord errors --retry` or `coord job retry`"
        )
    if branch is None or counts is None:
        raise Refused(
            f"job {status.id} has spawned no jobs, or did so while a worker of 0.12.0 was running"
        )
    if not count_resumable(counts, kind):
        raise Refused(f"job {status.id} has no {kind} jobs: {counts}")
    return branch.family, counts
