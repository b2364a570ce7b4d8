"""The record that each job with a partition leaves for queue conditions. No I/O.

    group/@partition/Q/date/NAME/NUMBER   a job whose partition has a date    value: PartitionState
    group/@partition/Q/time/NAME/NUMBER   a job whose partition has a time    value: PartitionState
    group/@partition/Q/date/NAME/!NUMBER  (or time) marks a failed job that adds to its partition
    group/@partition/Q/version/NAME       its last data version; see `partition_versions`
    group/@partition/Q/duplicate/NAME     its last job that changed nothing   value: NUMBER
    group/@partition/Q/declared           a function of this queue has the `partition` option
    group/@partition/Q/declared/LEASE     the same, only while the declaring worker runs
    group/@partition/Q/expired            records up to this date were deleted   value: the date

A record is written in the same transaction that enqueues, ends or retries its job. It does not
depend on the job's result, so it also works with `result_ttl=0`. Q is the queue in which the job
was enqueued, and NUMBER is its id without the queue and priority. Moving a job changes neither.

Without `latest_wins`, each job adds to its partition, so no newer job makes up for a failed one.
Its mark says so. Marks sort first, so the last key is the newest record.

With `latest_wins`, after a correction is enqueued, the older job:

- is running, or has not started yet: it gets one attempt, and then the correction runs.
- is waiting for a retry: it is cancelled within seconds, and the correction runs; see
  `limits.superseded_retries`.
- is dead: the correction runs immediately. Retrying the dead job raises `NotReplayable`, even with
  `force`.
- returns through `queue uncancel` or `pipeline retry`: it is cancelled before it starts. To
  continue its pipeline, use `coord pipeline give-up`.

A newer job no longer counts once it is cancelled, or is dead and deleted. To go back to older data,
enqueue that data as a new job. A superseded durable function does not run its undo steps, because
they could delete the newer data.
"""

from enum import Enum

import msgspec

from coord.client import ops
from coord.protocol.requests import DeleteRange, Put, TxnOp
from coord.workers.jobs.fields.partition_names import has_time
from coord.workers.jobs.fleet.functions import KnownFunctions
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import State

_MARK = b"/!"


class PartitionState(Enum):
    """The state of a job with a partition, or of the partition as a whole."""

    RUNNING = "running"  #: waiting, running or about to be retried
    SUCCEEDED = "succeeded"
    FAILED = "failed"  #: dead or expired


class PartitionKeys(msgspec.Struct, frozen=True):
    """The keys for the partitions of one queue."""

    prefix: bytes

    @classmethod
    def of(cls, places: Places, queue: str) -> PartitionKeys:
        """Return the keys of a queue."""
        return cls(places.partitions + queue.encode() + b"/")

    @property
    def dates(self) -> bytes:
        """The prefix of the records whose partitions have a date."""
        return self.prefix + b"date/"

    @property
    def times(self) -> bytes:
        """The prefix of the records whose partitions have a time."""
        return self.prefix + b"time/"

    @property
    def declared(self) -> bytes:
        """The key that marks the queue as partitioned before its first job arrives."""
        return self.prefix + b"declared"

    @property
    def expired(self) -> bytes:
        """The key with the last date whose records were deleted."""
        return self.prefix + b"expired"

    def version(self, partition: str) -> bytes:
        """Return the key of a partition's data version."""
        return self.prefix + b"version/" + partition.encode()

    def duplicate(self, partition: str) -> bytes:
        """Return the key with the number of a partition's last job that changed nothing."""
        return self.prefix + b"duplicate/" + partition.encode()

    def records(self, partition: str) -> bytes:
        """Return the prefix of the records of one partition."""
        return (self.times if has_time(partition) else self.dates) + partition.encode() + b"/"

    def partition_of(self, record: bytes) -> str:
        """Return the name of the partition in the key of a record."""
        name_and_number = record.removeprefix(self.prefix).partition(b"/")[2]
        return name_and_number.rpartition(b"/")[0].decode(errors="replace")


def add_record(places: Places, queue: str, job: Job) -> Put:
    """Return the operation that records a new job; it must follow the job's sequenced put."""
    prefix = PartitionKeys.of(places, queue).records(job.partition)
    return ops.put(prefix, PartitionState.RUNNING.value, same_sequence=True)


def record_retry(places: Places, job_id: JobId, job: Job) -> Put:
    """Return the operation that records that a finished job runs again."""
    return ops.put(record_key(places, job_id, job), PartitionState.RUNNING.value)


def record_end(places: Places, job_id: JobId, job: Job, state: State) -> TxnOp:
    """Return the operation that records how a job ended. A cancelled job no longer counts."""
    if state is State.CANCELLED:
        return delete_record(places, job_id, job)
    outcome = PartitionState.SUCCEEDED if state is State.DONE else PartitionState.FAILED
    key = record_key(places, job_id, job)
    if job.latest_wins or outcome is PartitionState.SUCCEEDED:
        return ops.put(key, outcome.value)
    return ops.txn((), [ops.put(key, outcome.value), ops.put(mark_key(key), outcome.value)])


def delete_record(places: Places, job_id: JobId, job: Job) -> DeleteRange:
    """Return the operation after which a job no longer counts for its partition."""
    return ops.delete(record_key(places, job_id, job))


def delete_mark(places: Places, job_id: JobId, job: Job) -> DeleteRange:
    """Return the operation for a failed job that is retried or deleted; see `mark_key`."""
    return ops.delete(mark_key(record_key(places, job_id, job)))


def mark_key(record: bytes) -> bytes:
    """Return the key which says that no newer job makes up for the failure of a record's job."""
    return _MARK.join(record.rsplit(b"/", 1))


def is_mark(key: bytes) -> bool:
    """Tell whether a key among the records of a partition is a `mark_key`."""
    return key.startswith(_MARK, key.rindex(b"/"))


def delete_version(places: Places, job_id: JobId, job: Job) -> DeleteRange:
    """Return the operation for a job that may have written data, and has not succeeded."""
    return ops.delete(version_key(places, job_id, job))


def declare_queues(places: Places, known: KnownFunctions, lease: int = 0) -> list[Put]:
    """Return the operations that mark the queues of the functions that have a partition.

    With a `lease`, the marks end with it.
    """
    declarations = (
        msgspec.json.decode(parameters.options or "{}") for parameters in known.functions.values()
    )
    queues = {options.get("queue", "default") for options in declarations if "partition" in options}
    suffix = b"/%x" % lease if lease else b""
    return [
        ops.put(PartitionKeys.of(places, queue).declared + suffix, lease=lease)
        for queue in sorted(queues)
    ]


def record_key(places: Places, job_id: JobId, job: Job) -> bytes:
    """Return the key of the record of a job."""
    return _get_queue_keys(places, job_id, job).records(job.partition) + job_id.item[1:].encode()


def version_key(places: Places, job_id: JobId, job: Job) -> bytes:
    """Return the key of the data version of a job's partition."""
    return _get_queue_keys(places, job_id, job).version(job.partition)


def duplicate_key(places: Places, job_id: JobId, job: Job) -> bytes:
    """Return the key with the number of the last duplicate in a job's partition."""
    return _get_queue_keys(places, job_id, job).duplicate(job.partition)


def _get_queue_keys(places: Places, job_id: JobId, job: Job) -> PartitionKeys:
    queue = JobId.parse(job.first_id).queue if job.first_id else job_id.queue
    return PartitionKeys.of(places, queue)
