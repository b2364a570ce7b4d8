"""The chore that keeps the index of runs' spawned jobs small; see `jobs.lifecycle.run_jobs`.

It merges the `Added` records of a run in which many jobs spawn. It deletes the index, and with it
the jobs that a stop has kept, once the run has left its schedule's history and has no waiting job.
"""

from collections import Counter

import msgspec

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.protocol.requests import TxnOp
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import next_batch
from coord.recipes.parts.paging import Pages
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.lifecycle.run_jobs import Added, SpawnedKeys, decode_fan_out, parse_run_key
from coord.workers.jobs.lifecycle.transitions import PendingTxn, unchanged_since
from coord.workers.jobs.operations.fan_outs import build_finish_ops
from coord.workers.steward.chore import Tenure, commit_txns

PAGE_KEYS = 1_000
MERGED_RECORDS = 256
COUNTED_RUNS_MAX = 10_000


class RunJobsChore:
    """Cleans up a schedule when one of its runs spawns jobs, and all schedules once a day."""

    name = "jobs of runs"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer

    async def run(self, tenure: Tenure) -> None:
        """Do the work until cancelled."""
        await first_of(self._sweep_daily(tenure), _follow_additions(tenure))

    async def _sweep_daily(self, tenure: Tenure) -> None:
        keys = SpawnedKeys(tenure.places)
        while True:
            for prefix in (keys.folder("added"), keys.folder("stop")):
                async for page in Pages(tenure.client, prefix, limit=PAGE_KEYS):
                    runs = {keys.run_in(kv.key) for kv in page.kvs}
                    for schedule in sorted({parse_run_key(run)[0] for run in runs}):
                        await _forget_old_runs(tenure, schedule)
            await self._timer.until(self._timer.now_unix_ms() + DAY_MS)


async def _follow_additions(tenure: Tenure) -> None:
    keys = SpawnedKeys(tenure.places)
    counts = Counter[str]()
    async with tenure.client.watch(keys.folder("added"), prefix=True, no_delete=True) as watch:
        while True:
            for event in (await next_batch(watch)).events:
                run = keys.run_in(event.kv.key)
                counts[run] += 1
                if counts[run] == 1:
                    await _forget_old_runs(tenure, parse_run_key(run)[0])
                elif counts[run] % MERGED_RECORDS == 0:
                    await _merge_additions(tenure, run)
            if len(counts) > COUNTED_RUNS_MAX:
                counts.clear()


async def _merge_additions(tenure: Tenure, run: str) -> None:
    """Replace a run's `Added` records with one. New ones sort after those that were read."""
    kvs, _ = await read_all(tenure.client, SpawnedKeys(tenure.places).added(run), prefix=True)
    if len(kvs) > 1:
        first_key = min(kvs)
        records = [msgspec.json.decode(kv.value, type=Added) for kv in kvs.values()]
        merged = Added(
            sum(added.jobs for added in records), min(added.unix_ms for added in records)
        )
        steps = (
            ops.put(first_key, msgspec.json.encode(merged)),
            ops.delete(first_key + b"\0", range_end=max(kvs) + b"\0"),
        )
        is_unchanged = ops.modified(first_key, "==", kvs[first_key].mod_revision)
        await commit_txns(tenure, [PendingTxn((is_unchanged,), steps)])


async def _forget_old_runs(tenure: Tenure, schedule: str) -> None:
    """Delete the indexes of the runs that are older than a schedule's history."""
    keys = SpawnedKeys(tenure.places)
    history_prefix = tenure.places.fired_runs(schedule)
    oldest = (await tenure.client.get(history_prefix, prefix=True, limit=1)).kvs
    first_number = oldest[0].key.removeprefix(history_prefix)[:16] if oldest else b"\xff"
    runs: set[str] = set()
    for folder in (keys.folder("added"), keys.folder("stop")):
        prefix = folder + schedule.encode() + b"/"
        async for page in Pages(tenure.client, prefix, prefix + first_number, limit=PAGE_KEYS):
            runs.update(keys.run_in(kv.key) for kv in page.kvs)
    for run in sorted(runs):
        await commit_txns(tenure, await _build_forget_txns(tenure, run))


async def _build_forget_txns(tenure: Tenure, run: str) -> list[PendingTxn]:
    """Build what deletes a run's stopped fan-outs or, if it has none, its index and its stop."""
    places = tenure.places
    keys = SpawnedKeys(places)
    is_forgotten = ops.missing(places.fired_run(*parse_run_key(run)), prefix=True)
    fan_outs, revision = await read_all(tenure.client, keys.fan_outs(run), prefix=True)
    if fan_outs:
        return [
            PendingTxn(
                (is_forgotten, ops.exists(keys.stop(run))),
                tuple(build_finish_ops(places, key, decode_fan_out(kv.value))),
            )
            for key, kv in fan_outs.items()
        ]
    conditions = (
        is_forgotten,
        unchanged_since(keys.added(run), revision),
        ops.missing(keys.entries(run, "open"), prefix=True),
        ops.missing(keys.resume(run, "stopped")),
        ops.missing(keys.resume(run, "failed")),
    )
    steps: tuple[TxnOp, ...] = (
        ops.delete(keys.index(run), prefix=True),
        ops.delete(keys.added(run), prefix=True),
        ops.delete(keys.stop(run)),
    )
    return [PendingTxn(conditions, steps)]
