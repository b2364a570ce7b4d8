"""The keys that a user may read.

The cluster refuses a range unless all of it is permitted, so only the permitted parts are read. It
still checks each request. The keys of users and roles are never included, even for root.
"""

from typing import Self, cast

from attrs import frozen

from coord.auth.permission_set import PermissionSet, span_of
from coord.auth.places import SYSTEM
from coord.client import ops
from coord.client.client import Client
from coord.protocol.model import KeyValue
from coord.workers.jobs.interfaces import permissions_of, user_of
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore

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
