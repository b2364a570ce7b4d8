"""Publishes messages: each is delivered to an idle connection or added to its queue.

A connection that waits for messages of a queue has a key that says so. A publisher remembers the
keys it has seen, and delivers the next message directly to one of these connections. The
transaction has the condition that the connection still waits and that the queue is empty. This
saves the consumer a claim, which is a third of the time until the result. In all other cases, the
same transaction adds the message to the queue, and its reply names the connections that wait.

A connection that sends to a queue by name, without declaring it, reads its `message_ttl` once.
"""

import time
from collections import deque
from collections.abc import Iterable, Iterator, Sequence

import msgspec
from attrs import evolve, frozen

from coord.celery.keys import Keys
from coord.celery.large_values import LargeValues
from coord.celery.stored_message import decode_message, encode_message
from coord.client import ops
from coord.client.client import Client
from coord.errors import MaybeDone, NotDone
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.protocol.requests import Compare, RangeReply, TxnOp, TxnOpReply, TxnReply
from coord.recipes.parts.expiry import ExpiryLeases
from coord.recipes.parts.timer import WallTimer

IDLE_MAX = 16  # idle connections that a publisher remembers for each queue
QUEUES_MAX = 1000
DIRECT_BYTES_MAX = 64 << 10
"""Larger messages are not delivered directly, because the transaction would contain them twice."""
ONE_SLOT = b"1"
"""In the value of an idle connection's key: it takes only one message."""
NO_ACK = b"k"
"""In the same value: its messages are not acknowledged, so they do not return to the queue."""
TEMPORARY_TTL_MS = 3_600_000
"""How long messages in a temporary queue are kept at most."""
LEASE_MS_MIN = 1000
"""A shorter lease could end before its message is stored."""
TXN_MESSAGES_MAX = 512
KEYS_PER_MESSAGE = 8
KEY_SUFFIX_BYTES = 48
"""For size estimates: the most keys per message, and how much each adds to the queue's prefix."""


@frozen
class QueueInfo:
    """What a publisher must know about a queue.

    Attributes:
        name: its name.
        is_temporary: it exists as long as a connection uses it; without one, messages are dropped.
        ttl_ms: how long its messages are kept; 0 for no limit.
    """

    name: str
    is_temporary: bool = False
    ttl_ms: int = 0


@frozen
class OutgoingMessage:
    """A message to be published. It is stored with these names, see `unsent.py`.

    Attributes:
        queue: where it goes.
        rank: its priority, see `rank_of`.
        value: the stored message.
        ttl_ms: how long it is kept; 0 for no limit.
        due_unix_ms: it is not delivered before this time; 0 for now.
    """

    queue: QueueInfo
    rank: bytes
    value: bytes
    ttl_ms: int = 0
    due_unix_ms: int = 0


@frozen
class IdleConnection:
    """A connection that waits for messages of a queue."""

    key: bytes
    connection: bytes
    lease: int
    flags: bytes


class Publisher:
    """Publishes the messages of one connection."""

    def __init__(self, client: Client, keys: Keys) -> None:
        self._client = client
        self._keys = keys
        self._idle: dict[str, deque[IdleConnection]] = {}
        self._expiry = ExpiryLeases(client, WallTimer())
        self._large = LargeValues(client, keys.prefix, self._expiry)
        self._publishing = 0
        """How many calls of `publish` are running."""

    async def publish(
        self,
        messages: Sequence[OutgoingMessage],
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        """Publish messages in one transaction or, if they do not fit, in one after the other.

        Args:
            messages: the messages.
            compare: conditions; if one does not hold, nothing is published.
            success: more operations to run if they hold.
            failure: operations to run otherwise.

        Returns:
            The reply to the first transaction, which has the conditions and further operations.

        Raises:
            MaybeDone: also if only the first messages were published.
        """
        first, *others = self.portions(messages)
        reply = await self.send(first, tuple(compare), tuple(success), tuple(failure))
        if reply.succeeded:
            try:
                for portion in others:
                    await self.send(portion)
            except NotDone as error:
                raise MaybeDone(f"only some messages were sent: {error}", error.code) from error
        return reply

    def portions(
        self, messages: Sequence[OutgoingMessage], *, with_bodies: bool = False
    ) -> Iterator[list[OutgoingMessage]]:
        """Yield the messages for each transaction; at least one list.

        Large bodies are stored outside of the transaction, so they only count `with_bodies`.
        """
        portion: list[OutgoingMessage] = []
        room_bytes = VALUE_BYTES_MAX
        for message in messages:
            key_bytes = len(self._keys.ready(message.queue.name)) + KEY_SUFFIX_BYTES
            value_bytes = len(message.value)
            if not with_bodies:
                value_bytes = min(value_bytes, DIRECT_BYTES_MAX)
            size_bytes = KEYS_PER_MESSAGE * key_bytes + 2 * value_bytes
            if portion and (size_bytes > room_bytes or len(portion) == TXN_MESSAGES_MAX):
                yield portion
                portion = []
                room_bytes = VALUE_BYTES_MAX
            portion.append(_with_queue_ttl(message))
            room_bytes -= size_bytes
        yield portion

    async def send(
        self,
        messages: Sequence[OutgoingMessage],
        compare: Sequence[Compare] = (),
        success: Sequence[TxnOp] = (),
        failure: Sequence[TxnOp] = (),
    ) -> TxnReply:
        """Publish one of the `portions` in one transaction; arguments as for `publish`."""
        return await self._expiry.retrying(
            lambda: self._transact(messages, compare, success, failure)
        )

    async def _transact(
        self,
        messages: Sequence[OutgoingMessage],
        compare: Sequence[Compare],
        success: Sequence[TxnOp],
        failure: Sequence[TxnOp],
    ) -> TxnReply:
        # The transaction can contain each message twice. If that is too much, store bodies outside.
        size_bytes = 2 * sum(len(message.value) for message in messages)
        is_large = len(messages) > 1 and size_bytes > VALUE_BYTES_MAX
        inline_max = DIRECT_BYTES_MAX if is_large else VALUE_BYTES_MAX
        self._publishing += 1
        try:
            # A consumer has little room, so only the first of many messages is delivered directly.
            # While another call is publishing, no message counts as the first.
            queues: set[str] = set() if self._publishing == 1 else {m.queue.name for m in messages}
            puts = []
            for message in messages:
                is_first = message.queue.name not in queues
                queues.add(message.queue.name)
                puts.append(await self._put(message, inline_max, is_first=is_first))
            reply = await self._client.txn(compare, [*puts, *success], failure)
        finally:
            self._publishing -= 1
        if reply.succeeded:
            for message, answer in zip(messages, reply.replies, strict=False):
                self._remember_idle(message.queue.name, answer)
        return reply

    def forget_leases(self) -> None:
        """Create new leases for messages with a time to live, because the old ones have ended."""
        self._expiry.forget()

    async def _put(self, message: OutgoingMessage, inline_max: int, *, is_first: bool) -> TxnOp:
        """Return the operation that publishes a message.

        A body is stored beforehand if the message has more than `inline_max` bytes. Only a message
        that `is_first` may be delivered directly.
        """
        if len(message.value) <= inline_max:
            return self._put_small(message, await self._lease_for(message), is_first=is_first)
        stored = decode_message(message.value)
        reference = await self._large.shorten(self._keys.owner(message.queue.name), stored.body, 0)
        small = msgspec.structs.replace(stored, body=b"", large_body=reference)
        lease = await self._lease_for(message)
        message = evolve(message, value=encode_message(small))
        put = self._put_small(message, lease, is_first=is_first)
        return ops.txn(success=[*self._large.keep(reference, lease), put])

    def _put_small(self, message: OutgoingMessage, lease: int, *, is_first: bool) -> TxnOp:
        keys = self._keys
        queue = message.queue.name
        rank = message.rank
        if message.due_unix_ms > time.time() * 1000:
            delayed = keys.delayed_until(message.due_unix_ms, rank, queue)
            return ops.put(delayed, message.value, lease=lease, sequence=True)
        ready = ops.put(keys.ready(queue) + rank, message.value, lease=lease, sequence=True)
        enqueue: list[TxnOp] = [ready, ops.get(keys.idle(queue), prefix=True, limit=IDLE_MAX)]
        idle = self._idle.get(queue)
        if idle and is_first and len(message.value) <= DIRECT_BYTES_MAX:
            receiver = idle[0]
            idle.rotate(-1)
            compare = [ops.exists(receiver.key), ops.missing(keys.ready(queue), prefix=True)]
            used = [ops.delete(receiver.key)] if ONE_SLOT in receiver.flags else []
            put = ops.txn(compare, [self._deliver(message, receiver), *used], enqueue)
        else:
            put = ops.txn(success=enqueue)
        if message.queue.is_temporary:
            return ops.txn([ops.missing(keys.users(queue), prefix=True)], (), [put])
        return put

    def _deliver(self, message: OutgoingMessage, receiver: IdleConnection) -> TxnOp:
        """Return the put that delivers a message, as if its receiver had claimed it."""
        queue = message.queue.name
        unacked = self._keys.unacked(receiver.connection, queue) + message.rank
        ready = b"" if NO_ACK in receiver.flags else self._keys.ready(queue) + message.rank
        return ops.put(
            unacked, message.value, lease=receiver.lease, sequence=True, claimed_from=ready
        )

    def _remember_idle(self, queue: str, answer: TxnOpReply) -> None:
        """Remember the idle connections of a queue, if the reply to `_put` contains them."""
        while isinstance(answer, TxnReply) and answer.replies:
            last = answer.replies[-1]
            if isinstance(last, RangeReply):
                if len(self._idle) >= QUEUES_MAX:
                    self._idle.clear()
                start = len(self._keys.idle(queue))
                self._idle[queue] = deque(
                    IdleConnection(kv.key, kv.key[start:], kv.lease, kv.value) for kv in last.kvs
                )
            answer = last

    async def _lease_for(self, message: OutgoingMessage) -> int:
        ttl_ms = message.ttl_ms
        return await self._expiry.lease_for(max(ttl_ms, LEASE_MS_MIN)) if ttl_ms else 0


def _with_queue_ttl(message: OutgoingMessage) -> OutgoingMessage:
    """Return a message that is kept no longer than its queue allows, from when it is due."""
    queue = message.queue
    limits = (queue.ttl_ms, TEMPORARY_TTL_MS if queue.is_temporary else 0)
    if not any(limits):
        return message
    now_unix_ms = int(time.time() * 1000)
    ttl_ms = min(filter(None, limits)) + max(0, message.due_unix_ms - now_unix_ms)
    if 0 < message.ttl_ms <= ttl_ms:
        return message
    if queue.is_temporary:  # events live for seconds, and must arrive although clocks differ
        return evolve(message, ttl_ms=ttl_ms)
    # The lease alone ends a little late, and not at all for a message that returns to its queue.
    stored = decode_message(message.value)
    expiring = msgspec.structs.replace(stored, expires_unix_ms=now_unix_ms + ttl_ms)
    return evolve(message, ttl_ms=ttl_ms, value=encode_message(expiring))
