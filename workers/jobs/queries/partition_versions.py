"""Decides whether a job that states a data version has changed its partition.

A partition is the date or time, and the source, that a job's data belongs to, such as one shop's
sales of one day. With `ctx.data_version`, a job states which data it has written there. If the
previous success stated the same version, the job is a duplicate, and nothing needs recomputing.

Each job of a partition has a record: a key that holds its state and ends in its number, which is
its ID without the queue and priority; see `partition_records`. A duplicate deletes its own record.
The record of the previous success then still stands, so no run becomes outdated. The duplicate
leaves only its number, to supersede older jobs.

A stored version must describe the data that every run has read. It no longer counts after:

- an attempt that did not succeed, or a cancellation; see `partition_records.delete_version`.
- a gate that stopped waiting while the partition was running; see `PartitionTally`.
- the end of any other job of the partition. Its record shows that, so a success without a version
  needs no additional operation.
- a restore or a copy of a backup, because the data may be newer than that; see `fleet.data_epoch`.
"""

import msgspec

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import partition_records
from coord.workers.jobs.lifecycle.partition_records import PartitionState
from coord.workers.jobs.queries.newer_jobs import PAGE_RECORDS
from coord.workers.jobs.states import State


class PartitionVersion(msgspec.Struct, frozen=True, omit_defaults=True):
    """The data version of the last job that has changed a partition.

    Attributes:
        digest: the hash of the version.
        number: the last part of the key of that job's record.
        claim_revision: when that job was claimed. A job that ended later may have written later.
        started_number: 0.10.0 sets it while a job writes data. Such a version does not count.
    """

    digest: str
    number: str
    claim_revision: int
    started_number: str = ""


async def prepare_success_record(
    client: KeyStore,
    places: Places,
    job_id: JobId,
    job: Job,
    *,
    digest: str,
    claim_revision: int,
    may_have_run_twice: bool,
) -> TxnOp:
    """Return the operation that replaces `record_end` for a success with a data version.

    It records the job as a duplicate if the stored version is equal and still counts. Otherwise, or
    if the job may have run twice, it records a change and stores the new version.
    """
    key = partition_records.version_key(places, job_id, job)
    prefix, _, number = partition_records.record_key(places, job_id, job).rpartition(b"/")
    version = PartitionVersion(digest, number.decode(), claim_revision)
    record_change = (
        partition_records.record_end(places, job_id, job, State.DONE),
        ops.put(key, msgspec.json.encode(version)),
    )
    stored = None if may_have_run_twice else only(await client.get(key))
    previous = decode_as(stored.value, PartitionVersion) if stored else None
    if (
        stored
        and previous
        and previous.digest == digest
        and not previous.started_number
        and await _is_only_writer(client, prefix + b"/", previous)
    ):
        # A failure or a gate may delete the version before this job's outcome is stored.
        is_valid = ops.modified(key, "==", stored.mod_revision)
        record_duplicate = (
            partition_records.delete_record(places, job_id, job),
            ops.put(partition_records.duplicate_key(places, job_id, job), number),
        )
        return ops.txn([is_valid], record_duplicate, record_change)
    return ops.txn((), record_change)


async def _is_only_writer(client: KeyStore, prefix: bytes, version: PartitionVersion) -> bool:
    """Tell whether the job of a version still has its record, and no other job has ended since.

    A newer job counts even if it has expired earlier, because it decides the partition's state.
    """
    pages = Pages(client, prefix, limit=PAGE_RECORDS)
    ended_numbers = [
        number
        async for page in pages
        for record in page.kvs
        if record.value.decode() != PartitionState.RUNNING.value
        if "/" not in (number := record.key.removeprefix(prefix).decode())  # another partition
        if record.mod_revision >= version.claim_revision or number > version.number
    ]
    return ended_numbers == [version.number]
