"""The index of jobs by tag. No I/O.

    queue/Q/left/@tag/BUCKET/ITEM   the job may have a tag with this hash

Every role that can enqueue into a queue may write under its ``left/``. An entry is written with its
job, and lasts as long as the job or its outcome. It is only a hint, so readers check each job.

The index is complete for the jobs that were enqueued after `Places.tags_indexed` was created.
"""

import hashlib
from collections.abc import Iterable
from functools import lru_cache

from coord.client import ops
from coord.protocol.requests import DeleteRange, Put, TxnOp
from coord.workers.jobs.job import JobId
from coord.workers.jobs.keys import Places

BUCKETS_MAX = 8  # of one job, so that its entries fit into every transaction
ENTRY_BYTES = 256  # in a request, at most
_MANY_TAGS = b"many/"  # the only bucket of a job with more tags; every lookup reads it
# All jobs of a scheduled run have these, so entries would slow down large fan-outs.
_NOT_INDEXED = ("schedule:", "due:")
_HASH_CHARS = 16

type Tags = tuple[str, ...]


@lru_cache(maxsize=4096)
def buckets_of(tags: Tags) -> tuple[bytes, ...]:
    """Return the buckets that list a job with these tags, each with a final slash."""
    buckets = {_bucket_of(tag): None for tag in tags if not tag.startswith(_NOT_INDEXED)}
    return tuple(buckets) if len(buckets) <= BUCKETS_MAX else (_MANY_TAGS,)


def buckets_to_read(tag: str) -> tuple[bytes, ...]:
    """Return the buckets that list the jobs with a tag; () if the index omits the tag."""
    return () if tag.startswith(_NOT_INDEXED) else (_bucket_of(tag), _MANY_TAGS)


def build_enqueue_ops(places: Places, queue: str, rank_digit: str, tags: Tags) -> list[Put]:
    """Build the entries of the job that the preceding sequenced put creates."""
    index = places.queue(queue).tags
    rank = rank_digit.encode()
    return [ops.put(index + bucket + rank, same_sequence=True) for bucket in buckets_of(tags)]


def build_put_ops(places: Places, job_id: JobId, tags: Tags, lease: int = 0) -> list[TxnOp]:
    """Build the entries of a job whose ID is known; `lease` is that of its outcome."""
    return [ops.put(key, lease=lease) for key in _keys_of(places, job_id, buckets_of(tags))]


def build_delete_ops(
    places: Places, job_id: JobId, tags: Tags, kept: Tags = ()
) -> list[DeleteRange]:
    """Build the operations that delete a job's entries, except for those of the `kept` tags."""
    buckets = (bucket for bucket in buckets_of(tags) if bucket not in buckets_of(kept))
    return list(map(ops.delete, _keys_of(places, job_id, buckets)))


def _keys_of(places: Places, job_id: JobId, buckets: Iterable[bytes]) -> list[bytes]:
    index = places.queue(job_id.queue).tags
    return [index + bucket + job_id.item.encode() for bucket in buckets]


def _bucket_of(tag: str) -> bytes:
    digest = hashlib.sha256(tag.encode(errors="surrogatepass")).hexdigest()
    return digest[:_HASH_CHARS].encode() + b"/"
