"""Finds the job functions whose data fills a disk.

Reading all jobs would take too long. Members know the size of any range of keys, so this picks keys
at equal distances in bytes, and reads only those.
"""

import re
from collections import Counter
from collections.abc import AsyncIterator, Sequence

from coord.client import ops
from coord.doctor.cluster_findings import is_disk_filling
from coord.doctor.finding import Finding, Subject, note
from coord.doctor.members import Member, statuses_of
from coord.protocol.requests import Range, SizeReply, SortOrder
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import ask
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
    end = ops.prefix_end(start)
    share_bytes = await _read_size_bytes(job_space.client, start, end) // SAMPLES
    offsets = [number * share_bytes + share_bytes // 2 for number in range(SAMPLES)]
    usage = Counter[tuple[str, str]]()
    async for key, count in _find_keys_at(job_space.client, start, end, offsets):
        if owner := await _find_owner(job_space, key):
            usage[owner] += count * share_bytes
    return usage


async def _find_keys_at(
    client: KeyStore, start: bytes, end: bytes, offsets: list[int]
) -> AsyncIterator[tuple[bytes, int]]:
    """Yield the keys at some byte offsets of a range, each with its number of offsets."""
    ranges = [(start, end, offsets)]
    while ranges:
        start, end, offsets = ranges.pop()
        first = await _read_edge_key(client, start, end, SortOrder.NONE)
        last = await _read_edge_key(client, start, end, SortOrder.DESCEND)
        if first is None or last is None:
            continue  # the keys were deleted meanwhile
        if first >= last:
            yield first, len(offsets)
            continue
        middle = _key_between(first, last)
        lower_bytes = await _read_size_bytes(client, first, middle)
        if lower := [offset for offset in offsets if offset < lower_bytes]:
            ranges.append((first, middle, lower))
        if upper := [offset - lower_bytes for offset in offsets if offset >= lower_bytes]:
            ranges.append((middle, ops.key_after(last), upper))


def _key_between(first: bytes, last: bytes) -> bytes:
    """Return a key that is above `first` and not above `last`."""
    for position, (low, high) in enumerate(zip(first, last, strict=False)):
        if low != high:
            return last[:position] + bytes([(low + high + 1) // 2])
    return ops.key_after(first)


async def _read_edge_key(
    client: KeyStore, start: bytes, end: bytes, order: SortOrder
) -> bytes | None:
    """Return the first key of a range in the given order; None if the range is empty."""
    reply = await ask(client, Range(start, end, limit=1, sort_order=order, keys_only=True))
    return reply.kvs[0].key if reply.kvs else None


async def _read_size_bytes(client: KeyStore, start: bytes, end: bytes) -> int:
    size_bytes = 0
    while start:
        (reply,) = (await client.txn(success=[Range(start, end, size=True)])).replies
        assert isinstance(reply, SizeReply)
        size_bytes += reply.size_bytes
        start = reply.next_key
    return size_bytes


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
