"""Reads quotas, and measures their usage from the keys of the jobs: no counter can drift.

- For a queue without a quota, `enqueue` makes no additional request. With a quota, a producer
  measures the usage once a second, and more often when the quota is nearly full.
- A user who can read only some queues cannot measure the quota `space` directly. For the other
  queues, the producer uses a report that the steward updates up to once a second. While no worker
  is running, the report is not updated, so the producer sees only the growth of its own queues.
"""

from collections.abc import Collection, Mapping

import msgspec

from coord.client import ops
from coord.errors import ErrorCode, Refused
from coord.protocol.requests import Range, RangeReply, Reply, SizeReply
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import QuotaExceeded
from coord.workers.jobs.keys import Places
from coord.workers.jobs.queue_names import permitted_queues, stored_queues
from coord.workers.jobs.quota import (
    QUEUE_PREFIX,
    SPACE,
    Quota,
    QuotaView,
    Usage,
    decode_quota,
    quotas_over,
)
from coord.workers.jobs.role_fallback import if_permitted


async def read_quotas(client: KeyStore, places: Places) -> tuple[dict[str, Quota], int]:
    """Return the quotas by name, and the revision of the read.

    Raises:
        Refused: the user may not read them, and so cannot know that there are none.
    """
    prefix = places.quota("")
    try:
        reply = await client.get(prefix, prefix=True)
    except Refused as error:
        _add_grant_hint(error, places.quotas)
        raise
    return {
        kv.key.removeprefix(prefix).decode(errors="replace"): quota
        for kv in reply.kvs
        if (quota := decode_quota(kv.value))
    }, reply.revision


def _add_grant_hint(error: Refused, needed_prefix: bytes) -> None:
    """If `error` is a denied permission, add the command that grants it to the message."""
    if error.code is ErrorCode.PERMISSION_DENIED:
        grant = f"coord role grant ROLE read --prefix {needed_prefix.decode(errors='replace')}"
        error.args = (f"{error}; enqueuing requires read access to the quotas: {grant}",)


async def read_views(
    client: KeyStore, places: Places, quotas: Mapping[str, Quota]
) -> tuple[QuotaView, ...]:
    """Return the quotas with their usage, skipping any whose usage the user may not read."""

    async def read_view(name: str) -> QuotaView | None:
        with if_permitted():
            return await _read_view(client, places, name, quotas[name])
        return None

    return tuple(filter(None, await with_each(list(quotas), read_view)))


async def refuse_if_full(client: KeyStore, places: Places, queues: Collection[str]) -> None:
    """Raise QuotaExceeded if a quota over one of these queues is full."""
    quotas, _ = await read_quotas(client, places)
    applicable_quotas = {
        name: quotas[name] for queue in sorted(queues) for name in quotas_over(queue, quotas)
    }

    async def read_view(name: str) -> QuotaView:
        try:
            return await _read_view(client, places, name, applicable_quotas[name])
        except Refused as error:
            _add_grant_hint(error, places.space)
            raise

    for quota_view in await with_each(list(applicable_quotas), read_view):
        if quota_view.is_full:
            raise QuotaExceeded(quota_view.name, quota_view.quota)


async def _read_view(client: KeyStore, places: Places, name: str, quota: Quota) -> QuotaView:
    usage = await measure(client, places, name, quota)
    return QuotaView(name, quota, usage.jobs, usage.size_bytes)


async def measure(client: KeyStore, places: Places, name: str, quota: Quota) -> Usage:
    """Return the usage of a quota.

    A user who may not read all queues measures its own, and takes the others from the
    steward's last report.
    """
    if name != SPACE:
        return await measure_queue(client, places, name.removeprefix(QUEUE_PREFIX), quota)
    all_queues = None
    with if_permitted():
        all_queues = await stored_queues(client, places)
    usages = await read_report(client, places) if all_queues is None else {}
    readable_queues = await permitted_queues(client, places) if all_queues is None else all_queues
    usages |= await measure_queues(client, places, readable_queues, quota)
    return sum(usages.values(), Usage())


async def read_report(client: KeyStore, places: Places) -> dict[str, Usage]:
    """Return the usage of each queue as the steward has last reported it."""
    kv = only(await client.get(places.quota_usage))
    try:
        return msgspec.json.decode(kv.value, type=dict[str, Usage]) if kv else {}
    except UNREADABLE:
        return {}  # the steward replaces it


async def measure_queues(
    client: KeyStore, places: Places, queues: Collection[str], quota: Quota
) -> dict[str, Usage]:
    """Measure how much of a quota each of the queues uses."""
    names = sorted(queues)
    usages = await with_each(names, lambda queue: measure_queue(client, places, queue, quota))
    return dict(zip(names, usages, strict=True))


async def measure_queue(
    client: KeyStore, places: Places, queue: str, quota: Quota, *, with_pending: bool = True
) -> Usage:
    """Measure how much of a quota the unfinished jobs of a queue use.

    Pending spawns are stored as delayed jobs, and most are duplicates that are about to be dropped.
    `with_pending=False` subtracts them. The result is then a lower bound, because the index of
    pending spawns does not separate the queues.
    """
    queue_keys = places.queue(queue)
    spawn_prefixes = () if with_pending else (places.spawns,)
    prefixes = (
        queue_keys.later,
        queue_keys.parked,
        queue_keys.ready,
        queue_keys.held,
        *spawn_prefixes,
    )
    later, *others = await measure_prefixes(client, prefixes, quota)
    if not with_pending:
        jobs = max(later.jobs - others.pop().jobs, 0)
        later = Usage(jobs, later.size_bytes * jobs // max(later.jobs, 1))
    return sum(others, later)


async def measure_prefixes(
    client: KeyStore, prefixes: Collection[bytes], quota: Quota
) -> list[Usage]:
    """Count the keys under each prefix at one revision; also their bytes if the quota needs it."""
    reads = [
        Range(prefix, ops.prefix_end(prefix), count_only=True, size=quota.max_bytes > 0)
        for prefix in prefixes
    ]
    pages = (await client.txn(success=reads)).replies
    return [
        await _measure_range(client, read, page) for read, page in zip(reads, pages, strict=True)
    ]


async def _measure_range(client: KeyStore, read: Range, page: Reply) -> Usage:
    """Return the usage of a range, given the first reply to its read."""
    assert isinstance(page, RangeReply | SizeReply)
    jobs = page.count
    size_bytes = 0
    while isinstance(page, SizeReply):
        size_bytes += page.size_bytes
        if not page.next_key:
            break
        next_read = msgspec.structs.replace(read, key=page.next_key)
        (page,) = (await client.txn(success=[next_read])).replies
    return Usage(jobs, size_bytes)
