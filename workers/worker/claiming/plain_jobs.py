"""Decides once, when a job is claimed, whether the worker must check it for features. No I/O.

A plain job has its first claim, may be retried, and stores only the fields that are listed here.
So a job with a new field or header gets all checks, unless somebody adds that to the list.
"""

import msgspec
from msgspec import Raw

from coord.protocol.model import KeyValue
from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.jobs.fields.headers import MODULE
from coord.workers.jobs.job import Job
from coord.workers.worker.held_job import NO_JOB

_PLAIN_HEADERS = frozenset({MODULE})
_ABSENT = Raw()


class _PlainFields(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """The fields of `Job` that need no check. Defaults are not stored, so they need no mention."""

    name: Raw
    args: Raw = _ABSENT
    headers: Raw = _ABSENT
    checked: Raw = _ABSENT
    _type_notes: Raw = _ABSENT
    created_unix_ms: Raw = _ABSENT
    due_unix_ms: Raw = _ABSENT
    attempts_max: Raw = _ABSENT
    backoff: Raw = _ABSENT
    retry_for_ms: Raw = _ABSENT
    soft_limit_ms: Raw = _ABSENT
    hard_limit_ms: Raw = _ABSENT
    result_ttl_ms: Raw = _ABSENT


_decode_plain = msgspec.json.Decoder(_PlainFields).decode


def is_plain(job: Job, kv: KeyValue) -> bool:
    """Tell whether the job of a claimed key needs no check of its own, and is in no index."""
    try:
        _decode_plain(kv.value)  # much faster than looking at each field of `job`
    except UNREADABLE:  # it has another field, or is stored as msgpack
        return False
    return (
        kv.claims == 1
        and job.attempts_max > 1
        and job.name != NO_JOB
        and _PLAIN_HEADERS.issuperset(job.headers)
        and not job.is_durable
    )
