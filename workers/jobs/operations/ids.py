"""Finds the job for any id that coord hands out: its own, or that of its row in an outbox.

Django's tasks have the ids of their rows. A receipt leads from there to the job; see `receipts`.
The row of any other operation has a receipt too, which names the pipeline that it has started.
"""

from collections.abc import Mapping, Sequence

from coord.client import ops
from coord.errors import Misuse
from coord.recipes.parts.interfaces import UntilCompacted, next_batch, only
from coord.workers.jobs.errors import MalformedId, UnknownJob
from coord.workers.jobs.job import DAY_MS, ROW_ID_FORM, JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.operations.receipts import (
    KEPT_MS,
    Receipt,
    Receipts,
    created_id,
    read_receipt_jobs,
)
from coord.workers.jobs.queries.uncommitted import refuse_uncommitted

ROW_WAIT_MS = 3_000  # a relay polls each second
ROW_KEPT_MS_MAX = 90 * DAY_MS  # the longest time between enqueuing a row and deleting it


def is_row_id(text: str) -> bool:
    """Tell whether a text can be the id of a row."""
    return ROW_ID_FORM.fullmatch(text) is not None


def row_receipt(places: Places, row: str) -> Receipt:
    """Return the receipt that is written when a row is enqueued."""
    return Receipt(places.outbox + row.encode() + b"/")


async def read_row_jobs(job_space: JobSpace, row_ids: Sequence[str]) -> dict[str, JobId]:
    """Return the job ID of each given row that has been enqueued, by row ID."""
    reads = {row_id: row_receipt(job_space.places, row_id).get for row_id in row_ids}
    job_ids = await read_receipt_jobs(job_space.client, list(reads.values()))
    return {row_id: job_id for row_id, job_id in zip(reads, job_ids, strict=True) if job_id}


async def write_missing_receipts(
    job_space: JobSpace, jobs: Mapping[str, JobId], lease: int
) -> dict[str, JobId]:
    """Point rows that lack a receipt to existing jobs; return each row's recorded job."""
    receipts = ((row_receipt(job_space.places, row_id), job_id) for row_id, job_id in jobs.items())
    # The condition keeps a receipt that another relay has written in the meantime.
    writes = [
        ops.txn([receipt.missing], [receipt.put(job_id, lease)]) for receipt, job_id in receipts
    ]
    if writes:
        await job_space.client.txn(success=writes)
    return await read_row_jobs(job_space, list(jobs))


def operation_receipts(job_space: JobSpace, row: str, kept_ms: int = KEPT_MS) -> Receipts:
    """Return the receipts of a row that reaches no job; the only one is ROW.done.0/RESULT."""
    scope = job_space.places.outbox + row.encode() + b"."
    return Receipts(job_space, scope, scope + b"done", kept_ms)


async def find_row_pipeline(job_space: JobSpace, row: str) -> str:
    """Return the ID of the pipeline that an outbox row has started; "" if there is none."""
    prefix = operation_receipts(job_space, row).at(0)
    receipt = only(await job_space.client.get(prefix, prefix=True, limit=1))
    return created_id(receipt) if receipt else ""


async def wait_for_row_pipeline(job_space: JobSpace, row: str) -> str:
    """Wait until an outbox row has started its pipeline, and return the ID of that."""
    prefix = operation_receipts(job_space, row).at(0)
    while True:
        with UntilCompacted():
            async with job_space.client.watch(prefix, prefix=True) as watch:
                while not (pipeline := await find_row_pipeline(job_space, row)):
                    await next_batch(watch)
                return pipeline


def parse_job_id(given: JobId | str) -> JobId:
    """Parse a job id, or raise MalformedId. The id of an outbox row is not accepted."""
    try:
        return given if isinstance(given, JobId) else JobId.parse(given)
    except Misuse as error:
        raise MalformedId(given, error) from None


async def resolved(job_space: JobSpace, given: JobId | str) -> JobId:
    """Resolve a job id or an outbox row id to a job id. The job may no longer exist.

    Raises:
        UnknownJob: the text is not an id, or the row has no receipt.
    """
    if isinstance(given, JobId) or not is_row_id(given):
        return parse_job_id(given)
    refuse_uncommitted(given)
    job_id = (await read_row_jobs(job_space, [given])).get(given)
    if job_id is None:
        why = (
            "its outbox row has not been relayed yet, was rolled back, or was enqueued too long ago"
        )
        raise UnknownJob(given, why)
    return job_id


async def wait_for_row_job(job_space: JobSpace, row: str) -> JobId:
    """Wait until an outbox row is enqueued, and return the id of its job."""
    receipt = row_receipt(job_space.places, row)
    while True:
        with UntilCompacted():
            # Watch before reading, so that a receipt written in between is not missed.
            async with job_space.client.watch(receipt.at, prefix=True) as watch:
                while not (job_id := (await read_receipt_jobs(job_space.client, [receipt.get]))[0]):
                    await next_batch(watch)
                return job_id
