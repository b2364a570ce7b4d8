"""Renews outbox receipts, so that a row's ID finds its job or pipeline while that is stored.

It is not known in advance how long a job will wait, and a job does not know all the rows that refer
to it. Receipts therefore have their own leases, and this chore examines those that expire soon.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import partial
from typing import cast

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import UntilCompacted, next_batch
from coord.recipes.parts.paging import Pages
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.job import DAY_MS, JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import is_pipeline_id
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.operations.ids import is_row_id
from coord.workers.jobs.queries.lookup import find_all
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.steward.chore import Tenure, commit_txns
lazy from coord.client.client import Client

EVERY_MS = DAY_MS // 4
SOON_MS = 3 * EVERY_MS  # so that two rounds may be missed
RENEWED_MS = 7 * DAY_MS
PAGE_KEYS = 500


class ReceiptChore:
    """Runs at fixed times of the day, so that a new steward neither adds a round nor delays one."""

    name = "receipts"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer
        self._failed = False

    async def run(self, tenure: Tenure) -> None:
        """Renew expiring receipts every EVERY_MS until cancelled; repeat a failed round first."""
        timer = self._timer
        client = tenure.client
        prefix = tenure.places.outbox
        job_space = tenure.job_space
        while True:
            if not self._failed:
                await timer.until((timer.now_unix_ms() // EVERY_MS + 1) * EVERY_MS)
            self._failed = True
            async for page in Pages(client, prefix, limit=PAGE_KEYS, keys_only=True):
                await job_space.leases.retrying(partial(_renew, tenure, job_space, page.kvs))
            self._failed = False
            with UntilCompacted():  # without receipts, the clock of a test can skip the rounds
                async with client.watch(prefix, prefix=True, no_delete=True) as watch:
                    if not (await client.get(prefix, prefix=True, limit=1)).kvs:
                        await next_batch(watch)


async def _renew(tenure: Tenure, job_space: JobSpace, kvs: Sequence[KeyValue]) -> None:
    """Extend the receipts that expire soon, if their jobs will outlive them."""
    receipt_ttls_ms = await _read_remaining_ms(job_space, (kv.lease for kv in kvs))
    by_queue = defaultdict[str, list[tuple[KeyValue, JobId]]](list)
    for kv in kvs:
        if (
            kv.lease
            and receipt_ttls_ms[kv.lease] < SOON_MS
            and (job := _parse_receipt_job(job_space, kv))
        ):
            by_queue[job.queue].append((kv, job))
    txns = []
    for kv in kvs:
        pipeline = kv.key.rpartition(b"/")[2]
        if (
            kv.lease
            and receipt_ttls_ms[kv.lease] < SOON_MS
            and is_pipeline_id(pipeline.decode(errors="replace"))
        ):
            spec = job_space.places.pipelines + b"spec/" + pipeline
            put = ops.put(kv.key, lease=await job_space.leases.lease_for(RENEWED_MS))
            unchanged = ops.modified(kv.key, "==", kv.mod_revision)
            if (await job_space.client.get(spec, count_only=True)).count:
                txns.append(PendingTxn((unchanged,), (put,)))
    for receipts in by_queue.values():
        statuses = await find_all(job_space, [job for _, job in receipts])
        job_ttls_ms = await _read_remaining_ms(
            job_space, (_get_retention_lease(status) for status in statuses if status is not None)
        )
        for (kv, _), status in zip(receipts, statuses, strict=True):
            kept_ms = job_ttls_ms.get(_get_retention_lease(status), RENEWED_MS) if status else 0
            if kept_ms > max(0, receipt_ttls_ms[kv.lease]):
                put = ops.put(kv.key, lease=await job_space.leases.lease_for(kept_ms))
                # The condition skips a receipt that has expired or was rewritten since the read.
                txns.append(PendingTxn((ops.modified(kv.key, "==", kv.mod_revision),), (put,)))
    await commit_txns(tenure, txns)


def _parse_receipt_job(job_space: JobSpace, kv: KeyValue) -> JobId | None:
    """Return the job of a row's receipt; None for the other keys in that place."""
    row, _, job = (
        kv.key.removeprefix(job_space.places.outbox).decode(errors="replace").partition("/")
    )
    try:
        return JobId.parse(job) if is_row_id(row) else None
    except Misuse:
        return None


def _get_retention_lease(status: JobStatus) -> int:
    """Return the lease whose expiry deletes a finished job; 0 if the job may continue."""
    is_over = status.job is None and status.ending is not None and not status.ending.moved_to
    return status.kv.lease if is_over else 0


async def _read_remaining_ms(job_space: JobSpace, leases: Iterable[int]) -> dict[int, int]:
    time_to_live = cast("Client", job_space.client).time_to_live
    return {lease: (await time_to_live(lease)).remaining_ms for lease in sorted(set(leases) - {0})}
