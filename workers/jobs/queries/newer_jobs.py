"""Finds out whether a job is still the newest of its partition, for `latest_wins` and the doctor.

The jobs of a `latest_wins` partition share an order key, so their first attempts run in order and
never overlap. This module has the other half of the rule: only the newest job may run again.
"""

import msgspec

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.job import Job, JobId, enqueued_revision
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.partition_records import PartitionState, duplicate_key, record_key

PAGE_RECORDS = 1_000


class PartitionPosition(msgspec.Struct, frozen=True):
    """Where a job stands among the jobs of its partition.

    Attributes:
        is_recorded: False if retention has deleted its record, and possibly those of newer jobs.
        was_requeued: whether it had ended, and was then retried, restored or uncancelled.
        newer: the states of the jobs that were enqueued after it.
    """

    is_recorded: bool
    was_requeued: bool
    newer: frozenset[PartitionState]

    @property
    def has_newer_success(self) -> bool:
        """Whether running the job could overwrite the data of a newer one."""
        return PartitionState.SUCCEEDED in self.newer

    def is_superseded(self, attempt: int) -> bool:
        """Return whether `latest_wins` forbids an attempt, counted from 1."""
        runs_again = attempt > 1 or self.was_requeued
        return self.has_newer_success or (runs_again and bool(self.newer))


async def read_position(
    client: KeyStore, places: Places, job_id: JobId, job: Job
) -> PartitionPosition:
    """Read the record of a job with a partition, and those of the newer jobs."""
    key = record_key(places, job_id, job)
    prefix = key.rpartition(b"/")[0] + b"/"
    own_record: KeyValue | None = None
    newer_states = set()
    async for page in Pages(client, key, ops.prefix_end(prefix), limit=PAGE_RECORDS):
        for record in page.kvs:
            if record.key == key:
                own_record = record
            elif b"/" not in record.key.removeprefix(prefix):  # DAY/eu/7 is not part of DAY/eu
                newer_states.add(PartitionState(record.value.decode()))
    was_requeued = own_record is not None and own_record.mod_revision > enqueued_revision(
        job_id.item.encode()
    )
    if was_requeued and job.latest_wins:  # a newer job with unchanged data has left no record
        duplicate = only(await client.get(duplicate_key(places, job_id, job)))
        if duplicate and prefix + duplicate.value > key:
            newer_states.add(PartitionState.SUCCEEDED)
    return PartitionPosition(own_record is not None, was_requeued, frozenset(newer_states))


def superseded_text(job: Job) -> str:
    """Return why a job with `latest_wins` does not run again."""
    return f"superseded by a newer job of partition {job.partition}"


async def check_is_newest(client: KeyStore, places: Places, job_id: JobId, job: Job) -> None:
    """Check that `latest_wins` allows the retry of a dead job.

    Its worker checks again. Rejecting the retry here informs the user, and keeps the job's error.

    Raises:
        NotReplayable: its partition has a newer job, or may have one.
    """
    if not job.latest_wins:
        return
    position = await read_position(client, places, job_id, job)
    if position.newer:
        reason = f"it is {superseded_text(job)}"
    elif not position.is_recorded:
        reason = f"the records of partition {job.partition} have expired"
    else:
        return
    raise NotReplayable(
        f"job {job_id} is not retried, because {reason}. To use its data anyway, enqueue a new job"
    )
