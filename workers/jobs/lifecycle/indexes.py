"""The indexes that list a job because of one of its fields, and how each change affects them.

Every transaction that creates, ends, moves or deletes a job includes the operations of all
`indexes_of(job)`. A new index is therefore one class here, and one item of `INDEXES`. No I/O.

Entries that depend on the job's state instead, such as its timers, its admissions and its last
error, are written by the `transitions` into and out of that state.
"""

from abc import ABC, abstractmethod
from collections.abc import Hashable, Iterator, Sequence
from itertools import compress
from operator import attrgetter
from typing import ClassVar, NamedTuple, override

from coord.client import ops
from coord.protocol.requests import DeleteRange, Put, TxnOp
from coord.workers.jobs.families import index as family_index
from coord.workers.jobs.job import Job, JobId, JobOutcome, encode_job, encode_outcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import partition_records, tag_index, tagged_parents
from coord.workers.jobs.lifecycle.durable import is_interrupted, mark_restarted
from coord.workers.jobs.lifecycle.error_kinds import last_failure
from coord.workers.jobs.lifecycle.item_records import build_record_ops
from coord.workers.jobs.states import State


class JobEnd(NamedTuple):
    """How a job ends.

    Attributes:
        outcome: the outcome that is stored.
        lease: the lease of the outcome.
        keeps_copy: whether the group of a cancelled or expired job keeps it for a repair.
        partition_record: replaces the usual record of its partition; see `partition_versions`.
    """

    outcome: JobOutcome
    lease: int
    keeps_copy: bool
    partition_record: TxnOp | None


class JobIndex(ABC):
    """Builds the operations that keep one index up to date, with a method for each change."""

    field: ClassVar[str]
    """The field of `Job` that is set for the jobs in this index."""

    def entry_fields(self, job: Job) -> Hashable:
        """Return what determines a job's entries, apart from its ID."""
        value: Hashable = getattr(job, self.field)
        return value

    @abstractmethod
    def enqueue(self, places: Places, queue: str, rank_digit: str, job: Job) -> Sequence[Put]:
        """Add the job that the preceding sequenced put creates."""

    def wait_for_retry(self, places: Places, job_id: JobId, job: Job) -> Sequence[TxnOp]:
        """Record that an attempt has failed, and that another will follow."""
        return ()

    def update(self, places: Places, job_id: JobId, old: Job, new: Job) -> Sequence[TxnOp]:
        """Record that an unfinished job is overwritten. Only `can_update` allows that."""
        return ()

    def can_update(self, old: Job, new: Job) -> bool:
        """Tell whether `update` can turn the entries of one job into those of another."""
        return self.entry_fields(old) == self.entry_fields(new)

    @abstractmethod
    def move(self, places: Places, old_id: JobId, new_id: JobId, job: Job) -> Sequence[TxnOp]:
        """Give a waiting job another queue or priority."""

    @abstractmethod
    def withdraw(self, places: Places, job_id: JobId, job: Job) -> Sequence[DeleteRange]:
        """Delete a waiting job that gets no outcome, because another job replaces it."""

    @abstractmethod
    def end(self, places: Places, job_id: JobId, job: Job, end: JobEnd) -> Sequence[TxnOp]:
        """Record that a job is done, dead, cancelled or expired."""

    @abstractmethod
    def reopen(self, places: Places, job_id: JobId, job: Job) -> Sequence[TxnOp]:
        """Record that a job that has ended is enqueued again under its ID."""

    @abstractmethod
    def purge_dead(self, places: Places, job_id: JobId, job: Job) -> Sequence[TxnOp]:
        """Delete a dead job."""

    @abstractmethod
    def restore_dead(
        self, places: Places, job_id: JobId, job: Job, outcome: bytes
    ) -> Sequence[TxnOp]:
        """Undo `purge_dead`, given the job's encoded outcome."""

    def cancel_dead(self, places: Places, job_id: JobId, job: Job, lease: int) -> Sequence[TxnOp]:
        """Replace a dead job with a cancelled outcome, which has this lease."""
        return self.purge_dead(places, job_id, job)

    def purge_outcome(self, places: Places, job_id: JobId, outcome: JobOutcome) -> Sequence[TxnOp]:
        """Delete an outcome before its lease ends. All indexes are asked, as the job is gone."""
        return ()


class _TagIndex(JobIndex):
    """Its entries last as long as the job or its outcome; see `tag_index` and `tagged_parents`."""

    field = "tags"

    @override
    def entry_fields(self, job: Job) -> Hashable:
        return tag_index.buckets_of(job.tags)

    @override
    def enqueue(self, places: Places, queue: str, rank_digit: str, job: Job) -> Sequence[Put]:
        return tag_index.build_enqueue_ops(places, queue, rank_digit, job.tags)

    @override
    def update(self, places: Places, job_id: JobId, old: Job, new: Job) -> Sequence[TxnOp]:
        if old.tags == new.tags:
            return ()
        deletions = tag_index.build_delete_ops(places, job_id, old.tags, kept=new.tags)
        return [*deletions, *tag_index.build_put_ops(places, job_id, new.tags)]

    @override
    def can_update(self, old: Job, new: Job) -> bool:
        return True

    @override
    def move(self, places: Places, old_id: JobId, new_id: JobId, job: Job) -> Sequence[TxnOp]:
        return [*self.withdraw(places, old_id, job), *self.reopen(places, new_id, job)]

    @override
    def withdraw(self, places: Places, job_id: JobId, job: Job) -> Sequence[DeleteRange]:
        return tag_index.build_delete_ops(places, job_id, job.tags)

    @override
    def end(self, places: Places, job_id: JobId, job: Job, end: JobEnd) -> Sequence[TxnOp]:
        records = tagged_parents.build_record_ops(places, job_id, job.tags, end.outcome)
        if end.outcome.state is State.DEAD:
            return records
        return [*self._last_as_outcome(places, job_id, job, end.lease), *records]

    @override
    def reopen(self, places: Places, job_id: JobId, job: Job) -> Sequence[TxnOp]:
        return tag_index.build_put_ops(places, job_id, job.tags)

    @override
    def purge_dead(self, places: Places, job_id: JobId, job: Job) -> Sequence[TxnOp]:
        return self.withdraw(places, job_id, job)

    @override
    def restore_dead(
        self, places: Places, job_id: JobId, job: Job, outcome: bytes
    ) -> Sequence[TxnOp]:
        return self.reopen(places, job_id, job)

    @override
    def cancel_dead(self, places: Places, job_id: JobId, job: Job, lease: int) -> Sequence[TxnOp]:
        return self._last_as_outcome(places, job_id, job, lease)

    @override
    def purge_outcome(self, places: Places, job_id: JobId, outcome: JobOutcome) -> Sequence[TxnOp]:
        # The previous release has written no records.
        records = tagged_parents.build_record_ops(places, job_id, outcome.tags, outcome)
        return [*tag_index.build_delete_ops(places, job_id, outcome.tags), *records]

    def _last_as_outcome(
        self, places: Places, job_id: JobId, job: Job, lease: int
    ) -> Sequence[TxnOp]:
        if job.result_ttl_ms:
            return tag_index.build_put_ops(places, job_id, job.tags, lease)
        return self.withdraw(places, job_id, job)


class _PartitionIndex(JobIndex):
    """The record of a success or an expiry remains for conditions; see `partition_records`."""

    field = "partition"

    @override
    def enqueue(self, places: Places, queue: str, rank_digit: str, job: Job) -> Sequence[Put]:
        return [partition_records.add_record(places, queue, job)]

    @override
    def move(self, places: Places, old_id: JobId, new_id: JobId, job: Job) -> Sequence[TxnOp]:
        return ()  # the key of the record has the job's first queue, and no priority

    @override
    def withdraw(self, places: Places, job_id: JobId, job: Job) -> Sequence[DeleteRange]:
        return [partition_records.delete_record(places, job_id, job)]

    @override
    def end(self, places: Places, job_id: JobId, job: Job, end: JobEnd) -> Sequence[TxnOp]:
        state = end.outcome.state
        record = end.partition_record or partition_records.record_end(places, job_id, job, state)
        if state is State.DONE:
            return [record]
        return [record, partition_records.delete_version(places, job_id, job)]

    @override
    def reopen(self, places: Places, job_id: JobId, job: Job) -> Sequence[TxnOp]:
        record = partition_records.record_retry(places, job_id, job)
        return [record, partition_records.delete_mark(places, job_id, job)]

    @override
    def purge_dead(self, places: Places, job_id: JobId, job: Job) -> Sequence[TxnOp]:
        deletion = partition_records.delete_record(places, job_id, job)
        return [deletion, partition_records.delete_mark(places, job_id, job)]

    @override
    def restore_dead(
        self, places: Places, job_id: JobId, job: Job, outcome: bytes
    ) -> Sequence[TxnOp]:
        return [partition_records.record_end(places, job_id, job, State.DEAD)]


class _GroupIndex(JobIndex):
    """The open and the ended jobs of a group. A pipeline or a parent deletes its own groups."""

    field = "group"

    @override
    def enqueue(self, places: Places, queue: str, rank_digit: str, job: Job) -> Sequence[Put]:
        stem = f"{queue}:{rank_digit}".encode()
        return [ops.put(places.group_open(job.group) + stem, same_sequence=True)]

    @override
    def move(self, places: Places, old_id: JobId, new_id: JobId, job: Job) -> Sequence[TxnOp]:
        raise AssertionError("`moves` refuses the jobs of a group")

    @override
    def withdraw(self, places: Places, job_id: JobId, job: Job) -> Sequence[DeleteRange]:
        return [ops.delete(places.group_open(job.group) + job_id.encode())]

    @override
    def end(self, places: Places, job_id: JobId, job: Job, end: JobEnd) -> Sequence[TxnOp]:
        outcome = end.outcome
        encoded_id = job_id.encode()
        open_key = places.group_open(job.group) + encoded_id
        ended_key = places.group_ended(job.group) + encoded_id
        if job.is_durable and not is_interrupted(job, outcome):
            job = mark_restarted(job)  # for the copy
        operations = build_record_ops(places, job_id, job, outcome) if job._stage_note else []
        if job.has_parent:
            # The parent deletes its group when it no longer needs the outcomes. The condition keeps
            # a child that finishes later from leaving an outcome that nobody would delete.
            steps: list[TxnOp] = [ops.put(ended_key, encode_outcome(outcome)), ops.delete(open_key)]
            if is_interrupted(job, outcome):
                steps.append(ops.put(places.group_kept(job.group) + encoded_id, encode_job(job)))
            return [*operations, ops.txn([ops.exists(open_key)], steps)]
        # Outcomes of pipeline jobs are deleted with the pipeline, and those of dead jobs when they
        # are replayed or purged.
        lease = 0 if job.is_staged or outcome.state is State.DEAD else end.lease
        operations.append(ops.delete(open_key))
        operations.append(ops.put(ended_key, encode_outcome(outcome), lease=lease))
        if outcome.state in (State.CANCELLED, State.EXPIRED):
            copy = encode_job(job) if end.keeps_copy else b""  # empty keys are counted too
            operations.append(ops.put(places.group_kept(job.group) + encoded_id, copy, lease=lease))
        if job.is_staged and outcome.state is State.DONE:
            return operations
        # Whoever may write a queue can name any group in a job. For a stage, the worker has checked
        # that before the run.
        return [ops.txn([ops.exists(open_key)], operations)]

    @override
    def reopen(self, places: Places, job_id: JobId, job: Job) -> Sequence[TxnOp]:
        encoded_id = job_id.encode()
        ended_key = places.group_ended(job.group) + encoded_id
        steps = ops.put(places.group_open(job.group) + encoded_id), ops.delete(ended_key)
        if job.has_parent:  # one that has deleted its group no longer waits, so do not recreate it
            return [ops.txn([ops.exists(ended_key)], steps)]
        return [*steps, ops.delete(places.group_kept(job.group) + encoded_id)]

    @override
    def purge_dead(self, places: Places, job_id: JobId, job: Job) -> Sequence[TxnOp]:
        if job.is_staged or job.has_parent:
            return ()
        return [ops.delete(places.group_ended(job.group) + job_id.encode())]

    @override
    def restore_dead(
        self, places: Places, job_id: JobId, job: Job, outcome: bytes
    ) -> Sequence[TxnOp]:
        return [ops.put(places.group_ended(job.group) + job_id.encode(), outcome)]


class _FamilyIndex(JobIndex):
    """A job that did not succeed is counted until its family is deleted; see `families.index`."""

    field = "_spawned_in"

    @override
    def entry_fields(self, job: Job) -> Hashable:
        return job._spawned_in, job._lineage.is_background

    @override
    def enqueue(self, places: Places, queue: str, rank_digit: str, job: Job) -> Sequence[Put]:
        return family_index.build_enqueue_ops(places, job, f"{queue}:{rank_digit}".encode())

    @override
    def wait_for_retry(self, places: Places, job_id: JobId, job: Job) -> Sequence[TxnOp]:
        cause = last_failure(job).cause
        return [family_index.build_retrying_op(places, job_id.encode(), job, cause)]

    @override
    def can_update(self, old: Job, new: Job) -> bool:
        return old._spawned_in == new._spawned_in

    @override
    def move(self, places: Places, old_id: JobId, new_id: JobId, job: Job) -> Sequence[TxnOp]:
        return [family_index.build_move_op(places, old_id, new_id, job)]

    @override
    def withdraw(self, places: Places, job_id: JobId, job: Job) -> Sequence[DeleteRange]:
        return family_index.build_withdraw_ops(places, job_id.encode(), job)

    @override
    def end(self, places: Places, job_id: JobId, job: Job, end: JobEnd) -> Sequence[TxnOp]:
        return [family_index.build_end_op(places, job_id.encode(), job, end.outcome)]

    @override
    def reopen(self, places: Places, job_id: JobId, job: Job) -> Sequence[TxnOp]:
        return [family_index.build_reopen_op(places, job_id.encode(), job)]

    @override
    def purge_dead(self, places: Places, job_id: JobId, job: Job) -> Sequence[TxnOp]:
        return ()  # without its entry, the job would count as a success

    @override
    def restore_dead(
        self, places: Places, job_id: JobId, job: Job, outcome: bytes
    ) -> Sequence[TxnOp]:
        return ()

    @override
    def cancel_dead(self, places: Places, job_id: JobId, job: Job, lease: int) -> Sequence[TxnOp]:
        return [family_index.build_cancel_dead_op(places, job_id.encode(), job)]


TAGS = _TagIndex()
FAMILIES = _FamilyIndex()
INDEXES = (TAGS, _PartitionIndex(), _GroupIndex(), FAMILIES)
_get_index_fields = attrgetter(*(index.field for index in INDEXES))


def indexes_of(job: Job) -> Iterator[JobIndex]:
    """Return the indexes that list a job; none for a plain job."""
    return compress(INDEXES, _get_index_fields(job))
