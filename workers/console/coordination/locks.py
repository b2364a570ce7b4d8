"""Finds locks, semaphores and elections, with their holders and waiters.

The store has no list of them. They are recognised by their keys, which end with their own lease;
see `coord.recipes.parts.line`. A lock and an election have the same keys.
"""

import asyncio
import re
from itertools import takewhile
from typing import Any, Literal, NamedTuple

from coord.protocol.model import KeyValue
from coord.recipes.parts.timer import WallTimer
from coord.recipes.rwlock import READ, WRITE
from coord.workers.console.coordination.builds import build_of, builds_json
from coord.workers.console.coordination.display import key_json, key_text
from coord.workers.console.coordination.key_space import KeySpace, Span, prefix_span
from coord.workers.overview.builds import read_build

SCANNED_MAX = 10_000  # keys for one page, and for one lock
LOCKS_MAX = 25
CONTENDERS_MAX = 10  # holders shown of each lock, and as many waiters
_PERMIT = re.compile(rb"(.*/)permits/([0-9a-f]{16})-[0-9a-f]+", re.DOTALL)
_OTHER_RECIPES = (b"/inside/", b"/members/")  # double barriers and partitioners


class Line(NamedTuple):
    """What contenders wait for."""

    prefix: bytes
    kind: Literal["exclusive", "read-write", "semaphore"]


async def list_locks(space: KeySpace, prefix: bytes, start: bytes) -> dict[str, Any]:
    """Return the locks and builds among the keys from `start` on; the next page may repeat one."""
    low, high = prefix_span(prefix)
    kvs: list[KeyValue] = []
    for first, end in _outside_jobs(space):
        kvs += await space.read(max(first, low, start), min(end, high), SCANNED_MAX + 1 - len(kvs))
    lines: set[Line] = set()
    prefixes: set[bytes] = set()
    after = kvs.pop().key if len(kvs) > SCANNED_MAX else b""
    for kv in kvs:
        if (line := _line_of(kv)) and line not in lines:
            if len(lines) == LOCKS_MAX:
                after = kv.key
                break
            lines.add(line)
        elif (build := build_of(kv)) is not None and build not in prefixes:
            if len(prefixes) == LOCKS_MAX:
                after = kv.key
                break
            prefixes.add(build)
    builds = await asyncio.gather(*(read_build(space.client, each) for each in sorted(prefixes)))
    locks = await asyncio.gather(*(_read_line(space, line) for line in sorted(lines)))
    return {
        "locks": [lock for lock in locks if lock["held"] is None or lock["count"]],
        "builds": builds_json(builds, WallTimer().now_unix_ms()),
        "is_partial": not space.rights.may_read(low, high),
        "after": key_text(after),
    }


def _outside_jobs(space: KeySpace) -> list[Span]:
    """Return all ranges but that of the jobs, which is large and has only two elections."""
    (first, end), (low, high) = prefix_span(b""), prefix_span(space.places.space)
    elections = map(prefix_span, (space.places.steward, space.places.waker))
    return [(first, low), *elections, (high, end)]


def _line_of(kv: KeyValue) -> Line | None:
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


async def _read_line(space: KeySpace, line: Line) -> dict[str, Any]:
    """Return a lock. Its `held` is None unless all of its keys could be read."""
    span = prefix_span(line.prefix)
    kvs = await space.read(*span, SCANNED_MAX + 1)
    places = sorted((kv for kv in kvs if _line_of(kv) == line), key=lambda kv: kv.create_revision)
    is_complete = len(kvs) <= SCANNED_MAX and space.rights.may_read(*span)
    held = await _count_holders(space, line, places) if is_complete else None
    return {
        "prefix": key_text(line.prefix),
        "kind": line.kind,
        "count": len(places),
        "held": held,
        "holders": await _contenders(space, places[: held or 0]),
        "waiters": await _contenders(space, [] if held is None else places[held:]),
    }


async def _count_holders(space: KeySpace, line: Line, places: list[KeyValue]) -> int | None:
    if line.kind == "semaphore":
        kvs = (await space.client.get(line.prefix + b"limit")).kvs
        return min(int(kvs[0].value), len(places)) if kvs and kvs[0].value.isdigit() else None
    readers = takewhile(lambda kv: kv.key.startswith(line.prefix + READ), places)
    return len(list(readers)) or 1


async def _contenders(space: KeySpace, places: list[KeyValue]) -> list[dict[str, Any]]:
    replies = await asyncio.gather(*(space.client.get(kv.key) for kv in places[:CONTENDERS_MAX]))
    return [key_json(kv, space.places) for reply in replies for kv in reply.kvs]
