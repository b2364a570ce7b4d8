"""The chore that keeps the indexes of families small and right; see `jobs.families.index`.

It merges the `Added` records of a family in which many jobs start others. It deletes the index, and
with it the jobs that a stop has kept, when the root is forgotten and no member waits. A run is
forgotten when it leaves its schedule's history, and any other root when its result expires. Outside
a run, a dead member keeps its entry while it exists, so that a cancellation by tag can find it.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from functools import partial
from itertools import compress

import msgspec

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import next_batch
from coord.recipes.parts.paging import Pages, ask, read_each
from coord.recipes.parts.timer import Timer
from coord.recipes.parts.waits import until_set
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.families.index import (
    ENDED_KINDS,
    Added,
    EntryKind,
    FamilyKeys,
    decode_fan_out,
    job_id_in,
)
from coord.workers.jobs.families.members import has_joined_unfinished
from coord.workers.jobs.families.membership import CHILDREN, is_run_key, parse_run_key, root_of
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.lifecycle.tagged_parents import tagged_parents_prefix
from coord.workers.jobs.lifecycle.transitions import PendingTxn, unchanged_since
from coord.workers.jobs.operations.fan_outs import build_finish_ops
from coord.workers.jobs.operations.purge import find_readable
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import ENDED, State
from coord.workers.steward.chore import Tenure, commit_txns
from coord.workers.steward.tagged_parents import delete_unneeded_records

PAGE_KEYS = 1_000
REPAIRED_KEYS = 128
MERGED_RECORDS = 256
COUNTED_FAMILIES_MAX = 10_000
NEW_FAMILIES_MIN = 1_000  # that start a cleanup before its time


class FamilyChore:
    """Cleans up all families daily, and whenever their number has doubled.

    A schedule is also cleaned up when one of its runs spawns jobs.
    """

    name = "families"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer
        self._new_families_left = NEW_FAMILIES_MIN
        self._is_due = asyncio.Event()

    async def run(self, tenure: Tenure) -> None:
        """Do the work until cancelled."""
        await first_of(
            self._clean_up_all(tenure),
            self._follow_additions(tenure),
            self._follow_tagged_parents(tenure),
        )

    async def _clean_up_all(self, tenure: Tenure) -> None:
        keys = FamilyKeys(tenure.places)
        while True:
            kept = 0
            for folder in (keys.folder("job"), keys.folder("added"), keys.folder("stop")):
                async for families in _list_families(
                    tenure, folder, folder, ops.prefix_end(folder)
                ):
                    if folder == keys.folder("job"):
                        await with_each(families, partial(_repair, tenure))
                    forgotten = await _select_forgotten(tenure, families)
                    await _forget(tenure, forgotten)
                    kept += len(families) - len(forgotten)
            kept += await delete_unneeded_records(tenure)
            self._new_families_left = max(kept, NEW_FAMILIES_MIN)
            self._is_due.clear()
            await until_set(self._is_due, self._timer, self._timer.now_unix_ms() + DAY_MS)

    async def _follow_additions(self, tenure: Tenure) -> None:
        keys = FamilyKeys(tenure.places)
        counts = Counter[str]()
        async with tenure.client.watch(keys.folder("added"), prefix=True, no_delete=True) as watch:
            while True:
                full_families = set[str]()
                for event in (await next_batch(watch)).events:
                    family = keys.family_in(event.kv.key)
                    counts[family] += 1
                    if counts[family] % MERGED_RECORDS == 0:
                        full_families.add(family)
                    elif counts[family] == 1:
                        await self._note_new_family(tenure, family)
                for family in sorted(full_families):
                    await _merge_additions(tenure, family)
                if len(counts) > COUNTED_FAMILIES_MAX:
                    counts.clear()

    async def _note_new_family(self, tenure: Tenure, family: str) -> None:
        if is_run_key(family):
            await _forget_old_runs(tenure, parse_run_key(family)[0])
        self._count_towards_cleanup(1)

    async def _follow_tagged_parents(self, tenure: Tenure) -> None:
        prefix = tagged_parents_prefix(tenure.places)
        async with tenure.client.watch(prefix, prefix=True, no_delete=True) as watch:
            while True:
                self._count_towards_cleanup(len((await next_batch(watch)).events))

    def _count_towards_cleanup(self, count: int) -> None:
        self._new_families_left -= count
        if self._new_families_left <= 0:
            self._is_due.set()


async def _list_families(
    tenure: Tenure, folder: bytes, start: bytes, end: bytes
) -> AsyncIterator[list[str]]:
    """Yield the families in a range of a folder, in pages, skipping most keys of a large one."""
    keys = FamilyKeys(tenure.places)
    while start < end:
        read = ops.get(start, range_end=end, limit=PAGE_KEYS, keys_only=True)
        if not (kvs := (await ask(tenure.client, read)).kvs):
            return
        families = list(dict.fromkeys(keys.family_in(kv.key) for kv in kvs))
        yield families
        start = ops.prefix_end(folder + families[-1].encode() + b"/")


async def _merge_additions(tenure: Tenure, family: str) -> None:
    """Replace a family's `Added` records with one. New ones sort after those that were read."""
    kvs, _ = await read_all(tenure.client, FamilyKeys(tenure.places).added(family), prefix=True)
    if len(kvs) > 1:
        first_key = min(kvs)
        records = [msgspec.json.decode(kv.value, type=Added) for kv in kvs.values()]
        merged = Added(
            sum(added.jobs for added in records),
            min(added.unix_ms for added in records),
            any(added.is_deep for added in records),
        )
        steps = (
            ops.put(first_key, msgspec.json.encode(merged)),
            ops.delete(first_key + b"\0", range_end=max(kvs) + b"\0"),
        )
        is_unchanged = ops.modified(first_key, "==", kvs[first_key].mod_revision)
        await commit_txns(tenure, [PendingTxn((is_unchanged,), steps)])


async def _forget_old_runs(tenure: Tenure, schedule: str) -> None:
    """Delete the indexes of the runs that are older than a schedule's history."""
    keys = FamilyKeys(tenure.places)
    history_prefix = tenure.places.fired_runs(schedule)
    oldest = (await tenure.client.get(history_prefix, prefix=True, limit=1)).kvs
    first_number = oldest[0].key.removeprefix(history_prefix)[:16] if oldest else b"\xff"
    for folder in (keys.folder("added"), keys.folder("stop")):
        prefix = folder + schedule.encode() + b"/"
        async for runs in _list_families(tenure, folder, prefix, prefix + first_number):
            await _forget(tenure, runs)


async def _select_forgotten(tenure: Tenure, families: Sequence[str]) -> list[str]:
    """Return the families whose root is forgotten."""
    roots = {family: root_of(family) for family in families}
    statuses = find_readable(tenure.job_space, filter(None, roots.values()))
    known_roots = {status.id async for status in statuses}
    runs = [family for family, root in roots.items() if root is None]
    reads = [ops.get(_run_prefix(tenure, run), prefix=True, limit=1) for run in runs]
    replies = zip(runs, await read_each(tenure.client, reads), strict=True)
    return [
        *(family for family, root in roots.items() if root and root not in known_roots),
        *(run for run, reply in replies if not reply.kvs),
    ]


def _run_prefix(tenure: Tenure, family: str) -> bytes:
    return tenure.places.fired_run(*parse_run_key(family.removeprefix(CHILDREN)))


async def _forget(tenure: Tenure, families: Sequence[str]) -> None:
    """Delete the stopped fan-outs of some families, and then their indexes and stops."""
    keys = FamilyKeys(tenure.places)
    families = await _drop_sharing_families(tenure, families)
    await _delete_entries_of_purged_jobs(tenure, [*filter(root_of, families)])
    reads = [ops.get(keys.fan_outs(family), prefix=True) for family in families]
    replies = await read_each(tenure.client, reads)
    for family, reply in zip(families, replies, strict=True):
        if reply.kvs:
            await _delete_stopped_fan_outs(tenure, family, reply.kvs)
    txns = [
        _build_forget_txn(tenure, family, reply.revision)
        for family, reply in zip(families, replies, strict=True)
    ]
    results = zip(families, await commit_txns(tenure, txns), strict=True)
    # An endless chain keeps its family alive. Nobody can read its counts any more, so they go.
    alive = [family for family, is_deleted in results if not is_deleted]
    trims = [PendingTxn((), _build_trim_ops(keys, family)) for family in alive if root_of(family)]
    await commit_txns(tenure, trims)
    # A slow chain may never add MERGED_RECORDS records within the term of one steward.
    await with_each(alive, partial(_merge_additions, tenure))


async def _drop_sharing_families(tenure: Tenure, families: Sequence[str]) -> list[str]:
    """Remove the families whose stops still decide about a member of another family."""
    keys = FamilyKeys(tenure.places)
    probes = [ops.get(keys.joined(family), prefix=True, count_only=True) for family in families]
    replies = await read_each(tenure.client, probes)
    return [
        family
        for family, reply in zip(families, replies, strict=True)
        if not (reply.count and await has_joined_unfinished(tenure.job_space, family))
    ]


async def _delete_entries_of_purged_jobs(tenure: Tenure, families: Sequence[str]) -> None:
    prefixes = [FamilyKeys(tenure.places).entries(family, "dead") for family in families]
    probes = [ops.get(prefix, prefix=True, count_only=True) for prefix in prefixes]
    counts = (reply.count for reply in await read_each(tenure.client, probes))
    for prefix in compress(prefixes, counts):
        async for page in Pages(tenure.client, prefix, limit=REPAIRED_KEYS):
            statuses = find_readable(tenure.job_space, map(job_id_in, page.kvs))
            dead_ids = {status.id async for status in statuses if status.state is State.DEAD}
            deletions = [
                PendingTxn((ops.modified(kv.key, "==", kv.mod_revision),), (ops.delete(kv.key),))
                for kv in page.kvs
                if job_id_in(kv) not in dead_ids
            ]
            await commit_txns(tenure, deletions)


async def _delete_stopped_fan_outs(tenure: Tenure, family: str, kvs: Sequence[KeyValue]) -> None:
    keys = FamilyKeys(tenure.places)
    stops, _ = await read_all(tenure.client, keys.stop(family), prefix=True)
    txns = [
        PendingTxn(
            (*_require_forgotten(tenure, family), ops.exists(stop.key)),
            tuple(build_finish_ops(tenure.places, kv.key, fan_out)),
        )
        for kv in kvs
        if (stop := (fan_out := decode_fan_out(kv.value)).find_stop(keys, family, stops))
    ]
    await commit_txns(tenure, txns)


def _require_forgotten(tenure: Tenure, family: str) -> list[Compare]:
    """Return the condition that a run has left the history. An expired result cannot return."""
    return [] if root_of(family) else [ops.missing(_run_prefix(tenure, family), prefix=True)]


def _build_forget_txn(tenure: Tenure, family: str, revision: int) -> PendingTxn:
    keys = FamilyKeys(tenure.places)
    unfinished_prefixes = (
        keys.entries(family, "open"),
        keys.entries(CHILDREN + family, "open"),  # which may spawn, and must obey a stop then
        keys.fan_outs(family),
        keys.resumes(family),
        *([keys.entries(family, "dead")] if root_of(family) else []),
    )
    conditions = (
        *_require_forgotten(tenure, family),
        unchanged_since(keys.added(family), revision),
        *(ops.missing(prefix, prefix=True) for prefix in unfinished_prefixes),
    )
    prefixes = (keys.index(family), keys.added(family), keys.stop(family))
    return PendingTxn(conditions, tuple(ops.delete(prefix, prefix=True) for prefix in prefixes))


def _build_trim_ops(keys: FamilyKeys, family: str) -> tuple[TxnOp, ...]:
    kinds = [kind for kind in ENDED_KINDS if kind != "dead"]
    deletions = [ops.delete(keys.entries(family, kind), prefix=True) for kind in kinds]
    return (ops.txn([ops.missing(keys.resumes(family), prefix=True)], deletions),)


async def _repair(tenure: Tenure, family: str) -> None:
    """Correct the entries of unfinished jobs, up to the first page in which all are right.

    A role for some queues cannot update them.
    """
    keys = FamilyKeys(tenure.places)
    async for page in Pages(tenure.client, keys.entries(family, "open"), limit=REPAIRED_KEYS):
        statuses = find_readable(tenure.job_space, map(job_id_in, page.kvs))
        by_id = {status.id: status async for status in statuses}
        txns = [
            PendingTxn((ops.modified(kv.key, "==", kv.mod_revision),), steps)
            for kv in page.kvs
            if (steps := _build_repair_ops(keys, family, kv, by_id.get(job_id_in(kv))))
        ]
        if not txns:
            return
        await commit_txns(tenure, txns)


def _build_repair_ops(
    keys: FamilyKeys, family: str, entry: KeyValue, status: JobStatus | None
) -> tuple[TxnOp, ...]:
    if status is not None and status.state not in ENDED:
        return ()
    encoded_id = job_id_in(entry).encode()
    steps: list[TxnOp] = [
        ops.delete(entry.key),
        ops.delete(keys.entries(family, "retrying") + encoded_id),
    ]
    if status is not None and status.ending is not None and status.ending.moved_to:
        steps.append(
            ops.put(keys.entries(family, "open") + status.ending.moved_to.encode(), entry.value)
        )
    elif status is None or status.state is not State.DONE:
        kind: EntryKind = "dead" if status and status.state is State.DEAD else "cancelled"
        steps.append(ops.put(keys.entries(family, kind) + encoded_id))
    return tuple(steps)
