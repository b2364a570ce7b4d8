"""A fan-out: spawned jobs that are too many for the transaction that completes their parent.

They take the same path as a large list in a pipeline. The child packs them into pages. The worker
writes those under its lease, and the transaction that completes the parent keeps them and adds a
`FanOut`. The steward then enqueues one batch per transaction, which also advances the cursor. So
the jobs exist only if the parent has succeeded, and no crash loses or repeats one.

A page is a msgpack list of batches, and a batch is a zlib-compressed msgpack list of `PagedJob`.

If a scheduled job spawns many jobs with the same function, queue, priority and limits, and no
delay, only about 3,000 are in the queue at a time. Other jobs of that queue or limit therefore do
not wait for all of them. Otherwise all are enqueued, and a stop takes longer to return.
"""

import zlib
from collections.abc import Container, Iterator, Sequence
from itertools import groupby

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.limits import KIB, MIB
from coord.protocol.requests import Put, TxnOp
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.families.index import FamilyKeys, FanOut
from coord.workers.jobs.fields.names import PIPELINE_GROUPS, SPAWNING_QUEUE
from coord.workers.jobs.job import JobId, decode_job, encode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.indexes import indexes_of
from coord.workers.jobs.operations.bulk_enqueue import build_foreach_ops
from coord.workers.jobs.operations.enqueue import build_enqueue_txn, limited
from coord.workers.jobs.operations.filling import filling_prefix
from coord.workers.jobs.operations.spawns import build_spawn_ops

JOBS_MAX = 2_000_000
BYTES_MAX = 256 * MIB  # compressed; one transaction must be able to keep all pages
QUEUES_MAX = 500  # one transaction marks them all
PAGE_BYTES = 768 * KIB
BATCH_JOBS = 400


class PagedJob(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A job in a page; `value` is the encoded `Job`."""

    queue: str
    priority: int
    value: bytes
    when_taken: WhenTaken
    wait_max_ms: int

    def decode(self) -> NewJob:
        """Return the job to enqueue."""
        job = decode_job(self.value)
        assert job is not None, "a child encoded it"
        return NewJob(self.queue, job, self.priority, self.when_taken, self.wait_max_ms)


_batch_decoder = msgspec.msgpack.Decoder(list[PagedJob])


def encode_batch(jobs: Sequence[PagedJob]) -> bytes:
    """Encode the jobs that one transaction can enqueue."""
    return zlib.compress(msgspec.msgpack.encode(jobs), 1)


def decode_batch(batch: bytes) -> list[PagedJob]:
    """Decode one element of a page."""
    return _batch_decoder.decode(zlib.decompress(batch))


def decode_page(page: bytes) -> list[bytes]:
    """Return the batches of a page."""
    return msgspec.msgpack.decode(page, type=list[bytes])


def build_start_ops(places: Places, family: str, fan_out: FanOut) -> list[TxnOp]:
    """Build the operations that hand a fan-out to the steward when its parent completes."""
    key = FamilyKeys(places).fan_outs(family) + fan_out.parent.encode()
    group_entries = [ops.put(entry) for entry in _list_group_entries(places, fan_out)]
    return [
        ops.put(key, msgspec.json.encode(fan_out)),
        build_mark_op(places, fan_out),
        *group_entries,
    ]


def build_finish_ops(places: Places, key: bytes, fan_out: FanOut) -> list[TxnOp]:
    """Build the operations that delete a fan-out with all its keys."""
    return [
        ops.delete(key),
        ops.delete(FamilyKeys(places).pages(fan_out.parent, fan_out.token), prefix=True),
        build_unmark_op(places, fan_out),
        *map(ops.delete, _list_group_entries(places, fan_out)),
    ]


def _list_group_entries(places: Places, fan_out: FanOut) -> list[bytes]:
    """Return the entry that keeps the parent's group open until the last job has its own."""
    name = f"{fan_out.parent}+"
    if fan_out.group.startswith(PIPELINE_GROUPS):  # whose readers expect the form of a job's ID
        name = JobId(SPAWNING_QUEUE, JobId.parse(fan_out.parent).item)
    return [places.group_open(fan_out.group) + name.encode()] * bool(fan_out.group)


def build_mark_op(places: Places, fan_out: FanOut) -> TxnOp:
    """Build the operation that tells gates that more jobs are coming; see `filling`."""
    prefix = _marks_prefix(places, fan_out)
    marks = [ops.put(prefix + queue.encode(), f"{queue}/") for queue in fan_out.functions]
    return ops.txn([ops.missing(prefix, prefix=True)], marks)


def build_unmark_op(places: Places, fan_out: FanOut) -> TxnOp:
    """Build the operation that lets gates open without the rest of a fan-out."""
    return ops.delete(_marks_prefix(places, fan_out), prefix=True)


def _marks_prefix(places: Places, fan_out: FanOut) -> bytes:
    return filling_prefix(places) + f"{fan_out.parent}/spawned/".encode()


def build_release_ops(
    places: Places, new_jobs: Sequence[NewJob], limited_queues: Container[str], now_unix_ms: int
) -> list[TxnOp]:
    """Build the operations that enqueue a batch, provided that exactly these queues have limits."""
    if any(new_job.job.unique or new_job.job.partition for new_job in new_jobs):
        return build_spawn_ops(places, new_jobs, (), now_unix_ms)
    return [*_build_bulk_ops(places, new_jobs, limited_queues, now_unix_ms)]


def _build_bulk_ops(
    places: Places, new_jobs: Sequence[NewJob], limited_queues: Container[str], now_unix_ms: int
) -> Iterator[TxnOp]:
    """Yield one operation for each sequence of jobs that have the same index entries."""
    for _, equal_jobs in groupby(new_jobs, _get_indexed_fields):
        first, *others = equal_jobs
        jobs = [new_job.job for new_job in (first, *others)]
        if first.queue in limited_queues:
            first = limited(first)
            jobs = [replace(job, limits=first.job.limits) for job in jobs]
        txn = build_enqueue_txn(places, first, now_unix_ms)
        assert all(type(op) is Put for op in txn.ops)
        yield ops.txn((), [*build_foreach_ops(txn, tuple(map(encode_job, jobs)))])


def _get_indexed_fields(new_job: NewJob) -> tuple[object, ...]:
    """Return the fields from which `transitions.enqueue` builds the index entries of a job."""
    job = new_job.job
    times = job.due_unix_ms, job.expires_unix_ms
    entries = {index: index.entry_fields(job) for index in indexes_of(job)}
    return new_job.queue, new_job.priority, job.limits, times, entries
