"""Deletes the old results and jobs of a stage before it restarts.

They are deleted in slices, because a large delete blocks all other requests.
"""

from collections.abc import Sequence

from coord.client import ops
from coord.protocol.requests import Compare
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.old_children import cancel_replaced, read_unfinished_children
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.role_fallback import send
from coord.workers.pipelines.dead_jobs import build_purge_txns, parse_job_ids, purge_children
from coord.workers.pipelines.earlier_failures import keep_failures
from coord.workers.pipelines.journals import delete_stopped_journals, find_kept_journals
from coord.workers.pipelines.keys import KEYED_PAGES, PipelinePlaces, group_of
from coord.workers.pipelines.spec import Stage

SLICE_JOBS = 500  # of a stage that is cleared; each needs an operation


async def clear_stage(
    job_space: JobSpace,
    places: PipelinePlaces,
    pipeline: str,
    stage: Stage,
    guards: Sequence[Compare],
) -> bool:
    """Delete a slice of a stage's results, failed jobs, and the jobs it added to other stages.

    Returns:
        Whether to call again; False if nothing is left, or one of `guards` failed.
    """
    client = job_space.client
    space = places.space
    group = group_of(pipeline, stage.name)
    spawned_prefixes = (
        places.pages(pipeline, fed_stage) + kind
        for fed_stage in stage.feeds
        for kind in (b"s", KEYED_PAGES)
    )
    kept_prefix = space.group_kept(group)
    ended_prefix = space.group_ended(group)
    # Delete the outcomes last: once they are gone, the steward considers the stage cleared.
    for prefix in (
        *spawned_prefixes,
        places.results(pipeline, stage.name),
        kept_prefix,
        ended_prefix,
    ):
        slice_read = ops.get(prefix, prefix=True, limit=SLICE_JOBS, keys_only=True)
        if kvs := range_replies(await client.txn(success=[slice_read]))[0].kvs:
            jobs = parse_job_ids(kvs) if prefix in (kept_prefix, ended_prefix) else []
            if not await _cancel_children(job_space, jobs, guards):
                return False
            if not await purge_children(client, space, jobs, guards):
                return False
            if not await delete_stopped_journals(client, space, [kv.key for kv in kvs], guards):
                return False
            if prefix == ended_prefix:
                await keep_failures(job_space, pipeline, stage.name, jobs, guards)
            purges = await build_purge_txns(client, space, jobs if prefix == ended_prefix else [])
            delete_slice = ops.delete(prefix, range_end=ops.key_after(kvs[-1].key))
            # If a dead job has changed meanwhile, the next call finds the same slice.
            purge_guards = [*purge.compare for purge in purges]
            clear_op = ops.txn(
                purge_guards, [delete_slice, *(ops.txn((), purge.ops) for purge in purges)]
            )
            return (await send(client, space, guards, [clear_op])).succeeded
    return False


async def _cancel_children(
    job_space: JobSpace, jobs: list[JobId], guards: Sequence[Compare]
) -> bool:
    """Cancel the unfinished children of failed durable functions; False if a guard failed."""
    for parent in await find_kept_journals(job_space.client, job_space.places, jobs):
        if children := await read_unfinished_children(job_space, parent.id):
            # The cancellation itself is unguarded, so check the guards after the read. If they
            # hold, the stage had not restarted yet, and none of these children belongs to its new
            # jobs.
            if not (await job_space.client.txn(guards)).succeeded:
                return False
            await cancel_replaced(job_space, children)
    return True
