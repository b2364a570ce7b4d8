"""Deletes the partition records with the oldest dates once a queue has too many.

The limit is a number instead of an age, so that the data of past years can be loaded today.
The latest success of each date stays, because it shows whether the run of that date is outdated.
"""

from collections.abc import AsyncIterator
from datetime import date, timedelta
from itertools import groupby

from msgspec.structs import replace

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.errors import NotLeader
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import read_each
from coord.workers.gates.partition_reads import PAGE_RECORDS
from coord.workers.jobs.fields.partition_names import DATE_CHARS
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys, PartitionState
from coord.workers.jobs.lifecycle.transitions import unchanged_since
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
    if excess <= 0:
        return
    readers = [_deletable(tenure.client, keys, prefix, prefix + first_kept) for prefix in prefixes]
    upcoming = {reader: await anext(reader, list[KeyValue]()) for reader in readers}
    while excess > 0 and any(upcoming.values()):
        unfinished = (reader for reader in readers if upcoming[reader])
        oldest = min(unfinished, key=lambda reader: _day(keys, upcoming[reader][0]))
        records = upcoming[oldest][:excess]
        await _delete(tenure, keys, records)
        excess -= len(records)
        upcoming[oldest] = await anext(oldest, [])


async def _deletable(
    client: KeyStore, keys: PartitionKeys, low: bytes, high: bytes
) -> AsyncIterator[list[KeyValue]]:
    """Yield lists of adjacent records of one date, without that date's latest success on a page."""
    succeeded = PartitionState.SUCCEEDED.value.encode()
    while page := (await client.get(low, range_end=high, limit=PAGE_RECORDS)).kvs:
        for _, of_day in groupby(page, lambda record: _day(keys, record)):
            records = list(of_day)
            successes = (record for record in records if record.value == succeeded)
            latest = max(successes, key=lambda record: record.mod_revision, default=None)
            position = len(records) if latest is None else records.index(latest)
            for adjacent in (records[:position], records[position + 1 :]):
                if adjacent:
                    yield adjacent
        low = ops.key_after(page[-1].key)


async def _delete(tenure: Tenure, keys: PartitionKeys, records: list[KeyValue]) -> None:
    """Delete adjacent records. If one was written since the read, leave them to the next check."""
    day = _day(keys, records[0])
    low = records[0].key
    high = ops.key_after(records[-1].key)
    revision = max(record.mod_revision for record in records)
    is_unchanged = replace(unchanged_since(low, revision), range_end=high)
    steps: list[TxnOp] = [
        ops.delete(low, range_end=high),
        ops.txn([ops.value(keys.expired, ">", day)], (), [ops.put(keys.expired, day)]),
    ]
    if not (await tenure.client.txn([tenure.guard()], [ops.txn([is_unchanged], steps)])).succeeded:
        raise NotLeader


def _day(keys: PartitionKeys, record: KeyValue) -> str:
    return keys.partition_of(record.key)[:DATE_CHARS]
