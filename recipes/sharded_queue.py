"""Sharded queue: a queue split into shards, with work stealing between consumers.

Guarantee: as in docs/recipes/queue.md, with order of arrival within a shard. `put` uses the shards
in turn, or the shard determined by a `key`, so that items with the same key stay in order. A
consumer takes items from its own shard while there are any, then from the first other shard that
has some. So no item waits while a consumer is idle. The shard of a consumer is determined by its
name.

What breaks it: relying on an order across shards. Items with the same key are taken in order, but
two consumers may process them at the same time.

Cost: as for the queue, with two more conditions for a claim. IDs are SHARD/NUMBER.
"""

import itertools
import zlib

from coord.client import ops
from coord.client.ops import Text
from coord.errors import ErrorCode, Misuse
from coord.protocol.requests import Claim, Put, Txn, TxnOp
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.queue import FIRST, Queue, QueueSettings

SHARDS_MAX = 256


class ShardedQueue(Queue):
    """A queue that is split into shards.

    Consume it like a `Queue`. All clients must pass the same number of `shards`.

    Raises:
        Misuse: the number of shards is not between 1 and 256.
    """

    in_order = False

    def __init__(
        self,
        client: KeyStore,
        prefix: Text,
        shards: int,
        settings: QueueSettings | None = None,
    ) -> None:
        if not 1 <= shards <= SHARDS_MAX:
            raise Misuse(
                f"shards must be from 1 to {SHARDS_MAX}, got {shards}", ErrorCode.INVALID_OPTION
            )
        super().__init__(client, prefix, settings)
        self.shards = shards
        self._turn = itertools.count()

    def putting(self, body: Text, *, first: bool = False, key: Text | None = None) -> Put:
        """Return the operation that puts an item, for a transaction of your own."""
        shard = next(self._turn) % self.shards if key is None else self.shard_of(key)
        line = self.ready + _shard(shard) + (FIRST if first else b"")
        return ops.put(line, body, sequence=True)

    async def put(self, body: Text, *, first: bool = False, key: Text | None = None) -> str:
        """Append an item to the shard of `key`, or to the next shard in turn, and return its ID."""
        put = self.putting(body, first=first, key=key)
        reply = await self.client.put(put.key, put.value, sequence=True)
        return reply.key.removeprefix(self.ready).decode()

    def shard_of(self, key: Text) -> int:
        """Return the shard for a `key` or for the name of a consumer."""
        return zlib.crc32(ops.text_bytes(key)) % self.shards

    def claiming(self, claim: Claim, consumer: str) -> TxnOp:
        """Return a claim from the consumer's own shard, or from all if that is empty."""
        own = _shard(self.shard_of(consumer))
        source = claim.source + own
        target = claim.target + own
        own_shard_claim = ops.claim(source, target, claim.lease, claim.limit)
        return Txn((ops.missing(source, prefix=True),), (claim,), (own_shard_claim,))


def _shard(number: int) -> bytes:
    return f"{number:02x}/".encode()
