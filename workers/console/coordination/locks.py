"""Finds locks, semaphores and elections, with their holders and waiters.

The store has no list of them. They are recognised by their keys, which end with their own lease;
see `coord.recipes.parts.line`. A lock and an election have the same keys.

The locks of etcd clients are found too. Other keys of that form, such as the requests of a
`HandOver`, appear as locks too.

The search reads 10,000 keys with each request. In the job space, it reads only the workers'
elections. If it needs several requests, the page stops updating automatically.
"""

import asyncio
import re
from itertools import takewhile
from typing import Any, Literal, NamedTuple

import msgspec

from coord.protocol.model import KeyValue
from coord.recipes.parts.timer import WallTimer
from coord.recipes.rwlock import READ, WRITE
from coord.workers.builds.reports import read_build
from coord.workers.console.coordination.builds import builds_json, find_build_prefix
from coord.workers.console.coordination.display import KeyVersion, describe_key, key_text
from coord.workers.console.coordination.key_space import KeySpace, Span, prefix_span

SCANNED_MAX = 10_000  # keys for one page, and for one lock
LOCKS_MAX = 25
CONTENDERS_MAX = 10  # holders shown of each lock, and as many waiters
_PERMIT = re.compile(rb"(.*/)permits/([0-9a-f]{16})-[0-9a-f]+", re.DOTALL)
_OTHER_RECIPES = (b"/inside/", b"/members/")  # double barriers and partitioners


class Line(NamedTuple):
    """The key prefix and the kind of a lock, semaphore or election."""

    prefix: bytes
    kind: Literal["exclusive", "read-write", "semaphore"]


class ListedLock(msgspec.Struct):
    """A lock with `count` contenders. `held` of them hold it; null if that cannot be read."""

    prefix: str
    kind: str
    count: int
    held: int | None
    holders: list[KeyVersion]
    waiters: list[KeyVersion]


class LockPage(msgspec.Struct):
    """Locks and elected builds. With `is_partial`, the user may not read all keys."""

    locks: list[ListedLock]
    builds: list[dict[str, Any]]
    is_partial: bool
    after: str


async def list_locks(space: KeySpace, prefix: bytes, start: bytes) -> LockPage:
    """Return the locks and builds among the keys from `start` on; the next page may repeat one."""
    low, high = prefix_span(prefix)
    kvs: list[KeyValue] = []
    for first, end in _list_spans_to_scan(space):
        kvs += await space.read(max(first, low, start), min(end, high), SCANNED_MAX + 1 - len(kvs))
    lines: set[Line] = set()
    build_prefixes: set[bytes] = set()
    after = kvs.pop().key if len(kvs) > SCANNED_MAX else b""
    for kv in kvs:
        if (line := _identify_lock(kv)) and line not in lines:
            if len(lines) == LOCKS_MAX:
                after = kv.key
                break
            lines.add(line)
        elif (build := find_build_prefix(kv)) is not None and build not in build_prefixes:
            if len(build_prefixes) == LOCKS_MAX:
                after = kv.key
                break
            build_prefixes.add(build)
    builds = await asyncio.gather(
        *(read_build(space.client, build_prefix) for build_prefix in sorted(build_prefixes))
    )
    locks = await asyncio.gather(*(_read_lock(space, line) for line in sorted(lines)))
    return LockPage(
        locks=[lock for lock in locks if lock.held is None or lock.count],
        builds=builds_json(builds, WallTimer().now_unix_ms()),
        is_partial=not space.permissions.may_read(low, high),
        after=key_text(after),
    )


def _list_spans_to_scan(space: KeySpace) -> list[Span]:
    """Return the key ranges outside the large job space, and those of its two elections."""
    first, end = prefix_span(b"")
    low, high = prefix_span(space.places.space)
    elections = map(prefix_span, (space.places.steward, space.places.waker))
    return [(first, low), *elections, (high, end)]


def _identify_lock(kv: KeyValue) -> Line | None:
    """Return the lock that a key holds or waits for, or None for any other key."""
    if not kv.lease:
        return None
    if (permit := _PERMIT.fullmatch(kv.key)) and int(permit[2], 16) == kv.lease:
        return Line(permit[1], "semaphore")
    is_short = kv.key.endswith(b"/%x" % kv.lease)  # etcd's clients omit leading zeros
    prefix = kv.key.removesuffix((b"%x" if is_short else b"%016x") % kv.lease)
    if prefix == kv.key or prefix.endswith(_OTHER_RECIPES):
        return None
    for mode in (READ, WRITE):
        if prefix.endswith(b"/" + mode):
            return Line(prefix.removesuffix(mode), "read-write")
    return Line(prefix, "exclusive")


async def _read_lock(space: KeySpace, line: Line) -> ListedLock:
    """Read a lock's holders and waiters. `held` is None unless all keys could be read."""
    span = prefix_span(line.prefix)
    kvs = await space.read(*span, SCANNED_MAX + 1)
    contenders = sorted(
        (kv for kv in kvs if _identify_lock(kv) == line), key=lambda kv: kv.create_revision
    )
    is_complete = len(kvs) <= SCANNED_MAX and space.permissions.may_read(*span)
    holder_count = await _count_holders(space, line, contenders) if is_complete else None
    return ListedLock(
        prefix=key_text(line.prefix),
        kind=line.kind,
        count=len(contenders),
        held=holder_count,
        holders=await _read_contenders(space, contenders[: holder_count or 0]),
        waiters=await _read_contenders(
            space, [] if holder_count is None else contenders[holder_count:]
        ),
    )


async def _count_holders(space: KeySpace, line: Line, contenders: list[KeyValue]) -> int | None:
    """Count how many of the oldest contenders hold the lock; None if the limit is unknown."""
    if line.kind == "semaphore":
        kvs = (await space.client.get(line.prefix + b"limit")).kvs
        return min(int(kvs[0].value), len(contenders)) if kvs and kvs[0].value.isdigit() else None
    readers = takewhile(lambda kv: kv.key.startswith(line.prefix + READ), contenders)
    return len(list(readers)) or 1


async def _read_contenders(space: KeySpace, contenders: list[KeyValue]) -> list[KeyVersion]:
    replies = await asyncio.gather(
        *(space.client.get(kv.key) for kv in contenders[:CONTENDERS_MAX])
    )
    return [describe_key(kv, space.places) for reply in replies for kv in reply.kvs]
