"""A line of keys under one name, in order of creation, for etcd's locks and elections.

Keys, values and transactions are those of etcd's own client, so clients with and without these
services wait in the same line.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import attrs

from coord import ops
from coord.aio import Client
from coord.errors import CoordError
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import RangeReply, SortOrder, SortTarget

LEASE_MS = 60_000  # lease for callers without one; it is not renewed


@attrs.frozen
class Place:
    """A key in a line."""

    key: bytes
    created: int
    """The revision that made it."""
    lease: int
    value: bytes
    revision: int
    """The store's revision when the key was created or found."""
    is_new: bool = True
    """Whether this call has created the key."""


def prefix_of(name: bytes) -> bytes:
    """Return the prefix of a line's keys."""
    return name + b"/"


@contextlib.asynccontextmanager
async def joined(
    client: Client, name: bytes, lease: int, value: bytes = b""
) -> AsyncIterator[Place]:
    """Enter a line, and leave it if the `with` block fails or is cancelled."""
    place = await enter(client, name, lease, value)
    async with _left_on_failure(client, name, place):
        yield place


@contextlib.asynccontextmanager
async def _left_on_failure(client: Client, name: bytes, place: Place) -> AsyncIterator[None]:
    try:
        yield
    except BaseException:
        with contextlib.suppress(CoordError):  # otherwise the key expires with its lease
            # An older key at the front belongs to an earlier call, which holds the lock with it.
            if place.is_new or await _next_ahead(client, name, place.created) is not None:
                await client.delete(place.key)
        raise


async def enter(client: Client, name: bytes, lease: int, value: bytes = b"") -> Place:
    """Join a line at the end; an existing key with the same lease keeps its place."""
    if not lease:
        lease = (await client.grant(ttl=LEASE_MS / 1000)).lease
    key = prefix_of(name) + f"{lease:x}".encode()
    join = client.txn([ops.missing(key)], [ops.put(key, value, lease=lease)], [ops.get(key)])
    joining = asyncio.ensure_future(join)
    try:
        reply = await asyncio.shield(joining)
    except asyncio.CancelledError:
        with contextlib.suppress(CoordError):
            if (await joining).succeeded:
                await client.delete(key)
        raise
    if reply.succeeded:
        return Place(key, reply.revision, lease, value, reply.revision, is_new=True)
    (range_reply,) = reply.replies
    assert isinstance(range_reply, RangeReply)
    (kv,) = range_reply.kvs
    return Place(key, kv.create_revision, lease, kv.value, reply.revision, is_new=False)


async def wait_for_turn(client: Client, name: bytes, place: Place) -> None:
    """Wait until all earlier keys are gone."""
    while (ahead := await _next_ahead(client, name, place.created)) is not None:
        await _gone(client, *ahead)


async def first(client: Client, name: bytes) -> tuple[KeyValue | None, int]:
    """Return the first key, None for an empty line, and the store's revision."""
    reply = await client.get(
        prefix_of(name),
        prefix=True,
        limit=1,
        sort_order=SortOrder.ASCEND,
        sort_target=SortTarget.CREATE,
    )
    return (reply.kvs[0] if reply.kvs else None), reply.revision


async def _next_ahead(client: Client, name: bytes, created: int) -> tuple[bytes, int] | None:
    reply = await client.get(
        prefix_of(name),
        prefix=True,
        limit=1,
        sort_order=SortOrder.DESCEND,
        sort_target=SortTarget.CREATE,
        max_create_revision=created - 1,
        keys_only=True,
    )
    return (reply.kvs[0].key, reply.revision) if reply.kvs else None


async def _gone(client: Client, key: bytes, revision: int) -> None:
    async with client.watch(key, start_revision=revision + 1, no_put=True) as watch:
        async for batch in watch:
            if any(event.kind is EventKind.DELETE for event in batch.events):
                return
