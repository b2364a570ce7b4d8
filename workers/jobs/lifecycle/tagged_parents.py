"""The records that lead from a tag to the descendants of a job that is gone. No I/O.

    group/@spawned/tagged/BUCKET/ID   this job has started others   value: TaggedParent

BUCKET is as in `tag_index`. The transaction that ends the job writes its records, and the steward
deletes them when no descendant can run any more. The previous release ignores them, so they are
written at every format level.
"""

from collections import defaultdict
from typing import ClassVar

import msgspec

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.workers.jobs.families.index import FamilyKeys
from coord.workers.jobs.fields.lineage import Branch
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.tag_index import Tags, buckets_of, buckets_to_read


class TaggedParent(msgspec.Struct, frozen=True):
    """The fields of an outcome that a cancellation by tag needs; `tags` are those of the bucket."""

    since: ClassVar[int] = 10
    name: str
    tags: Tags
    created_unix_ms: int
    branch: Branch


def decode_tagged_parent(value: bytes) -> TaggedParent:
    """Decode a stored record."""
    return msgspec.json.decode(value, type=TaggedParent)


def tagged_parents_prefix(places: Places, bucket: bytes = b"") -> bytes:
    """Return the prefix of all records, or of those in one bucket."""
    return FamilyKeys(places).folder("tagged") + bucket


def build_record_ops(places: Places, job_id: JobId, tags: Tags, outcome: JobOutcome) -> list[TxnOp]:
    """Build the operations that record a job with these tags, if it may have started others."""
    if outcome._branch is None or not (buckets := buckets_of(tags)):
        return []
    tags_by_bucket = defaultdict[bytes, list[str]](list)
    for tag in tags:
        for bucket in filter(buckets.__contains__, buckets_to_read(tag)):
            tags_by_bucket[bucket].append(tag)
    puts = [
        ops.put(
            tagged_parents_prefix(places, bucket) + job_id.encode(),
            msgspec.json.encode(
                TaggedParent(outcome.name, tuple(some), outcome.created_unix_ms, outcome._branch)
            ),
        )
        for bucket, some in tags_by_bucket.items()
    ]
    # The condition lets `role_fallback` omit the records.
    return [ops.txn([ops.missing(puts[0].key)], puts)]
