"""Show keys, leases and locks. Nothing is changed."""

import asyncio
import heapq
import re
from typing import Annotated

import msgspec
from starlette.requests import Request

from coord.auth.places import SYSTEM
from coord.client import ops
from coord.errors import ErrorCode, Misuse, Refused
from coord.protocol.requests import LeaseTimeToLiveReply
from coord.workers.console.console import console_of
from coord.workers.console.coordination.changes import (
    KeyChanges,
    KeyHistory,
    read_changes,
    read_versions,
)
from coord.workers.console.coordination.display import (
    key_text,
    lease_text,
    parse_key,
)
from coord.workers.console.coordination.folders import Folder, list_folder
from coord.workers.console.coordination.key_space import KeySpace, prefix_span
from coord.workers.console.coordination.locks import LockPage, list_locks
from coord.workers.console.operation import (
    After,
    operation,
)

PAGE_ROWS = 50
Revision = Annotated[int, msgspec.Meta(ge=1, le=2**63 - 1)]
_SESSION_MS_MAX = 60_000  # longer leases let records expire, and can have very many keys
_KEYS_LISTED = 3


class ListedLease(msgspec.Struct):
    """A lease with some of its keys. `count` is null if they were not counted."""

    id: str
    granted_ms: int
    remaining_ms: int
    count: int | None
    keys: list[str]


class LeaseKeys(ListedLease):
    """A lease with a page of its keys."""

    after: str


class LeasePage(msgspec.Struct):
    """A page of all `count` leases."""

    leases: list[ListedLease]
    count: int
    after: str


@operation("GET /keys", name="list_keys")
async def keys(request: Request, prefix: str = "", after: After = "") -> Folder:
    """Return a page of the keys and folders that begin with `prefix`."""
    return await list_folder(
        await _open_key_space(request), parse_key(prefix), parse_key(after), PAGE_ROWS
    )


@operation("GET /keys/history", name="list_versions")
async def history(request: Request, key: str = "", after: Revision = 0) -> KeyHistory:
    """Return the versions of a `key`, newest first, starting at the revision `after`."""
    if parse_key(key) >= SYSTEM:
        raise Refused("the keys of users and roles are not shown", ErrorCode.PERMISSION_DENIED)
    return await read_versions(await _open_key_space(request), parse_key(key), after)


@operation("GET /keys/changes", name="list_changes")
async def changes(
    request: Request, key: str = "", prefix: str = "", since: Revision = 0
) -> KeyChanges:
    """Return the changes of a `key` or under a `prefix`, after the revision `since`."""
    exact_key = parse_key(key)
    span = (exact_key, ops.key_after(exact_key)) if exact_key else prefix_span(parse_key(prefix))
    return await read_changes(await _open_key_space(request), span, since)


@operation("GET /leases", name="list_leases")
async def leases(request: Request, after: After = "") -> LeasePage:
    """Return a page of leases, sorted by ID. Short-lived leases include some of their keys."""
    client = (await _open_key_space(request)).client
    start = _parse_lease_id(after or "0")

    async def read_lease(lease: int) -> ListedLease:
        reply = await client.time_to_live(lease)
        if reply.granted_ms > _SESSION_MS_MAX:
            return msgspec.structs.replace(_describe_lease(reply, []), count=None)
        reply = await client.time_to_live(lease, keys=True)
        return _describe_lease(reply, heapq.nsmallest(_KEYS_LISTED, reply.keys, key=len))

    ids = (await client.leases()).leases
    page = heapq.nsmallest(PAGE_ROWS + 1, (lease_id for lease_id in ids if lease_id >= start))
    after = lease_text(page.pop()) if len(page) > PAGE_ROWS else ""
    live_leases = [
        row for row in await asyncio.gather(*map(read_lease, page)) if row.remaining_ms >= 0
    ]
    return LeasePage(leases=live_leases, count=len(ids), after=after)


@operation("GET /leases/{id}", name="show_lease")
async def lease(request: Request, id: str, after: After = "") -> LeaseKeys:
    """Return a lease with a page of its keys; `remaining_ms` is -1 once it has ended."""
    client = (await _open_key_space(request)).client
    start = parse_key(after)
    reply = await client.time_to_live(_parse_lease_id(id), keys=True)
    page = heapq.nsmallest(PAGE_ROWS + 1, (key for key in reply.keys if key >= start))
    after = key_text(page.pop()) if len(page) > PAGE_ROWS else ""
    return LeaseKeys(**msgspec.structs.asdict(_describe_lease(reply, page)), after=after)


@operation("GET /locks", name="list_locks")
async def locks(request: Request, prefix: str = "", after: After = "") -> LockPage:
    """Return a page of the locks, semaphores, elections and elected builds under `prefix`."""
    return await list_locks(await _open_key_space(request), parse_key(prefix), parse_key(after))


async def _open_key_space(request: Request) -> KeySpace:
    return await KeySpace.of(console_of(request).jobs)


def _parse_lease_id(text: str) -> int:
    if not re.fullmatch("[0-7]?[0-9a-fA-F]{1,15}", text):
        raise Misuse(f"{text!r:.100} is not a hexadecimal lease ID")
    return int(text, 16)


def _describe_lease(reply: LeaseTimeToLiveReply, listed_keys: list[bytes]) -> ListedLease:
    return ListedLease(
        id=lease_text(reply.lease),
        granted_ms=reply.granted_ms,
        remaining_ms=reply.remaining_ms,
        count=len(reply.keys),
        keys=[key_text(key) for key in listed_keys],
    )
