"""Counts the children of a durable function, as its progress.

The members count the keys of the children's groups, so no child is read.
"""

from coord.client import ops
from coord.protocol.requests import Range
from coord.recipes.progress import Progress
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import ENDED

GROUPS_MAX = 100  # each costs a request; a function has one for its body and one for each loop


async def read_child_progress(job_space: JobSpace, parent: JobStatus) -> Progress | None:
    """Return how many of a job's children have ended, successfully or not.

    Returns None if the job has ended or has no children, if they are in more than GROUPS_MAX
    groups, or if the user may not read groups.
    """
    if parent.state in ENDED or parent.job is None or not parent.job.is_durable:
        return None
    keys = FlowKeys(job_space.places, parent.id)
    with if_permitted():
        ended, total = await _count_children(job_space, keys)
        if total:
            return Progress(ended, total, "child jobs have ended")
    return None


async def _count_children(job_space: JobSpace, keys: FlowKeys) -> tuple[int, int]:
    """Return the numbers of ended children and of all children; zeros beyond GROUPS_MAX."""
    places = job_space.places

    def first_key_from(start: bytes) -> Range:
        return ops.get(start, range_end=ops.prefix_end(keys.children), limit=1, keys_only=True)

    ended = 0
    total = 0
    (remaining,) = range_replies(
        await job_space.client.txn(success=[first_key_from(keys.children)])
    )
    for _ in range(GROUPS_MAX):
        if not remaining.kvs:
            break
        group = remaining.kvs[0].key.removeprefix(places.groups).partition(b"/")[0]
        # In one transaction, so that a child that ends meanwhile is counted exactly once.
        reads = [
            ops.get(places.group_ended(group.decode()), prefix=True, count_only=True),
            ops.get(places.group_open(group.decode()), prefix=True, count_only=True),
            first_key_from(ops.prefix_end(places.groups + group + b"/")),
        ]
        finished, unfinished, remaining = range_replies(await job_space.client.txn(success=reads))
        ended += finished.count
        total += finished.count + unfinished.count
    return (0, 0) if remaining.kvs else (ended, total)
