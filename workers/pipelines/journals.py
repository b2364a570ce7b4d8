"""The journals that the durable functions of a stage leave: finding them, and deleting them."""

from collections.abc import Sequence
from functools import partial

from coord.client import ops
from coord.protocol.requests import Compare
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.durable import DEAD, FlowKeys, is_interrupted
from coord.workers.jobs.operations.old_children import (
    OldChild,
    check_none_continues,
    read_all_unfinished_children,
)
from coord.workers.jobs.queries.restarts import read_child_entries
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import group_of
from coord.workers.pipelines.results import PAGE_OUTCOMES, endings

JOURNALS_AT_ONCE = 100  # each needs eight operations


async def has_journals(job_space: JobSpace, pipeline: str, stage: str) -> bool:
    """Tell whether a durable function of a stage has recorded anything."""
    failed_ids = []
    async for job, outcome in endings(job_space.client, job_space.places, pipeline, stage):
        if outcome.journal:
            return True
        if outcome.state is not State.DONE:
            failed_ids.append(JobId.parse(job))
    if await find_kept_journals(job_space.client, job_space.places, failed_ids):
        return True
    return bool(failed_ids and await find_jobs_with_lost_journals(job_space, pipeline, stage))


async def check_old_children(
    job_space: JobSpace, pipeline: str, stages: Sequence[str]
) -> list[OldChild]:
    """Return the children that a rerun of these stages replaces; raise Refused if any continue."""
    groups = {
        group_of(pipeline, name) for name in stages if await has_journals(job_space, pipeline, name)
    }
    if groups:
        all_children = await read_all_unfinished_children(job_space)
        children = [child for child in all_children if child.job and child.job.origins[0] in groups]
        return await check_none_continues(job_space, children, f"pipeline {pipeline}")
    return []


async def find_jobs_with_lost_journals(
    job_space: JobSpace, pipeline: str, stage: str
) -> list[JobId]:
    """Return the durable jobs that had begun when 0.4.0 stopped them and deleted their journals."""
    client = job_space.client
    places = job_space.places
    prefix = places.group_kept(group_of(pipeline, stage))
    durable_jobs = {
        kv.key.removeprefix(prefix).decode(): job
        async for reply in Pages(client, prefix, ops.prefix_end(prefix), limit=PAGE_OUTCOMES)
        for kv in reply.kvs
        if (job := decode_job(kv.value)) is not None and job.is_durable
    }
    if not durable_jobs:
        return []
    stopped_ids = [
        JobId.parse(name)
        async for name, outcome in endings(client, places, pipeline, stage, state=State.CANCELLED)
        if name in durable_jobs and is_interrupted(durable_jobs[name], outcome)
    ]
    ids_with_journal = {flow.id for flow in await find_kept_journals(client, places, stopped_ids)}
    return [job_id for job_id in stopped_ids if job_id not in ids_with_journal]


async def delete_stopped_journals(
    client: KeyStore, places: Places, keys: Sequence[bytes], guards: Sequence[Compare]
) -> bool:
    """Delete the journals of the stopped jobs in `keys`, and of their stopped descendants.

    Call this before deleting those keys.

    Returns:
        False if one of `guards` failed.
    """
    parts = (key.rsplit(b"/", 2) for key in keys if key.startswith(places.groups))
    jobs = [JobId.parse(job.decode()) for _, kind, job in parts if kind == b"kept"]
    flows = await find_kept_journals(client, places, jobs)
    for offset in range(0, len(flows), JOURNALS_AT_ONCE):
        chunk = flows[offset : offset + JOURNALS_AT_ONCE]
        children = await with_each(chunk, partial(read_child_entries, client, kind="kept"))
        child_keys = [*entries.values() for entries in children]
        if child_keys and not await delete_stopped_journals(client, places, child_keys, guards):
            return False
        delete_ops = [*(*flow.build_delete_ops(), ops.delete(flow.history)) for flow in chunk]
        if not (await client.txn(guards, delete_ops)).succeeded:
            return False
    return True


async def find_kept_journals(
    client: KeyStore, places: Places, jobs: Sequence[JobId]
) -> list[FlowKeys]:
    """Return the `FlowKeys` of the jobs that failed or were stopped, and kept a journal."""
    flows = [FlowKeys(places, job) for job in jobs]
    marks = await read_keys(client, [flow.prefix + DEAD.encode() for flow in flows])
    return [flow for flow, mark in zip(flows, marks, strict=True) if mark]
