"""The keys that a user may read.

The cluster refuses a range unless all of it is permitted, so only the permitted parts are read. It
still checks each request. The keys of users and roles are never included, even for root.
"""

from collections.abc import Iterable
from typing import Self, cast

from attrs import frozen

from coord.auth.permission_set import PermissionSet, Spans, span_of
from coord.auth.places import SYSTEM
from coord.client import ops
from coord.client.client import Client
from coord.protocol.folders import DECLARATIONS
from coord.protocol.model import KeyValue
from coord.recipes.parts.declarations import Declared, RecipeKind, decode_declarations
from coord.recipes.parts.paging import Pages, read_each
from coord.workers.jobs.interfaces import permissions_of, user_of
from coord.workers.jobs.keys import Places
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.store import JobStore

KEYS_SEARCHED = 10_000

Span = tuple[bytes, bytes]
"""The first key of a range, and the first after it."""


def prefix_span(prefix: bytes) -> Span:
    """Return the range of the keys that begin with a prefix, which may be empty."""
    return span_of(prefix or b"\0", ops.prefix_end(prefix))


@frozen
class KeySpace:
    """A view of the store that is restricted to the keys that one user may read."""

    client: Client
    permissions: PermissionSet
    places: Places

    @classmethod
    async def of(cls, jobs: JobStore) -> Self:
        """Return the key space of a job store's user."""
        permissions = PermissionSet(
            await permissions_of(jobs.client), is_root=not await user_of(jobs.client)
        )
        return cls(cast("Client", jobs.client), permissions, jobs.places)

    def spans(self, low: bytes, high: bytes) -> list[Span]:
        """Return the readable parts of a range."""
        return self.permissions.readable(low, min(high, SYSTEM))

    def may_read(self, key: bytes) -> bool:
        """Tell whether the user may read one key."""
        return key < SYSTEM and self.permissions.may_read(key, ops.key_after(key))

    def may_write(self, key: bytes) -> bool:
        """Tell whether the user may write one key."""
        return key < SYSTEM and self.permissions.may_write(key, ops.key_after(key))

    def may_read_all(self, prefix: bytes) -> bool:
        """Tell whether the user may read all keys with a prefix."""
        return prefix < SYSTEM and self.permissions.may_read(*prefix_span(prefix))

    async def read_prefixes(
        self, prefixes: Iterable[bytes], *, limit: int = KEYS_SEARCHED, keys_only: bool = True
    ) -> list[KeyValue]:
        """Return the readable keys under many prefixes, in order, up to `limit` for each range."""
        reads = [
            ops.get(start, range_end=end, limit=limit, keys_only=keys_only)
            for span in Spans(map(prefix_span, prefixes)).within(b"", SYSTEM)
            for start, end in self.spans(*span)
        ]
        return [kv for reply in await read_each(self.client, reads) for kv in reply.kvs]

    async def read_declarations(self, *kinds: RecipeKind, prefix: bytes = b"") -> list[Declared]:
        """Return the readable declarations of some kinds of recipes under a prefix."""
        kvs: list[KeyValue] = []
        with if_permitted():  # members of 0.13.0 know no permissions for declarations
            for span in self.spans(*prefix_span(DECLARATIONS + prefix)):
                async for page in Pages(self.client, *span, limit=KEYS_SEARCHED):
                    kvs += page.kvs
        return [each for each in decode_declarations(kvs) if each.kind in kinds]

    async def read(
        self, low: bytes, high: bytes, limit: int, *, keys_only: bool = True
    ) -> list[KeyValue]:
        """Return the first `limit` readable keys of a range."""
        kvs: list[KeyValue] = []
        for start, end in self.spans(low, high):
            if remaining_count := limit - len(kvs):
                reply = await self.client.get(
                    start, range_end=end, limit=remaining_count, keys_only=keys_only
                )
                kvs += reply.kvs
        return kvs

    async def count(self, low: bytes, high: bytes) -> int:
        """Return the number of readable keys in a range."""
        replies = [
            await self.client.get(start, range_end=end, count_only=True)
            for start, end in self.spans(low, high)
        ]
        return sum(reply.count for reply in replies)
