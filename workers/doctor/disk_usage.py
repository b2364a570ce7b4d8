"""Finds the job functions whose data fills a disk.

Reading all jobs would take too long. Members know the size of any range of keys, so this picks keys
at equal distances in bytes, and reads only those. A member whose disk fills is often overloaded, so
all keys are searched concurrently: the time is that of one search, about 30 round trips.
"""

import asyncio
import re
from collections import Counter
from collections.abc import Sequence

from coord.client import ops
from coord.doctor.cluster_findings import is_disk_filling
from coord.doctor.finding import Finding, Subject, note
from coord.doctor.members import Member, statuses_of
from coord.protocol.requests import Range, SizeReply, SortOrder
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.jobs.job import JobId, decode_job, decode_outcome
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.lookup import find
from coord.workers.jobs.quota import size_text
from coord.workers.jobs.role_fallback import if_permitted

SAMPLES = 32
USAGE_BYTES_MIN = 1024 * 1024  # less cannot be the reason for a full disk
_FINDINGS_MAX = 3
_JOB_ID = re.compile(rb"/([^/:]+):([0-9a-f]{21})(?:/|$)")
_ADVICE = {
    "finished jobs": "shorten its result_ttl, or store large results elsewhere",
    "dead jobs": "retry or delete them",
    "unfinished jobs": "add workers, or set a quota",
    "logs": "the oldest are deleted automatically; see coord job log-budget",
    "journals": "return less from its steps, or shorten its result_ttl",
}

type _KeyRange = tuple[bytes, bytes]


async def find_disk_usage(job_space: JobSpace, members: Sequence[Member]) -> tuple[Finding, ...]:
    """Return a note on each of the largest job functions, if the disk of a member is filling."""
    usage = Counter[tuple[str, str]]()
    if any(map(is_disk_filling, statuses_of(members).values())):
        with if_permitted():
            usage = await estimate_usage(job_space)
    return tuple(
        note(
            Subject("disk", "space"),
            f"the {kind} of the function {function} take about {size_text(size_bytes)} before"
            f" compression; {_ADVICE[kind]}",
        )
        for (function, kind), size_bytes in usage.most_common(_FINDINGS_MAX)
        if size_bytes >= USAGE_BYTES_MIN
    )


async def estimate_usage(job_space: JobSpace) -> Counter[tuple[str, str]]:
    """Return the estimated bytes of a space, by job function and kind of data."""
    start = job_space.places.space
    space = start, ops.prefix_end(start)
    size_bytes, first, last = await _read_size_and_edges(job_space.client, space, first_of=space)
    share_bytes = size_bytes // SAMPLES
    offsets = [number * share_bytes + share_bytes // 2 for number in range(SAMPLES)]
    counts = await _find_keys_at(job_space.client, first, last, offsets)
    owners = await asyncio.gather(*(_find_owner(job_space, key) for key in counts))
    usage = Counter[tuple[str, str]]()
    for owner, count in zip(owners, counts.values(), strict=True):
        if owner:
            usage[owner] += count * share_bytes
    return usage


async def _find_keys_at(
    client: KeyStore, first: bytes, last: bytes, offsets: list[int]
) -> dict[bytes, int]:
    """Return the keys at some byte offsets from `first`, each with its number of offsets."""
    if not (offsets and first and first <= last):  # the keys may have been deleted meanwhile
        return {}
    if first == last:
        return {first: len(offsets)}
    middle = _key_between(first, last)
    lower_bytes, upper_first, lower_last = await _read_size_and_edges(
        client, (first, middle), first_of=(middle, ops.key_after(last))
    )
    lower = [offset for offset in offsets if offset < lower_bytes]
    upper = [offset - lower_bytes for offset in offsets if offset >= lower_bytes]
    lower_counts, upper_counts = await asyncio.gather(
        _find_keys_at(client, first, lower_last, lower),
        _find_keys_at(client, upper_first, last, upper),
    )
    return lower_counts | upper_counts


def _key_between(first: bytes, last: bytes) -> bytes:
    """Return a key that is above `first` and not above `last`."""
    for position, (low, high) in enumerate(zip(first, last, strict=False)):
        if low != high:
            return last[:position] + bytes([(low + high + 1) // 2])
    return ops.key_after(first)


async def _read_size_and_edges(
    client: KeyStore, key_range: _KeyRange, *, first_of: _KeyRange
) -> tuple[int, bytes, bytes]:
    """Return a range's size, the first key of `first_of`, and the range's last key; b"" if none."""
    reads = [
        Range(*key_range, size=True),
        Range(*first_of, limit=1, keys_only=True),
        Range(*key_range, limit=1, sort_order=SortOrder.DESCEND, keys_only=True),
    ]
    page, *edges = (await client.txn(success=reads)).replies
    first, last = (kv.key if (kv := only(edge)) else b"" for edge in edges)
    size_bytes = 0
    while True:
        assert isinstance(page, SizeReply)
        size_bytes += page.size_bytes
        if not page.next_key:
            return size_bytes, first, last
        (page,) = (
            await client.txn(success=[Range(page.next_key, key_range[1], size=True)])
        ).replies


async def _find_owner(job_space: JobSpace, key: bytes) -> tuple[str, str] | None:
    """Return the job function that a key belongs to, and its kind of data; None for other keys."""
    places = job_space.places
    if key.startswith((places.queues, places.groups)):
        kv = only(await job_space.client.get(key))
        if kv is not None and (outcome := decode_outcome(kv.value)):
            return outcome.name, "finished jobs"
        if kv is not None and (job := decode_job(kv.value)):
            return job.name, "dead jobs" if key.split(b"/")[-2] == b"dead" else "unfinished jobs"
    kind = "logs" if key.startswith(places.log_pieces) else "journals"
    is_job_data = key.startswith((places.log_pieces, places.flows, places.streams))
    if is_job_data and (match := _JOB_ID.search(key)):
        status = await find(job_space, JobId(match[1].decode(errors="replace"), match[2].decode()))
        return None if status is None else (status.name, kind)
    return None
