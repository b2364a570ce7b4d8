"""A client that counts reads. Followers of keys read once, and again only after compaction."""

from typing import Any

from coord.client.client import Client
from coord.protocol.requests import RangeReply


class CountingReads:
    """Replaces a client where only a `KeyStore` is needed."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.reads = 0
        """The number of reads that were started."""
        self.put = client.put
        self.txn = client.txn
        self.watch = client.watch
        self.claim = client.claim
        self.give_back = client.give_back

    async def get(self, *args: Any, **options: Any) -> RangeReply:
        """Read, and count it."""
        self.reads += 1
        return await self._client.get(*args, **options)
