"""Deletes the partition records with the oldest dates once a queue has too many.

The limit is a number instead of an age, so that the data of past years can be loaded today.
"""

from datetime import date, timedelta

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.errors import NotLeader
from coord.recipes.parts.paging import read_each
from coord.workers.gates.partition_reads import PAGE_RECORDS
from coord.workers.jobs.fields.partition_names import DATE_CHARS
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys
from coord.workers.steward.chore import Tenure

RECORDS_KEPT = 400_000  # for each queue: a monthly run over 10,000 partitions a day fits
ALWAYS_KEPT = timedelta(days=7)  # otherwise one very large day would fail its own run


async def expire_oldest(tenure: Tenure, keys: PartitionKeys, today: date) -> None:
    """Delete the records of a queue that exceed RECORDS_KEPT, and store up to which date.

    Raises:
        NotLeader: this process is no longer the steward; some records may have been deleted.
    """
    prefixes = (keys.dates, keys.times)
    first_kept = str(today - ALWAYS_KEPT).encode()
    counts = [ops.get(prefix, prefix=True, count_only=True) for prefix in prefixes]
    excess = sum(reply.count for reply in await read_each(tenure.client, counts)) - RECORDS_KEPT
    while excess > 0:
        limit = min(excess, PAGE_RECORDS)
        reads = [ops.get(prefix, range_end=prefix + first_kept, limit=limit) for prefix in prefixes]
        pages = [reply.kvs for reply in await read_each(tenure.client, reads) if reply.kvs]
        if not pages:
            return
        oldest = min(pages, key=lambda page: keys.partition_of(page[-1].key))
        last_day = keys.partition_of(oldest[-1].key)[:DATE_CHARS]
        is_recorded = ops.value(keys.expired, ">", last_day)
        steps: list[TxnOp] = [
            ops.delete(oldest[0].key, range_end=ops.key_after(oldest[-1].key)),
            ops.txn([is_recorded], (), [ops.put(keys.expired, last_day)]),
        ]
        if not (await tenure.client.txn([tenure.guard()], steps)).succeeded:
            raise NotLeader
        excess -= len(oldest)
