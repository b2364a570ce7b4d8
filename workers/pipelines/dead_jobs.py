"""Finds and deletes the dead jobs of a pipeline, and those of its durable functions."""

from collections.abc import Sequence

from coord.client import ops
from coord.errors import Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.durable import DEAD_OUTCOME
from coord.workers.jobs.lifecycle.transitions import PendingTxn, purge_dead
from coord.workers.jobs.role_fallback import send
from coord.workers.jobs.states import State
from coord.workers.pipelines.journals import find_kept_journals
from coord.workers.pipelines.keys import PipelinePlaces, group_of
from coord.workers.pipelines.results import endings
from coord.workers.pipelines.run import Run

PAGE_ENTRIES = 64


async def check_jobs_exist(job_space: JobSpace, pipeline: str, stage: str) -> None:
    """Raise Refused if a dead job of a stage was deleted, so that a retry could not run it."""
    client = job_space.client
    space = job_space.places
    jobs = [
        JobId.parse(job)
        async for job, _ in endings(client, space, pipeline, stage, state=State.DEAD)
    ]
    for offset in range(0, len(jobs), PAGE_ENTRIES):
        page = jobs[offset : offset + PAGE_ENTRIES]
        keys = [space.queue(job.queue).dead + job.item.encode() for job in page]
        outcome_keys = [space.group_ended(group_of(pipeline, stage)) + job.encode() for job in page]
        # One transaction, because a concurrent retry deletes both keys.
        reads = [ops.get(key, keys_only=True) for key in (*keys, *outcome_keys)]
        kvs = [*map(only, (await client.txn(success=reads)).replies)]
        for job, dead_kv, outcome_kv in zip(page, kvs, kvs[len(page) :], strict=False):
            if outcome_kv and not dead_kv:
                raise Refused(
                    f"job {job} of stage {stage} was deleted, so it cannot be retried. To run all "
                    f"jobs of that stage again, use `coord pipeline retry {pipeline} --stage "
                    f"{stage} --again`. To continue without it, use `coord pipeline give-up {job}`"
                )


async def purge_dead_jobs(
    client: KeyStore, places: PipelinePlaces, pipeline: str, run: Run, guards: Sequence[Compare]
) -> None:
    """Delete a run's dead jobs, which would look unresolved once the run is deleted."""
    for stage in run.stages:
        ended_prefix = places.space.group_ended(group_of(pipeline, stage))
        async for page in Pages(client, ended_prefix, limit=PAGE_ENTRIES, keys_only=True):
            await _purge_with_children(client, places.space, parse_job_ids(page.kvs), guards)


async def _purge_with_children(
    client: KeyStore, space: Places, jobs: list[JobId], guards: Sequence[Compare]
) -> bool:
    """Delete the dead jobs among `jobs`, dead children first; False if a guard failed."""
    if not await purge_children(client, space, jobs, guards):
        return False
    purge_ops = [
        ops.txn(purge.compare, purge.ops) for purge in await build_purge_txns(client, space, jobs)
    ]
    return not purge_ops or (await send(client, space, guards, purge_ops)).succeeded


async def purge_children(
    client: KeyStore, space: Places, jobs: list[JobId], guards: Sequence[Compare]
) -> bool:
    """Delete the dead children of failed durable functions; False if a guard failed.

    It is not enough to refuse a retry of these children. Their order keys would block new children,
    and children of format level 2 do not record their parent. They must be deleted before the
    journals, which list them.
    """
    for parent in await find_kept_journals(client, space, jobs):
        pages = Pages(client, parent.children, limit=PAGE_ENTRIES, value_prefix=DEAD_OUTCOME)
        async for page in pages:
            if not await _purge_with_children(client, space, parse_job_ids(page.kvs), guards):
                return False
    return True


def parse_job_ids(kvs: Sequence[KeyValue]) -> list[JobId]:
    """Parse the job ID at the end of each group key."""
    return [JobId.parse(kv.key.rpartition(b"/")[2].decode()) for kv in kvs]


async def build_purge_txns(client: KeyStore, space: Places, jobs: list[JobId]) -> list[PendingTxn]:
    """Build transactions that delete dead jobs, so that no replay can rejoin the stage."""
    kvs = await read_keys(client, [space.queue(job.queue).dead + job.item.encode() for job in jobs])
    job_kvs = zip(jobs, kvs, strict=True)
    return [purge_dead(space, job, kv, decode_job(kv.value)) for job, kv in job_kvs if kv]
