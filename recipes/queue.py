"""Queue: items in order of arrival, each held by one consumer at a time, completed at most once.

docs/recipes/queue.md has the guarantees and caveats.

Cost: one round trip each to put, take, complete, fail and become idle. A new item wakes two idle
consumers: one takes it, and the next one then watches the queue.

An ID has 20 hexadecimal digits, in order of arrival, with "!" before them if the item was put
first.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING

import msgspec
from attrs import frozen

from coord.aliases import ALIAS, Duration, aliased
from coord.client import ops
from coord.client.ops import Text
from coord.errors import ErrorCode, Misuse, error_from
from coord.protocol.requests import Claim, Compare, Put, PutReply, TxnOp
from coord.recipes.parts.interfaces import KeyStore, only
lazy from coord.recipes.gates.queue_gate import QueueGate

FIRST = b"!"
"""Sorts before all digits."""
ATTEMPTS_MAX = 1000
DONE_TTL_MS = 24 * 3_600_000
DONE_TTL_MS_MIN = 1_000
_KEY_BYTES_BEHIND = 256  # for what follows the prefix: place, consumer, ID


def id_text(raw: bytes) -> str:
    """Return an item's ID as text, given the end of its key. `id_bytes` restores any bytes."""
    return raw.decode(errors="surrogateescape")


def id_bytes(item: str) -> bytes:
    """Return an item's ID as the end of its key.

    Raises:
        Misuse: `id_text` never returns this ID, and it cannot be UTF-8.
    """
    try:
        return item.encode(errors="surrogateescape")
    except UnicodeEncodeError:
        raise error_from(ErrorCode.INVALID_OPTION, f"item ID {item!r:.100} is not UTF-8") from None


@frozen
class Claimed:
    """An item held by a consumer.

    `token` is the create revision of the claimed key. `attempt` counts from 1. `name` is set in
    queues whose items have names.
    """

    id: str
    key: bytes
    body: bytes
    token: int
    attempt: int
    name: str = ""

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once this claim has ended."""
        return ops.created(self.key, "==", self.token)


class Done(msgspec.Struct, frozen=True):
    """The record of a completed item: the claim's token, consumer, attempt and result."""

    token: int
    consumer: str
    attempt: int
    result: msgspec.Raw = msgspec.Raw(b"null")


if TYPE_CHECKING:

    @frozen(kw_only=True)
    class _QueueSettingsAliases:
        max_attempts: int = ALIAS
        done_ttl: Duration | None = ALIAS
else:
    _QueueSettingsAliases = object


@aliased
@frozen
class QueueSettings(_QueueSettingsAliases):
    """How a queue treats its items.

    Attributes:
        max_attempts: how many times an item can be claimed before it is marked as dead, 1 to 1000.
        done_ttl: the minimum time to keep the record of a completed item and the causes of its
            failed attempts: a second or more, or None to keep them forever. A consumer whose answer
            was lost also needs this record to learn that it has completed the item.

    Raises:
        Misuse: a number is out of range.
    """

    attempts_max: int = 5
    done_ttl_ms: int | None = DONE_TTL_MS

    def __attrs_post_init__(self) -> None:
        if self.done_ttl_ms is not None and self.done_ttl_ms < DONE_TTL_MS_MIN:
            raise Misuse(
                f"done_ttl_ms must be at least {DONE_TTL_MS_MIN}, or None; got {self.done_ttl_ms}"
            )
        if not 1 <= self.attempts_max <= ATTEMPTS_MAX:
            raise Misuse(f"max_attempts must be from 1 to {ATTEMPTS_MAX}, got {self.attempts_max}")


@frozen
class Counts:
    """The number of items in each state, at one revision."""

    ready: int
    held: int
    done: int
    dead: int
    revision: int


class Queue:
    """A work queue. Its keys begin with `prefix`, which should end with a slash.

    Attributes:
        in_order: whether items are numbered and taken in order of arrival.

    Raises:
        Misuse: the prefix is empty, or too long for the keys under it.
    """

    in_order = True
    _outlives_fork = True

    def __init__(
        self, client: KeyStore, prefix: Text, settings: QueueSettings | None = None
    ) -> None:
        self.client = client
        self.prefix: bytes = ops.key_bytes(prefix)
        ops.key_bytes(self.prefix + bytes(_KEY_BYTES_BEHIND))
        self.settings: QueueSettings = settings or QueueSettings()

    @property
    def ready(self) -> bytes:
        """The prefix of waiting items."""
        return self.prefix + b"ready/"

    @property
    def held(self) -> bytes:
        """The prefix of items held by consumers: held/CONSUMER/ID."""
        return self.prefix + b"held/"

    @property
    def done(self) -> bytes:
        """The prefix of the records of completed items."""
        return self.prefix + b"done/"

    @property
    def dead(self) -> bytes:
        """The prefix of dead items, with their bodies. The causes are under `tries`."""
        return self.prefix + b"dead/"

    @property
    def idle(self) -> bytes:
        """The prefix of the wait queue of idle consumers."""
        return self.prefix + b"idle/"

    @property
    def gate(self) -> QueueGate:
        """The gate that is stored with this queue. All consumers obey it, once it is set."""
        return QueueGate(self.client, self.prefix)

    def tries(self, item: str) -> bytes:
        """Return the prefix of the causes of an item's failed attempts: tries/ID/ATTEMPT."""
        return self.prefix + b"tries/" + id_bytes(item) + b"/"

    def putting(self, body: Text, *, first: bool = False) -> Put:
        """Return the operation that appends an item, for a transaction of your own.

        With `first`, the item comes before all others, but after earlier ones put with `first`.
        """
        return ops.put(self.ready + (FIRST if first else b""), body, sequence=True)

    async def put(self, body: Text, *, first: bool = False) -> str:
        """Append an item, or put it before the others with `first`. Return its ID."""
        put = self.putting(body, first=first)
        reply = await self.client.put(put.key, put.value, sequence=True)
        return reply.key.removeprefix(self.ready).decode()

    async def put_all(self, bodies: Iterable[Text]) -> list[str]:
        """Append up to 1024 items atomically, in one revision. Return their IDs."""
        if isinstance(bodies, str | bytes):
            raise Misuse(f"bodies must be a list, not {bodies!r:.100}")
        reply = await self.client.txn(success=[self.putting(body) for body in bodies])
        puts = [answer for answer in reply.replies if isinstance(answer, PutReply)]
        return [put.key.removeprefix(self.ready).decode() for put in puts]

    def claiming(self, claim: Claim, consumer: str) -> TxnOp:
        """Return the operation with which a consumer claims from this queue."""
        return claim

    def packed(self, item: Claimed) -> bytes:
        """Return the stored value of an item."""
        return item.body

    def unpacked(self, item: Claimed) -> Claimed:
        """Convert a claimed item from its stored form to the form that the consumer receives."""
        return item

    def completing(self, item: Claimed) -> list[TxnOp]:
        """Return the additional operations for the completion of an item."""
        return []

    async def counts(self) -> Counts:
        """Count the items in each state, at one revision."""
        places = (self.ready, self.held, self.done, self.dead)
        reads: list[TxnOp] = [ops.get(place, prefix=True, count_only=True) for place in places]
        reply = await self.client.txn(success=reads)
        ready, held, done, dead = (getattr(answer, "count", 0) for answer in reply.replies)
        return Counts(ready, held, done, dead, reply.revision)

    async def revive(self, item: str) -> bool:
        """Return a dead item to its old place in the queue. Its attempts count from 0 again.

        Returns:
            False if there is no such dead item; nothing was changed.
        """
        key = self.dead + id_bytes(item)
        range_reply = await self.client.get(key)
        if not range_reply.kvs:
            return False
        reply = await self.client.txn(
            # Of two concurrent calls, only one may return the item, or it would be delivered twice.
            compare=[ops.created(key, "==", range_reply.kvs[0].create_revision)],
            success=[
                ops.put(self.ready + id_bytes(item), range_reply.kvs[0].value),
                ops.delete(key),
                ops.delete(self.tries(item), prefix=True),
            ],
        )
        return reply.succeeded

    async def discard(self, item: str) -> bool:
        """Delete a dead item and the causes of its failures. A gate no longer waits for it.

        Returns:
            False if there is no such dead item; nothing was changed.
        """
        key = self.dead + id_bytes(item)
        kv = only(await self.client.get(key))
        if kv is None:
            return False
        dead = self.unpacked(Claimed(item, key, kv.value, kv.create_revision, kv.claims))
        steps = [ops.delete(key), ops.delete(self.tries(item), prefix=True), *self.completing(dead)]
        return (await self.client.txn([dead.guard()], steps)).succeeded
