"""`/api/keys`, `/api/leases`, `/api/locks` and `/api/services`. They change nothing."""

import asyncio
import heapq
import re
from typing import Any

from starlette.requests import Request
from starlette.routing import Route

from coord.auth.places import SYSTEM
from coord.client import ops
from coord.errors import ErrorCode, Misuse, Refused
from coord.protocol.requests import LeaseTimeToLiveReply
from coord.recipes import registry
from coord.workers.console.console import console_of
from coord.workers.console.coordination.changes import read_changes, read_versions
from coord.workers.console.coordination.display import (
    key_text,
    lease_text,
    parse_key,
    without_secrets,
)
from coord.workers.console.coordination.folders import list_folder
from coord.workers.console.coordination.key_space import KeySpace, prefix_span
from coord.workers.console.coordination.locks import list_locks
from coord.workers.console.responses import get, int_parameter
from coord.workers.views.redaction import redacted

PAGE_ROWS = 50
_REVISION_MAX = 2**63 - 1
_SESSION_MS_MAX = 60_000  # longer leases let records expire, and can have very many keys
_KEYS_LISTED = 3


async def keys(request: Request) -> dict[str, Any]:
    """Return a page of the keys and folders that begin with `prefix`."""
    prefix, start = _key(request, "prefix"), _key(request, "after")
    return await list_folder(await _space(request), prefix, start, PAGE_ROWS)


async def history(request: Request) -> dict[str, Any]:
    """Return the versions of a `key`, newest first, from the revision `after` back."""
    key, revision = _key(request, "key"), int_parameter(request, "after", 0, _REVISION_MAX)
    if key >= SYSTEM:
        raise Refused("the keys of users and roles are not shown", ErrorCode.PERMISSION_DENIED)
    return await read_versions(await _space(request), key, revision)


async def changes(request: Request) -> dict[str, Any]:
    """Return the changes of a `key` or under a `prefix`, after the revision `since`."""
    key, since = _key(request, "key"), int_parameter(request, "since", 0, _REVISION_MAX)
    span = (key, ops.key_after(key)) if key else prefix_span(_key(request, "prefix"))
    return await read_changes(await _space(request), span, since)


async def leases(request: Request) -> dict[str, Any]:
    """Return a page of leases by id, the short ones with some of their keys."""
    client = (await _space(request)).client
    start = _lease_id(request.query_params.get("after") or "0")

    async def read(lease: int) -> dict[str, Any]:
        reply = await client.time_to_live(lease)
        if reply.granted_ms > _SESSION_MS_MAX:
            return _lease_json(reply, []) | {"count": None}
        reply = await client.time_to_live(lease, keys=True)
        return _lease_json(reply, heapq.nsmallest(_KEYS_LISTED, reply.keys, key=len))

    ids = (await client.leases()).leases
    page = heapq.nsmallest(PAGE_ROWS + 1, (each for each in ids if each >= start))
    after = lease_text(page.pop()) if len(page) > PAGE_ROWS else ""
    living = [each for each in await asyncio.gather(*map(read, page)) if each["remaining_ms"] >= 0]
    return {"leases": living, "count": len(ids), "after": after}


async def lease(request: Request) -> dict[str, Any]:
    """Return a lease with a page of its keys; `remaining_ms` is -1 once it has ended."""
    client, start = (await _space(request)).client, _key(request, "after")
    reply = await client.time_to_live(_lease_id(request.path_params["id"]), keys=True)
    page = heapq.nsmallest(PAGE_ROWS + 1, (key for key in reply.keys if key >= start))
    after = key_text(page.pop()) if len(page) > PAGE_ROWS else ""
    return _lease_json(reply, page) | {"after": after}


async def locks(request: Request) -> dict[str, Any]:
    """Return a page of the locks, semaphores and elections under `prefix`."""
    return await list_locks(await _space(request), _key(request, "prefix"), _key(request, "after"))


async def services(request: Request) -> dict[str, Any]:
    """Return a page of the instances in the registry at `prefix`."""
    space, prefix = await _space(request), _key(request, "prefix") or registry.PREFIX.encode()
    low, high = prefix_span(prefix)
    kvs = await space.read(max(low, _key(request, "after")), high, PAGE_ROWS + 1, keys_only=False)
    after = key_text(kvs.pop().key) if len(kvs) > PAGE_ROWS else ""
    instances = []
    for kv in kvs:
        service, _, address = kv.key.removeprefix(prefix).partition(b"/")
        if (instance := registry.decode(kv)) and instance.address.encode() == address:
            instances.append(
                {
                    "service": key_text(service),
                    "address": redacted(instance.address),
                    "weight": instance.weight,
                    "metadata": without_secrets(instance.metadata),
                    "lease": lease_text(kv.lease),
                }
            )
    return {
        "instances": instances,
        "is_partial": not space.rights.may_read(low, high),
        "after": after,
    }


async def _space(request: Request) -> KeySpace:
    return await KeySpace.of(console_of(request).jobs)


def _key(request: Request, name: str) -> bytes:
    return parse_key(request.query_params.get(name, ""))


def _lease_id(text: str) -> int:
    if not re.fullmatch("[0-7]?[0-9a-fA-F]{1,15}", text):
        raise Misuse(
            f"{text!r:.100} is not the hexadecimal id of a lease", ErrorCode.INVALID_OPTION
        )
    return int(text, 16)


def _lease_json(reply: LeaseTimeToLiveReply, shown: list[bytes]) -> dict[str, Any]:
    return {
        "id": lease_text(reply.lease),
        "granted_ms": reply.granted_ms,
        "remaining_ms": reply.remaining_ms,
        "count": len(reply.keys),
        "keys": [key_text(key) for key in shown],
    }


ROUTES: list[Route] = [
    get("/api/keys", keys),
    get("/api/keys/history", history),
    get("/api/keys/changes", changes),
    get("/api/leases", leases),
    get("/api/leases/{id}", lease),
    get("/api/locks", locks),
    get("/api/services", services),
]
