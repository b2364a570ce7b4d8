"""Finds the unfinished members that run or are delayed, without reading all entries of the index.

Each queue of a family costs a few requests, however many members it has.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, SortOrder
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import Pages, ask, read_each, read_keys
from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.families.index import job_id_in
from coord.workers.jobs.job import Job, decode_job
from coord.workers.jobs.keys import Places, QueueKeys

QUEUES_MAX = 20  # of each index; the members in further queues are ignored
PAGE_KEYS = 5_000
SAMPLE_KEYS = 100  # from each end of a range


class QueueMembers(NamedTuple):
    """The unfinished members in one queue.

    Attributes:
        keys: the keys of the queue.
        stem: the prefix of their entries, which their items follow.
        held: the keys of those that run.
    """

    keys: QueueKeys
    stem: bytes
    held: list[bytes]


class Delays(NamedTuple):
    """How delays affect the unfinished members. With many delayed jobs, it is based on a sample.

    Attributes:
        jobs: how many of them wait for a time.
        last_due_unix_ms: the latest of those times; 0 for none.
        ended_unix_ms: when the delay ended for the members that run now or next; 0 for no delay.
        awaits_signal: whether one of them waits for a signal, which may come at any time.
    """

    jobs: int
    last_due_unix_ms: int
    ended_unix_ms: int
    awaits_signal: bool


async def read_by_queue(
    client: KeyStore, places: Places, prefixes: Iterable[bytes]
) -> list[QueueMembers]:
    """Return the queues of the jobs whose ID follows one of the prefixes, with those that run.

    This reads the held jobs of their queues, which are few, and not the entries, which may be many.
    """
    queues = []
    for prefix in prefixes:
        start = prefix
        end = ops.prefix_end(prefix)
        for _ in range(QUEUES_MAX):
            entry = only(await ask(client, ops.get(start, range_end=end, limit=1, keys_only=True)))
            if entry is None:
                break
            queue = job_id_in(entry).queue
            members = QueueMembers(places.queue(queue), prefix + f"{queue}:".encode(), [])
            async for page in Pages(client, members.keys.held, limit=PAGE_KEYS, keys_only=True):
                entries = await read_keys(client, [members.stem + _item(kv) for kv in page.kvs])
                members.held.extend(
                    kv.key for kv, own in zip(page.kvs, entries, strict=True) if own
                )
            queues.append(members)
            start = ops.prefix_end(members.stem)
    return queues


async def read_delays(
    client: KeyStore, queues: Iterable[QueueMembers], families: Sequence[str], now_unix_ms: int
) -> Delays:
    """Return the delays of the members of some families, given their queues."""
    delayed_count = 0
    delayed: list[Job] = []
    started: list[Job] = []
    for members in queues:
        keys = members.keys
        entries, _ = await _read_ends(client, members.stem, ops.prefix_end(members.stem))
        if not entries:
            continue
        first = min(entries)
        # This range also has other jobs, so the entries are sampled too.
        items, count = await _read_ends(
            client, keys.later + first, keys.later + max(entries) + b"\0"
        )
        sampled = await _read_members(client, [keys.later + item for item in items], families)
        extra_items = entries - items if count > len(items) else ()
        extra = await _read_members(client, [keys.later + item for item in extra_items], families)
        in_future = sum(_is_delayed(job, now_unix_ms) for job in sampled)
        delayed_count += count * in_future // max(1, len(items))
        delayed += sampled + extra
        heads = [*members.held[:1], keys.ready + first, keys.parked + first]
        started += await _read_members(client, heads, families)
    times = [job.due_unix_ms for job in delayed if _is_delayed(job, now_unix_ms)]
    return Delays(
        jobs=max(delayed_count, len(times)),
        last_due_unix_ms=max(times, default=0),
        ended_unix_ms=min(map(_find_first_due_unix_ms, started), default=0),
        awaits_signal=any(job.signals for job in delayed),
    )


def _is_delayed(job: Job, now_unix_ms: int) -> bool:
    """Tell whether a job waits for a time. The pace covers waits for a turn, or for children."""
    return now_unix_ms < job.due_unix_ms < UNIX_MS_MAX and not job._current_turn


def _find_first_due_unix_ms(job: Job) -> int:
    """Return the time to which its parent has delayed a job; 0 for none, or if a retry hides it."""
    may_have_delay = job._lineage.is_background or job.has_parent
    return job.due_unix_ms if may_have_delay and not job.was_started else 0


async def _read_ends(client: KeyStore, start: bytes, end: bytes) -> tuple[set[bytes], int]:
    """Return the first and the last items of a range, and the number of all its keys."""
    reads: list[Range] = [
        ops.get(start, range_end=end, limit=SAMPLE_KEYS, keys_only=True, sort_order=order)
        for order in (SortOrder.ASCEND, SortOrder.DESCEND)
    ]
    reads.append(ops.get(start, range_end=end, count_only=True))
    oldest, newest, total = await read_each(client, reads)
    return {*map(_item, (*oldest.kvs, *newest.kvs))}, total.count


async def _read_members(
    client: KeyStore, keys: Sequence[bytes], families: Sequence[str]
) -> list[Job]:
    jobs = (decode_job(kv.value) for kv in await read_keys(client, sorted(keys)) if kv)
    return [job for job in jobs if job and job._spawned_in in families]


def _item(kv: KeyValue) -> bytes:
    """Return the item at the end of a job's key or of an entry."""
    return kv.key.rpartition(b"/")[2].rpartition(b":")[2]
