"""Deletes expired pipelines.

One transaction deletes the pipeline itself, which is then unknown. The data of its jobs can be
large, and is deleted in slices, because a large delete blocks all other requests. The entry that
schedules the deletion is deleted last, so that a new steward continues where the last one stopped.

A schedule's failed run is kept one day at a time, for as long as it awaits a repair. Unless its
retention is shorter than the default, a pipeline is also kept while its failure is unacknowledged,
or while its results can stand for those of an unchanged recomputation.

A failed run is kept for at most 400 days, until its day is repaired, rerun, marked as done or
dropped from the history. If another run for that day has succeeded, the pipeline's dead jobs are
deleted with it.
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from coord.client import ops
from coord.process.event_log import EventLog
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.errors import NotLeader
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.timer import Timer
from coord.workers.gates.condition_reads import run_prefix
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.dead_jobs import PAGE_ENTRIES, purge_dead_jobs
from coord.workers.pipelines.items.retention import delete_old_records
from coord.workers.pipelines.journals import delete_stopped_journals
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.run import Run, RunState, decode_run, encode_run
from coord.workers.pipelines.run_steps import build_history_ops, is_awaiting_repair
from coord.workers.pipelines.spec import KEEP_MS_DEFAULT
from coord.workers.pipelines.unchanged_runs import has_current_results
from coord.workers.steward.chore import EarliestDueWatch, Tenure

SLICE_KEYS = 2_000  # deleted at once, in a few milliseconds

log = EventLog("pipelines")


async def forget_for_ever(tenure: Tenure, timer: Timer) -> None:
    """Delete each pipeline when its time has come, until cancelled.

    Raises:
        NotLeader: this process is no longer the steward.
    """
    places = PipelinePlaces(tenure.places)
    earliest = EarliestDueWatch(
        tenure.client, places.forget, lambda kv: forget_unix_ms(places, kv.key)
    )
    await earliest.run(lambda: _delete_expired_pipelines(tenure, places, earliest, timer))


async def _delete_expired_pipelines(
    tenure: Tenure, places: PipelinePlaces, earliest: EarliestDueWatch, timer: Timer
) -> None:
    """Process due expiry entries and sleep until the next one, until cancelled."""
    job_space = tenure.job_space
    while True:
        earliest.clear()
        head = await tenure.client.get(places.forget, prefix=True, limit=PAGE_ENTRIES)
        now_unix_ms = timer.now_unix_ms()
        times = [forget_unix_ms(places, kv.key) for kv in head.kvs]
        due_entries = [kv for kv, time in zip(head.kvs, times, strict=True) if time <= now_unix_ms]
        for kv in due_entries:
            await _expire_pipeline(tenure, job_space, places, kv)
        if not due_entries:
            await earliest.sleep(times[0] if times else None, timer)


async def _expire_pipeline(
    tenure: Tenure, job_space: JobSpace, places: PipelinePlaces, expiry_kv: KeyValue
) -> None:
    """Delete the pipeline of an expiry entry, or keep it another day if still needed."""
    pipeline = expiry_kv.key.rpartition(b"/")[2].decode(errors="replace")
    run_kv = only(await tenure.client.get(places.end(pipeline)))
    run = None if run_kv is None else decode_run(run_kv.value)
    # A concurrent retry deletes the expiry entry. Every deletion below is conditional on that
    # entry, so a pipeline that runs again is not deleted while its jobs need it.
    guards = [tenure.guard(), ops.modified(expiry_kv.key, "==", expiry_kv.mod_revision)]
    if run_kv and run and await _should_keep(job_space, places, pipeline, run):
        guards.append(ops.modified(run_kv.key, "==", run_kv.mod_revision))
        retention_ops = _build_retention_ops(
            places, pipeline, run, job_space.timer.now_unix_ms() + DAY_MS
        )
        is_kept = (
            await tenure.client.txn(guards, [ops.delete(expiry_kv.key), *retention_ops])
        ).succeeded
        if not is_kept and not (await tenure.client.txn([tenure.guard()])).succeeded:
            raise NotLeader
        return
    if run is not None and await are_failures_resolved(tenure.client, places, {pipeline: run}):
        await purge_dead_jobs(tenure.client, places, pipeline, run, guards)
    txn_ops = removal(places, pipeline, run.once if run else "", run.info if run else None)
    if run is not None:
        txn_ops += await build_tombstone_ops(tenure.client, places, pipeline, run.name)
        txn_ops += await build_history_ops(job_space, pipeline, run)
    is_deleted = (await tenure.client.txn(guards, txn_ops)).succeeded
    is_deleted = is_deleted and await clear(tenure.client, places, pipeline, guards)
    is_deleted = (
        is_deleted and (await tenure.client.txn(guards, [ops.delete(expiry_kv.key)])).succeeded
    )
    if not is_deleted and only(await tenure.client.get(expiry_kv.key)) is not None:
        raise NotLeader
    if is_deleted and run and run.info and run.schedule:
        await delete_old_records(job_space, run.info)
    if is_deleted:
        log.info("forgot a pipeline", pipeline=pipeline)


async def are_failures_resolved(
    client: KeyStore, places: PipelinePlaces, runs: Mapping[str, Run]
) -> bool:
    """Tell whether all `runs` are failed runs whose scheduled times have since succeeded."""
    if not all(
        run.state is RunState.FAILED and run.info and run.info.schedule for run in runs.values()
    ):
        return False
    failure_keys = [
        places.failed_of(run.info) + pipeline.encode() for pipeline, run in runs.items()
    ]
    return not any(await read_keys(client, failure_keys))


async def _should_keep(
    job_space: JobSpace, places: PipelinePlaces, pipeline: str, run: Run
) -> bool:
    """Tell whether an expired pipeline awaits a repair or acknowledgement, or is still used."""
    if await is_awaiting_repair(job_space, pipeline, run):
        return True
    if run.keep_ms < KEEP_MS_DEFAULT:
        return False
    if run.state is not RunState.FAILED:
        return await has_current_results(job_space, pipeline, run)
    acknowledgement_key = job_space.places.acknowledged_failure(pipeline)
    keys = [places.failed_of(run.info) + pipeline.encode(), acknowledgement_key]
    failure_kv, acknowledgement_kv = await read_keys(job_space.client, keys)
    return failure_kv is not None and acknowledgement_kv is None


def _build_retention_ops(
    places: PipelinePlaces, pipeline: str, run: Run, until_unix_ms: int
) -> list[TxnOp]:
    """Build the operations that keep a finished pipeline until `until_unix_ms`.

    `keep_ms` is updated too, because a retry derives the key of the expiry entry from it.
    """
    extended_run = replace(run, keep_ms=until_unix_ms - run.ended_unix_ms)
    return [
        ops.put(places.end(pipeline), encode_run(extended_run)),
        ops.put(places.forget_at(until_unix_ms, pipeline)),
    ]


async def clear(
    client: KeyStore, places: PipelinePlaces, pipeline: str, guards: Sequence[Compare] = ()
) -> bool:
    """Delete the remaining job data of a deleted pipeline, in slices.

    Returns:
        Whether all of it was deleted; False if one of `guards` failed.
    """
    for prefix in (places.jobs(pipeline), places.groups(pipeline), places.stops_of(pipeline)):
        slice_read = ops.get(prefix, prefix=True, limit=SLICE_KEYS, keys_only=True)
        while kvs := range_replies(await client.txn(success=[slice_read]))[0].kvs:
            if not await delete_stopped_journals(
                client, places.space, [kv.key for kv in kvs], guards
            ):
                return False
            delete_slice = ops.delete(prefix, range_end=kvs[-1].key + b"\0")
            if not (await client.txn(guards, [delete_slice])).succeeded:
                return False
    return True


def removal(
    places: PipelinePlaces, pipeline: str, once: str, info: RunInfo | None = None
) -> list[TxnOp]:
    """Build operations that delete a finished pipeline, but not its jobs or expiry entry."""
    steps: list[TxnOp] = [ops.delete(places.spec(pipeline)), ops.delete(places.end(pipeline))]
    steps.append(ops.delete(places.failed_of(info) + pipeline.encode()))
    if once:
        steps.append(ops.delete(places.once(once) + pipeline.encode()))
    return steps


async def build_tombstone_ops(
    client: KeyStore, places: PipelinePlaces, pipeline: str, name: str
) -> list[TxnOp]:
    """Build the operations that record the newest deleted pipeline of a name.

    Without this tombstone, `PipelineDone(name)` would mistake an older pipeline for the latest. The
    tombstone is removed when no older pipeline remains.
    """
    key = places.space.deleted_pipeline(name)
    encoded_id = pipeline.encode()
    tombstone_kv = only(await client.get(key))
    newest_id = encoded_id if tombstone_kv is None else max(encoded_id, tombstone_kv.value)
    older_reads = [
        ops.get(prefix, range_end=prefix + newest_id, limit=2, value_prefix=run_prefix(name))
        for prefix in (places.live, places.space.ended_pipelines)
    ]
    replies = range_replies(await client.txn(success=older_reads))
    if any(not kv.key.endswith(encoded_id) for reply in replies for kv in reply.kvs):
        # A concurrent deletion may have recorded a newer ID, which must not be overwritten.
        return [ops.txn([ops.value(key, ">", encoded_id)], (), [ops.put(key, encoded_id)])]
    if tombstone_kv is None:
        return []
    return [ops.txn([ops.modified(key, "==", tombstone_kv.mod_revision)], [ops.delete(key)])]


def forget_unix_ms(places: PipelinePlaces, key: bytes) -> int:
    """Return the time in a key under forget/; 0 if it contains none."""
    digits = key.removeprefix(places.forget).partition(b"/")[0]
    try:
        return int(digits, 16)
    except ValueError:
        return 0
