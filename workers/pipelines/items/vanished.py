"""Remembers the items that earlier runs of a period have processed, and its last run lacks.

    group/@vanished/SCHEDULE/MS/PIPELINE/STAGE   value: VanishedItems

No job runs for such an item, so the doctor asks a person to undo its effect.
"""

import msgspec

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.items.comparison import ItemChanges
from coord.workers.pipelines.other_runs import OtherRuns

_ITEMS_NAMED = 10
_ITEM_CHARS_MAX = 100
_PAGE_ENTRIES = 100


class VanishedItems(msgspec.Struct, frozen=True):
    """The number of vanished items of one stage of one run, and the first of them."""

    pipeline: str
    run: RunInfo
    stage: str
    count: int
    items: tuple[str, ...]


def vanished_prefix(places: Places, schedule: str, due_unix_ms: int) -> bytes:
    """Return the prefix of the vanished items of a scheduled time."""
    return places.vanished_items + schedule.encode() + b"/%016x/" % max(due_unix_ms, 0)


def build_vanished_op(
    places: Places, pipeline: str, run: RunInfo, stage: str, changes: ItemChanges, others: OtherRuns
) -> TxnOp:
    """Build the operation that replaces the vanished items of the period's earlier runs."""
    prefix = vanished_prefix(places, run.schedule, run.due_unix_ms)
    key = prefix + f"{pipeline}/{stage}".encode()
    operations: list[TxnOp] = [
        ops.delete(prefix + f"{other.pipeline}/{stage}".encode()) for other in others.same_work
    ]
    items = [
        change.item[:_ITEM_CHARS_MAX] for change in changes.listed if change.kind == "vanished"
    ]
    if items:
        count = changes.counts["vanished"]
        entry = VanishedItems(pipeline, run, stage, count, tuple(items[:_ITEMS_NAMED]))
        operations.append(ops.put(key, msgspec.json.encode(entry)))
    else:
        operations.append(ops.delete(key))
    return ops.txn((), operations)


async def read_vanished(job_space: JobSpace) -> list[VanishedItems]:
    """Return the vanished items of all schedules."""
    pages = Pages(job_space.client, job_space.places.vanished_items, limit=_PAGE_ENTRIES)
    return [
        entry
        async for page in pages
        for kv in page.kvs
        if (entry := decode_as(kv.value, VanishedItems))
    ]
