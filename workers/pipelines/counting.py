"""Counts the jobs of a stage in the store, without reading those that wait or have succeeded."""

from attrs import field, frozen

from coord.client import ops
from coord.workers.model.states import State
from coord.workers.pipelines.places import group_of
from coord.workers.pipelines.results import PAGE_FAILURES, endings
from coord.workers.store.finding import range_replies
from coord.workers.store.site import Site


@frozen
class Counts:
    """The jobs of one stage.

    Attributes:
        open, ended: numbers of jobs that have not ended, and that have.
        failures: number of the ended ones that did not succeed.
        failed: their states by id; see `count_stage` for which are named.
    """

    open: int = 0
    ended: int = 0
    failures: int = 0
    failed: dict[str, State] = field(factory=dict)

    @property
    def done(self) -> int:
        """Number of successful jobs."""
        return max(0, self.ended - self.failures)  # failures are read a moment later


async def count_stage(site: Site, pipeline: str, stage: str, *, brief: bool) -> Counts:
    """Count a stage's jobs and name the failed ones; with `brief`, only the first cancelled."""
    places, group = site.places, group_of(pipeline, stage)
    prefixes = (places.group_open(group), places.group_ended(group), places.group_kept(group))
    reads = [ops.get(prefix, prefix=True, count_only=True) for prefix in prefixes]
    open_, ended, kept = (
        each.count for each in range_replies(await site.client.txn(success=reads))
    )
    if not ended:
        return Counts(open_)
    dead = {
        job: State.DEAD
        async for job, _ in endings(site.client, places, pipeline, stage, state=State.DEAD)
    }
    others: dict[str, State] = {}  # the group keeps these jobs, so their number is known
    for state in (State.EXPIRED, State.CANCELLED) if kept else (State.CANCELLED,):
        async for job, _ in endings(site.client, places, pipeline, stage, state=state):
            others[job] = state
            if brief and len(others) >= PAGE_FAILURES:
                break
    return Counts(open_, ended, len(dead) + max(kept, len(others)), dead | others)


async def open_by_queue(site: Site, pipeline: str, stage: str) -> dict[str, int]:
    """Return the number of a stage's open jobs in each queue, with two small reads per queue."""
    prefix = site.places.group_open(group_of(pipeline, stage))
    start, end = prefix, ops.prefix_end(prefix)
    counts: dict[str, int] = {}
    while kvs := (await site.client.get(start, range_end=end, limit=1)).kvs:
        queue, colon, _ = kvs[0].key.removeprefix(prefix).partition(b":")
        own = prefix + queue + colon
        reply = await site.client.get(own, prefix=True, count_only=True)
        counts[queue.decode(errors="replace")] = reply.count
        start = ops.prefix_end(own)
    return counts
