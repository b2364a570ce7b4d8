"""Counts and lists dead and retrying jobs by their kind of error; see `error_kinds`.

Counting takes one request for each kind, however many jobs it has.
"""

from collections.abc import AsyncIterator, Iterable, Sequence
from itertools import pairwise

import msgspec

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import SortOrder, TxnOp
from coord.recipes.mirror import read_all
from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.jobs.error_kinds import ErrorKind, error_entry, is_retrying
from coord.workers.jobs.job import JobId
from coord.workers.jobs.listing import every_job
from coord.workers.jobs.lookup import range_replies
from coord.workers.jobs.names import check_name
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.site import Site
from coord.workers.jobs.states import State

KINDS_MAX = 200
_STATES = (State.DEAD, State.LATER)
_STEPS_MAX = 256  # in one transaction


class ErrorGroup(msgspec.Struct, frozen=True):
    """The jobs of one queue that have one kind of error.

    Attributes:
        id: the queue, a colon, and a hash of the kind.
        queue, name: the queue and the job function.
        text: the line of the error, with "#" in place of what varies.
        dead, retrying: the number of dead jobs, and of those that wait for their next attempt.
        first_unix_ms, last_unix_ms: when the first and the last of them failed.
        sample: the id of the last.
        origin: the file, function and statement that raised the error; "" if unknown.
        suspended: the number of durable jobs that wait for a fix; such a group has no others.
    """

    id: str
    queue: str
    name: str
    text: str
    dead: int
    retrying: int
    first_unix_ms: int
    last_unix_ms: int
    sample: str
    origin: str = ""
    suspended: int = 0


async def error_groups(site: Site, queue: str = "") -> list[ErrorGroup]:
    """Return up to KINDS_MAX groups of one queue or of all, the largest first."""
    places = site.places
    within = places.errors + (f"{check_name('queue', queue)}/".encode() if queue else b"")
    end, groups = ops.prefix_end(within), []
    coming = (await site.client.get(within, range_end=end, limit=1)).kvs
    for _ in range(KINDS_MAX):
        if not coming:
            break
        own, _, rest = coming[0].key.removeprefix(places.errors).decode().partition("/")
        group_id = f"{own}:{rest.partition('/')[0]}"
        reads: list[TxnOp] = []
        for place in (_place(site, group_id, state) for state in _STATES):
            reads += [
                ops.get(place, prefix=True, count_only=True),
                ops.get(place, prefix=True, limit=1),
                ops.get(place, prefix=True, limit=1, sort_order=SortOrder.DESCEND),
            ]
        reads.append(ops.get(ops.prefix_end(_prefix(site, group_id)), range_end=end, limit=1))
        *answers, following = range_replies(await site.client.txn(success=reads))
        if ends := sorted((kv for answer in answers for kv in answer.kvs), key=_unix_ms):
            kind, last = _kind(ends[0]), ends[-1]
            group = ErrorGroup(
                id=group_id,
                queue=own,
                name=kind.name,
                text=kind.text,
                dead=answers[0].count,
                retrying=answers[3].count,
                first_unix_ms=_unix_ms(ends[0]),
                last_unix_ms=_unix_ms(last),
                sample=str(_job_id(own, last.key)),
                origin=kind.origin,
            )
            groups.append(group)
        coming = following.kvs
    return sorted(groups, key=_largest_first)


async def counts_between(site: Site, group_id: str, times_unix_ms: Sequence[int]) -> list[int]:
    """Return how many jobs of a group last failed between each two of these times."""
    reads = [
        ops.get(place + b"%016x" % start, range_end=place + b"%016x" % end, count_only=True)
        for start, end in pairwise(times_unix_ms)
        for place in (_place(site, group_id, state) for state in _STATES)
    ]
    counts = [answer.count for answer in range_replies(await site.client.txn(success=reads))]
    return [dead + later for dead, later in zip(counts[::2], counts[1::2], strict=True)]


async def jobs_of(
    site: Site,
    group_id: str,
    limit: int,
    after: str = "",
    until_unix_ms: int = 0,
    *,
    state: State = State.DEAD,
) -> tuple[list[JobId], str]:
    """Return a group's DEAD or LATER jobs, oldest first, and `after` for the next; "" at the end.

    With `until_unix_ms`, jobs that failed later are left out, such as those just retried.
    """
    place = _place(site, group_id, state)
    end = place + b"%016x" % (until_unix_ms + 1) if until_unix_ms else ops.prefix_end(place)
    reply = await site.client.get(place + after.encode() + b"\0", range_end=end, limit=limit)
    ids = [_job_id(group_id.partition(":")[0], kv.key) for kv in reply.kvs]
    return ids, reply.kvs[-1].key.removeprefix(place).decode() if reply.more else ""


async def checked_groups(site: Site, queues: Iterable[str]) -> list[ErrorGroup]:
    """Return the groups of some queues, after repairing an index that does not fit their jobs.

    Older versions write no entries, or tell kinds apart in another way. A repair reads all dead and
    delayed jobs of the queue; it is left out if the user may not write.
    """
    found: list[ErrorGroup] = []
    for queue in queues:
        groups = await error_groups(site, queue)
        if not await _fit(site, queue, groups):
            with if_permitted():
                await _repair(site, queue)
            groups = await error_groups(site, queue)
        found += groups
    return sorted(found, key=_largest_first)


async def _fit(site: Site, queue: str, groups: Sequence[ErrorGroup]) -> bool:
    """Check each group's kind and its oldest retrying job, and the number of dead jobs."""
    if any(
        each.id != f"{queue}:{ErrorKind(each.name, each.text, each.origin).hash}" for each in groups
    ):
        return False  # written by 0.3.0, whose hashes cover no origin
    if len(groups) == KINDS_MAX:
        return True  # the others are unknown
    at = site.places.queue(queue)
    places = [at.dead, *(_place(site, each.id, State.DEAD) for each in groups)]
    reads = [ops.get(place, prefix=True, count_only=True) for place in places]
    reads += [ops.get(_place(site, each.id, State.LATER), prefix=True, limit=1) for each in groups]
    reply = await site.client.txn(success=reads)
    dead, *answers = range_replies(reply)
    if dead.count != sum(answer.count for answer in answers[: len(groups)]):
        return False
    oldest = [
        at.later + _job_id(queue, kv.key).item.encode() for each in answers for kv in each.kvs
    ]
    reads = [ops.get(key, count_only=True, revision=reply.revision) for key in oldest]
    return not reads or all(
        each.count for each in range_replies(await site.client.txn(success=reads))
    )


async def _repair(site: Site, queue: str) -> None:
    steps: list[TxnOp] = []
    async for step in _corrections(site, queue):
        steps.append(step)
        if len(steps) == _STEPS_MAX:
            await site.client.txn(success=steps)
            steps = []
    if steps:
        await site.client.txn(success=steps)


async def _corrections(site: Site, queue: str) -> AsyncIterator[TxnOp]:
    """Yield steps that add missing entries and delete stale ones, unless these change meanwhile."""
    entries = site.places.errors + f"{queue}/".encode()
    stale, revision = await read_all(site.client, entries, prefix=True)
    for state in _STATES:
        async for found in every_job(site, queue, state):
            if found.job is not None and (state is State.DEAD or is_retrying(found.job)):
                put = error_entry(site.places, found.id, found.job, state)
                if stale.pop(put.key, None) is None:
                    yield ops.txn([ops.modified(found.kv.key, "==", found.kv.mod_revision)], [put])
    for key in stale:
        yield ops.txn([ops.modified(key, "<", revision + 1)], [ops.delete(key)])


def _largest_first(group: ErrorGroup) -> tuple[int, int, str]:
    return -group.dead, -group.retrying, group.id


def _prefix(site: Site, group_id: str) -> bytes:
    queue, _, kind = group_id.partition(":")
    return site.places.errors_of(check_name("queue", queue), check_name("kind of error", kind))


def _place(site: Site, group_id: str, state: State) -> bytes:
    return _prefix(site, group_id) + state.value.encode() + b"/"


def _unix_ms(kv: KeyValue) -> int:
    return int(kv.key.split(b"/")[-2], 16)


def _job_id(queue: str, key: bytes) -> JobId:
    return JobId(queue, key.rpartition(b"/")[2].decode())


def _kind(kv: KeyValue) -> ErrorKind:
    try:
        return msgspec.json.decode(kv.value, type=ErrorKind)
    except UNREADABLE:
        return ErrorKind("", "(unreadable)")
