"""Counts the jobs of a queue that have succeeded, however long their results are kept.

Once a condition has enabled counting for a queue, each transaction that completes one of its jobs
adds an entry. The steward folds old entries into one total, so the count takes little space.
"""

from collections.abc import Iterable

from attrs import frozen

from coord.client import ops
from coord.protocol.requests import SortOrder, TxnOp
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore, next_batch, only
from coord.recipes.parts.paging import Pages, ask
from coord.workers.jobs.job import JobId, decode_outcome, enqueued_revision
from coord.workers.jobs.keys import Places
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.states import State
from coord.workers.steward.chore import Tenure

ENTRIES_KEPT = 1_000  # of each queue; they tell which jobs have succeeded, and when
PAGE_KEYS = 2_000


@frozen
class Success:
    """When a counted job was enqueued, and when it has succeeded."""

    enqueued_revision: int
    revision: int
    unix_ms: int


def build_start_counting_ops(places: Places, queues: Iterable[str]) -> list[TxnOp]:
    """Build operations that enable success counting for queues, keeping existing totals."""
    keys = map(places.count_total, queues)
    return [ops.txn([ops.missing(key)], [ops.put(key, "0")]) for key in keys]


async def read_totals(
    client: KeyStore, places: Places, queues: Iterable[str], revision: int
) -> dict[str, int]:
    """Return how many successes of each queue were counted at a revision."""
    reads = {
        queue: (
            ops.get(places.count_total(queue), revision=revision),
            ops.get(places.count_done(queue), prefix=True, count_only=True, revision=revision),
        )
        for queue in queues
    }
    if not reads:
        return {}
    replies = range_replies(
        await client.txn(success=[*queue_reads for queue_reads in reads.values()])
    )
    return {
        queue: (int(kv.value) if (kv := only(total_reply)) else 0) + entries.count
        for queue, total_reply, entries in zip(reads, replies[::2], replies[1::2], strict=True)
    }


async def count_ended_since(
    client: KeyStore, places: Places, queue: str, since_unix_ms: int, revision: int
) -> tuple[int, int]:
    """Count a queue's successes after `since_unix_ms`, from the data stored at `revision`.

    Returns:
        The number of successes, and the last revision before any job died in that period.
    """
    succeeded_jobs = set[bytes]()
    before_deaths = revision
    prefix = places.queue(queue).done
    async for page in Pages(client, prefix, limit=PAGE_KEYS, revision=revision):
        for kv in page.kvs:
            outcome = decode_outcome(kv.value)
            if outcome is None or outcome.ended_unix_ms <= since_unix_ms:
                continue
            if outcome.state is State.DONE:
                succeeded_jobs.add(kv.key.removeprefix(prefix))
            elif outcome.state is State.DEAD:
                before_deaths = min(before_deaths, kv.mod_revision - 1)
    async for page in Pages(client, places.count_done(queue), limit=PAGE_KEYS, revision=revision):
        entries = (kv.value.split() for kv in page.kvs)
        succeeded_jobs.update(
            job_suffix for job_suffix, unix_ms in entries if int(unix_ms) > since_unix_ms
        )
    return len(succeeded_jobs), before_deaths


async def read_successes_after(
    client: KeyStore, places: Places, queue: str, revision: int
) -> list[tuple[int, int]]:
    """Return the revisions and times of the recent successes of a queue after a revision."""
    successes = await read_recent_successes(client, places, queue)
    return [
        (success.revision, success.unix_ms) for success in successes if success.revision > revision
    ]


async def read_recent_successes(
    client: KeyStore, places: Places, queue: str, revision: int = 0
) -> list[Success]:
    """Return the recent successes of a queue, oldest first."""
    pages = Pages(client, places.count_done(queue), limit=PAGE_KEYS, revision=revision)
    entries = [(kv.mod_revision, kv.value.split()) async for page in pages for kv in page.kvs]
    return [
        Success(enqueued_revision(job_suffix), end_revision, int(unix_ms))
        for end_revision, (job_suffix, unix_ms) in entries
    ]


async def read_last_success_unix_ms(client: KeyStore, places: Places, queue: str) -> int:
    """Return the time of a queue's latest counted success, or 0 if there is none."""
    newest_read = ops.get(
        places.count_done(queue), prefix=True, limit=1, sort_order=SortOrder.DESCEND
    )
    return int(kv.value.split()[1]) if (kv := only(await ask(client, newest_read))) else 0


async def has_succeeded(client: KeyStore, places: Places, job: JobId) -> bool:
    """Tell whether a job is among the recent successes of a queue that is counted."""
    prefix = places.count_done(job.queue)
    return bool(
        (await ask(client, ops.get(prefix, prefix=True, limit=1, value_prefix=job.item))).kvs
    )


async def fold_for_ever(tenure: Tenure) -> None:
    """Merge old success entries into their queues' totals, until cancelled.

    Raises:
        Refused: COMPACTED; start again.
    """
    client = tenure.client
    totals_prefix = tenure.places.count_total()
    while True:
        total_keys, revision = await read_all(client, totals_prefix, prefix=True)
        for key in total_keys:
            while await _fold(tenure, key.removeprefix(totals_prefix).decode()):
                pass
        entries_prefix = tenure.places.count_done()
        count = 0
        watching = client.watch(
            entries_prefix, prefix=True, start_revision=revision + 1, no_delete=True
        )
        async with watching as watch:
            while count < ENTRIES_KEPT:
                count += len((await next_batch(watch)).events)


async def _fold(tenure: Tenure, queue: str) -> bool:
    """Merge one page of entries beyond ENTRIES_KEPT into the total; return True if merged."""
    key = tenure.places.count_total(queue)
    prefix = tenure.places.count_done(queue)
    reads = [ops.get(key), ops.get(prefix, prefix=True, count_only=True)]
    total_reply, entries = range_replies(await tenure.client.txn(success=reads))
    surplus = min(entries.count - ENTRIES_KEPT, PAGE_KEYS)
    if surplus <= 0 or (total := only(total_reply)) is None:
        return False
    oldest_entries = (await tenure.client.get(prefix, prefix=True, limit=surplus)).kvs
    txn_ops: list[TxnOp] = [
        ops.put(key, str(int(total.value) + len(oldest_entries))),
        ops.delete(prefix, range_end=ops.key_after(oldest_entries[-1].key)),
    ]
    # If the total changed after the read, the entries may have been added to it already.
    guards = [tenure.guard(), ops.modified(key, "==", total.mod_revision)]
    return (await tenure.client.txn(guards, txn_ops)).succeeded
