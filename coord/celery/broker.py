"""The queues, exchanges and messages of one kombu connection. Used on the client's thread only."""

import asyncio
from collections.abc import Callable, Mapping, Sequence

from attrs import evolve, frozen

from coord.celery.consumer import Consumer, Delivery, Subscription
from coord.celery.exchanges import Exchanges, RoutingTable
from coord.celery.keys import Keys, unquoted
from coord.celery.large_values import LargeValues
from coord.celery.prefix_reads import list_keys
from coord.celery.publisher import QUEUES_MAX, OutgoingMessage, Publisher, QueueInfo
from coord.celery.revocations import Revocations
from coord.celery.stored_message import decode_message
from coord.celery.unsent import UnsentMessages
from coord.celery.unsupported import check_exchange
from coord.client import ops
from coord.client.client import Client
from coord.errors import CoordError, ErrorCode, error_from
from coord.protocol.requests import Compare, DeleteReply, RangeReply, TxnOp, TxnReply
from coord.recipes.parts.paging import read_keys

PURGE_KEYS = 100


@frozen
class Publication:
    """A message and where it is published. The exchange "" routes to the queue named by the key."""

    exchange: str
    routing_key: str
    message: OutgoingMessage
    deadletter_queue: str | None = None
    """Gets the message if a direct or topic exchange has no queue for it."""
    is_transient: bool = False


class Broker:
    """What a kombu connection asks of the cluster.

    Args:
        client: sends the requests.
        keys: the keys of the application.
        lease_ms: how long after its last sign of life a connection keeps its messages.
        deliver: called with each message, on the client's thread.
        fail: called there with an error after which no more messages are delivered.
    """

    def __init__(
        self,
        client: Client,
        keys: Keys,
        lease_ms: int,
        deliver: Callable[[Delivery], object],
        fail: Callable[[CoordError], object],
    ) -> None:
        self._client = client
        self._keys = keys
        self._lease_ms = lease_ms
        self._deliver = deliver
        self._fail = fail
        self._publisher = Publisher(client, keys)
        self._unsent = UnsentMessages(client, keys, self._publisher)
        self._large = LargeValues(client, keys.prefix)
        self._declared: dict[str, QueueInfo] = {}
        self._looked_up: dict[str, QueueInfo] = {}
        """Queues that this connection uses without having declared them."""
        self._opening = asyncio.Lock()
        self.exchanges = Exchanges(client, keys)
        self.revocations = Revocations(client, keys)
        self.consumer: Consumer | None = None

    async def open_consumer(self) -> Consumer:
        """Return the consumer; the first call creates it, with its session."""
        async with self._opening:
            if self.consumer is None:
                session = await self._client.session(
                    ttl=self._lease_ms / 1000, on_lost=self._report_lost, patient=True
                )
                self.consumer = Consumer(
                    self._client, self._keys, session, self._deliver, self._fail
                )
            return self.consumer

    async def close(self) -> None:
        """Stop consuming. Messages that were not acknowledged return to their queues."""
        if self.consumer is not None:
            await self.consumer.close()

    # --- messages ---------------------------------------------------------------------------

    async def publish(
        self,
        publications: Sequence[Publication],
        compare: Sequence[Compare] = (),
        success: Sequence[TxnOp] = (),
    ) -> bool:
        """Publish messages to the queues that their exchanges route to; see `Publisher.publish`.

        Args:
            publications: the messages.
            compare: conditions; if one does not hold, nothing is published. With conditions, a
                partial send could not be repeated, so all messages are published or none.
            success: more operations to run in the transaction.

        Returns:
            Whether the conditions held.
        """
        publisher = self._unsent if compare else self._publisher
        exchanges = sorted(
            {publication.exchange for publication in publications if publication.exchange}
        )
        # Route by cached tables, on condition that they are current. Otherwise refresh and retry.
        tables = await self._tables(exchanges)
        while True:
            messages = [
                evolve(publication.message, queue=queue)
                for publication in publications
                for queue in await self._route(publication, tables)
            ]
            conditions = [
                *compare,
                *map(self.exchanges.unchanged, tables, tables.values(), strict=False),
            ]
            reads = [*self.exchanges.reads(name) for name in exchanges]
            reply = await publisher.publish(messages, conditions, success, reads)
            if reply.succeeded:
                return True
            for number, name in enumerate(exchanges):
                self.exchanges.update(name, reply.replies[2 * number : 2 * number + 2])
            used = tables
            tables = await self._tables(exchanges)
            if tables == used:
                # The tables were current, so one of the caller's conditions has failed.
                return False

    async def _tables(self, exchanges: Sequence[str]) -> dict[str, RoutingTable]:
        return {name: await self.exchanges.table(name) for name in exchanges}

    async def _route(
        self, publication: Publication, tables: Mapping[str, RoutingTable]
    ) -> list[QueueInfo]:
        """Return the queues that get a message."""
        if not publication.exchange:
            return [await self._queue(publication.routing_key)]
        table = tables[publication.exchange]
        check_exchange(publication.exchange, table.type, {})  # older versions stored any type
        queues = table.queues_for(publication.routing_key)
        # Celery's events are transient messages of a topic, to which mostly nobody listens.
        is_kept = table.type == "direct" or (table.type == "topic" and not publication.is_transient)
        if queues or not is_kept or not publication.deadletter_queue:
            return queues
        dead_letters = await self._queue(publication.deadletter_queue)
        if dead_letters.name not in self._declared:
            await self.declare(dead_letters)
        return [dead_letters]

    async def _queue(self, name: str) -> QueueInfo:
        """Return a queue as this connection has declared it, or else as another one has."""
        if known := self._declared.get(name) or self._looked_up.get(name):
            return known
        kvs = (await self._client.get(self._keys.declared(name))).kvs
        if len(self._looked_up) >= QUEUES_MAX:
            self._looked_up.clear()
        self._looked_up[name] = QueueInfo(name, ttl_ms=int(kvs[0].value or 0) if kvs else 0)
        return self._looked_up[name]

    async def fetch(self, queue: str) -> Delivery | None:
        """Return the first message of a queue, or None if it is empty."""
        return await (await self.open_consumer()).fetch(queue)

    async def subscribe(self, subscription: Subscription) -> None:
        """Deliver the messages of a queue from now on."""
        consumer = await self.open_consumer()
        queue = self._declared.get(subscription.queue)
        if queue is not None and queue.is_temporary:
            await self._keep_queue(queue.name, consumer)
        consumer.subscribe(subscription)

    # --- queues -----------------------------------------------------------------------------

    async def declare(self, queue: QueueInfo) -> int:
        """Create a queue if it does not exist. Return how many messages can be delivered."""
        self._declared[queue.name] = queue
        if queue.is_temporary:
            await self._keep_queue(queue.name, await self.open_consumer())
            return await self.size(queue.name)
        declared = self._keys.declared(queue.name)
        ttl = str(queue.ttl_ms or "")
        count = ops.get(self._keys.ready(queue.name), prefix=True, count_only=True)
        reply = await self._client.txn(
            [ops.value(declared, "==", ttl)], [count], [count, ops.put(declared, ttl)]
        )
        counted = reply.replies[0]
        return counted.count if isinstance(counted, RangeReply) else 0

    async def exists(self, queue: str) -> bool:
        """Whether a queue was declared by any connection, and still exists."""
        reads: list[TxnOp] = [
            ops.get(self._keys.declared(queue), count_only=True),
            ops.get(self._keys.users(queue), prefix=True, count_only=True),
        ]
        replies = (await self._client.txn(success=reads)).replies
        return any(isinstance(reply, RangeReply) and reply.count for reply in replies)

    async def bind(self, exchange: str, key: str, queue: str) -> None:
        """Bind a queue to an exchange."""
        info = await self._queue(queue)
        if info.is_temporary:
            consumer = await self.open_consumer()
            await self.exchanges.bind(exchange, key, info, consumer.connection, consumer.lease)
        else:
            await self.exchanges.bind(exchange, key, info, b"", 0)

    async def size(self, queue: str) -> int:
        """Return how many messages of a queue can be delivered."""
        ready = self._keys.ready(queue)
        return (await self._client.get(ready, prefix=True, count_only=True)).count

    async def purge(self, queue: str) -> int:
        """Delete the messages of a queue that can be delivered; return how many."""
        large = await self._purge_large(queue)
        return large + (await self._client.delete(self._keys.ready(queue), prefix=True)).deleted

    async def delayed(self, queue: str) -> list[bytes]:
        """Return the keys of the messages of a queue that are not yet due."""
        keys = await list_keys(self._client, self._keys.delayed)
        return [key for key in keys if self._keys.delayed_queue(key) == queue]

    async def purge_delayed(self, queue: str) -> int:
        """Delete the messages of a queue that are not yet due; return how many."""
        keys = await self.delayed(queue)
        deleted = 0
        for first in range(0, len(keys), PURGE_KEYS):
            kvs = await read_keys(self._client, keys[first : first + PURGE_KEYS])
            deletes = [
                self._large.delete_with(kv.key, decode_message(kv.value).large_body)
                for kv in filter(None, kvs)
            ]
            for reply in (await self._client.txn(success=deletes)).replies:
                deleted += reply.deleted if isinstance(reply, DeleteReply) else 0
                deleted += isinstance(reply, TxnReply) and reply.succeeded
        return deleted

    async def _purge_large(self, queue: str) -> int:
        """Delete the large messages of a queue that can be delivered; return how many."""
        if not await self._large.exist(self._keys.owner(queue)):
            return 0
        deleted = 0
        ready = await list_keys(self._client, self._keys.ready(queue))
        for first in range(0, len(ready), PURGE_KEYS):
            kvs = await read_keys(self._client, ready[first : first + PURGE_KEYS])
            deletes = [
                self._large.delete_with(kv.key, message.large_body)
                for kv in kvs
                if kv and (message := decode_message(kv.value)).large_body
            ]
            if deletes:
                replies = (await self._client.txn(success=deletes)).replies
                deleted += sum(
                    isinstance(txn_reply, TxnReply) and txn_reply.succeeded for txn_reply in replies
                )
        return deleted

    async def delete(self, queue: str, *, if_empty: bool = False) -> int:
        """Delete a queue with its bindings and messages; return how many could be delivered.

        With `if_empty`, a queue that has such messages is left as it is.
        """
        exchanges = sorted(
            {exchange for exchange, _, name in await self.bindings() if name == queue}
        )
        large = 0 if if_empty else await self._purge_large(queue)
        ready = self._keys.ready(queue)
        compare: list[Compare] = [ops.missing(ready, prefix=True)] if if_empty else []
        deletes: list[TxnOp] = [
            ops.delete(ready, prefix=True),
            ops.delete(self._keys.users(queue), prefix=True),
            ops.delete(self._keys.declared(queue)),
        ]
        unbind = [*self.exchanges.unbind_all(name, queue) for name in exchanges]
        reply = await self._client.txn(compare, [*deletes, *unbind])
        if not reply.succeeded:
            return 0
        self._declared.pop(queue, None)
        first = reply.replies[0]
        return large + (first.deleted if isinstance(first, DeleteReply) else 0)

    async def bindings(self) -> Sequence[tuple[str, str, str]]:
        """Return the exchange, binding key and queue of each binding."""
        prefix = self._keys.all_bindings
        reply = await self._client.get(prefix, prefix=True)
        parts = (kv.key[len(prefix) :].split(b"/") for kv in reply.kvs)
        return [(unquoted(part[0]), unquoted(part[2]), unquoted(part[1])) for part in parts]

    async def _keep_queue(self, queue: str, consumer: Consumer) -> None:
        """Keep a temporary queue in existence as long as this connection."""
        await self._client.put(self._keys.users(queue) + consumer.connection, lease=consumer.lease)

    def _report_lost(self) -> None:
        why = (
            "the lease of this connection has ended, so its unacknowledged messages have "
            "returned to their queues"
        )
        self._fail(error_from(ErrorCode.LEASE_NOT_FOUND, why))
