"""Sends the signals of many rows in one transaction of the cluster, together with their receipts.

This handles only the usual case. If anything else is found, such as a job that has ended, nothing
is sent, and the caller divides the rows until it has isolated the unusual one.
"""

from collections import Counter
from collections.abc import Mapping

from coord.errors import Misuse, Refused
from coord.protocol.requests import Compare, TxnOp
from coord.workers.app.operations import SignalJob
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.ids import is_row_id, parse_job_id, read_row_jobs, row_receipt
from coord.workers.jobs.operations.signals import build_signal_txn, require_can_receive
from coord.workers.jobs.queries.lookup import find_moved

SIGNALS_AT_ONCE = 250  # each has three operations and up to three conditions


async def try_send_together(
    job_space: JobSpace, signals: Mapping[str, SignalJob], kept_ms: int
) -> dict[str, JobId] | None:
    """Send signals in order, given by row ID; return each row's job, or None if none was sent.

    Raises:
        CoordError: all may have been sent; the call can be repeated.
    """
    try:
        job_ids = await _send(job_space, signals, kept_ms)
    except Misuse, Refused:  # the row that causes it gets this error when it is sent alone
        return None
    for row_id, job_id in (job_ids or {}).items():
        await signals[row_id].record_activity(job_space, job_id)
    return job_ids


async def _send(
    job_space: JobSpace, signals: Mapping[str, SignalJob], kept_ms: int
) -> dict[str, JobId] | None:
    keys = [signal.idempotency_key or row_id for row_id, signal in signals.items()]
    target_rows = sorted({signal.job for signal in signals.values() if is_row_id(signal.job)})
    row_jobs = await read_row_jobs(job_space, target_rows)
    # Within one transaction, the condition on an idempotency key would not see its first use.
    if len({*keys}) < len(keys) or len(row_jobs) < len(target_rows):
        return None
    job_ids = {
        row_id: row_jobs.get(signal.job) or parse_job_id(signal.job)
        for row_id, signal in signals.items()
    }
    counts = Counter(job_ids.values())

    async def build_conditions(job_id: JobId) -> tuple[Compare, ...]:
        status = await find_moved(job_space, job_id)
        if status.id != job_id:
            raise Refused(f"job {job_id} was moved")
        return await require_can_receive(job_space, status, counts[job_id])

    compare = [*conditions for conditions in await with_each([*counts], build_conditions)]
    operations: list[TxnOp] = []
    lease = await job_space.leases.lease_for(kept_ms, len(signals))
    for (row_id, signal), key in zip(signals.items(), keys, strict=True):
        job_id = job_ids[row_id]
        txn = await build_signal_txn(job_space, job_id, signal.name, signal.signal, key)
        receipt = row_receipt(job_space.places, row_id)
        compare += (*txn.compare, receipt.missing)
        operations += (*txn.ops, receipt.put(job_id, lease))
    return job_ids if (await job_space.client.txn(compare, operations)).succeeded else None
