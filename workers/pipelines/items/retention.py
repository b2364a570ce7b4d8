"""Deletes the item records of a scheduled time that no longer needs them.

They are kept while the schedule can recompute that time, and while one of its pipelines is stored.
They are deleted all together, so that a later rerun can tell that they are missing.
"""

import msgspec

from coord.client import ops
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_keys
from coord.workers.gates.run_reads import read_schedule_as
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.items.vanished import vanished_prefix
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.timetable.intervals import read_fired_for

_VANISHED_KEPT_MS = 365 * DAY_MS  # as long as its acknowledgement lasts


class _Schedule(msgspec.Struct, frozen=True):
    recompute_ms: int = 0


async def delete_old_records(job_space: JobSpace, run: RunInfo) -> None:
    """Delete the unneeded records up to the scheduled time of a pipeline that was just deleted."""
    client = job_space.client
    places = job_space.places
    now_unix_ms = job_space.timer.now_unix_ms()
    prefix = places.items(run.schedule)
    if not (await client.get(prefix, prefix=True, limit=1)).kvs:
        return
    schedule = await read_schedule_as(client, places, run.schedule, _Schedule)
    last_unix_ms = min(run.due_unix_ms, now_unix_ms - (schedule.recompute_ms if schedule else 0))
    start = prefix
    end = prefix + b"%016x" % max(last_unix_ms + 1, 0)
    while start < end:
        reply = await client.get(start, range_end=end, limit=1)
        if (kv := only(reply)) is None:
            break
        due_digits = kv.key.removeprefix(prefix).partition(b"/")[0]
        if not await _has_pipeline(job_space, run.schedule, int(due_digits, 16)):
            no_new_run = unchanged_since(places.fired_runs(run.schedule), reply.revision)
            await client.txn([no_new_run], [ops.delete(prefix + due_digits, prefix=True)])
        start = ops.prefix_end(prefix + due_digits)
    oldest, newest = (
        vanished_prefix(places, run.schedule, ms) for ms in (0, now_unix_ms - _VANISHED_KEPT_MS)
    )
    if oldest < newest:
        await client.txn(success=[ops.delete(oldest, range_end=newest)])


async def _has_pipeline(job_space: JobSpace, schedule: str, due_unix_ms: int) -> bool:
    runs = await read_fired_for(job_space.client, job_space.places, schedule, due_unix_ms)
    keys = [PipelinePlaces(job_space.places).spec(str(run.job_id)) for run in runs]
    return any(await read_keys(job_space.client, keys))
