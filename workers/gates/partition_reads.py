"""Reads the partition records of a queue; see `jobs.lifecycle.partition_records`."""

from collections.abc import Iterable
from datetime import date

from coord.client import ops
from coord.recipes.parts.interfaces import KeyStore, UntilCompacted, only
from coord.recipes.parts.paging import Pages, ask, read_each
from coord.workers.gates.partitions import PartitionTally, Window
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys, PartitionState

PAGE_RECORDS = 2_000


async def find_partitioned_queues(
    client: KeyStore, places: Places, queues: Iterable[str]
) -> set[str]:
    """Return the given queues for which a function or job has declared a partition."""
    names = sorted(set(queues))
    reads = [ops.get(PartitionKeys.of(places, name).prefix, prefix=True, limit=1) for name in names]
    replies = await read_each(client, reads)
    return {name for name, reply in zip(names, replies, strict=True) if reply.kvs}


async def read_tally(
    client: KeyStore, keys: PartitionKeys, window: Window, revision: int = 0
) -> PartitionTally:
    """Read all partitions of a window at `revision`, or the newest if that is 0 or compacted."""
    while True:
        tally = PartitionTally(keys, window)
        tally.revision = revision or (await client.get(keys.declared)).revision
        revision = 0
        with UntilCompacted():
            for low, high in tally.ranges:
                pages = Pages(client, low, high, limit=PAGE_RECORDS, revision=tally.revision)
                async for page in pages:
                    tally.update(page.kvs)
            return tally


async def has_expired(client: KeyStore, keys: PartitionKeys, window: Window) -> bool:
    """Tell whether retention may have deleted records of a window.

    Call this after reading the records. Otherwise a deletion between the two reads goes unnoticed.
    """
    last_day = only(await client.get(keys.expired))
    return last_day is not None and window.reaches_back_to(
        date.fromisoformat(last_day.value.decode())
    )


async def find_success_after(
    client: KeyStore, keys: PartitionKeys, window: Window, revision: int
) -> str:
    """Return a partition of a window in which a job succeeded after a revision; "" for none."""
    for low, high in window.ranges(keys):
        search = ops.get(
            low,
            range_end=high,
            limit=1,
            min_mod_revision=revision + 1,
            value_prefix=PartitionState.SUCCEEDED.value,
        )
        record = only(await ask(client, search))
        if record is not None:
            return keys.partition_of(record.key)
    return ""
