"""Finds the items that an open gate has awaited, and that have not succeeded yet.

An item is unfinished while it is ready, held or dead. It moves between these places atomically, and
never returns once it has left them. So a consumer that has seen it finished need not check again.
"""

from collections.abc import Sequence
from typing import Literal

from attrs import frozen

from coord.client import ops
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.gates.conditions import Awaited
from coord.recipes.gates.records import all_of
from coord.recipes.parts.interfaces import KeyStore

type Place = Literal["ready", "held", "dead"]

_PLACES: tuple[Place, ...] = ("ready", "held", "dead")


@frozen
class Unfinished:
    """An awaited item that holds back the rest of its queue, and the key that it has now."""

    item: Awaited
    place: Place
    key: bytes


async def find_unfinished(
    client: KeyStore, awaited: Sequence[Awaited], guards: Sequence[Compare] = ()
) -> tuple[list[Unfinished], int] | None:
    """Return the unfinished items and the revision of the read; None if a guard is false."""
    places = [(item, place) for item in awaited for place in _PLACES]
    reply = await client.txn(guards, [_read(item, place) for item, place in places])
    if not reply.succeeded:
        return None
    unfinished = [
        Unfinished(item, place, kv.key)
        for (item, place), found in zip(places, reply.replies, strict=True)
        for kv in all_of(found)
        if kv.key.endswith(f"/{item.id}".encode())
    ]
    return unfinished, reply.revision


def _read(item: Awaited, place: Place) -> TxnOp:
    if place == "held":  # the name of the consumer comes before the ID
        return ops.get(f"{item.queue}held/", prefix=True, keys_only=True)
    return ops.get(f"{item.queue}{place}/{item.id}", keys_only=True)
