"""Kombu's channel. Its exchanges, queues and messages are in the cluster."""

import logging
import time
from collections.abc import Callable, Coroutine
from datetime import UTC, datetime
from typing import Any

from amqp.protocol import queue_declare_ok_t
from kombu.entity import TRANSIENT_DELIVERY_MODE
from kombu.exceptions import ChannelError, OperationalError
from kombu.transport import virtual
from kombu.transport.base import to_rabbitmq_queue_arguments
from kombu.utils.json import dumps, loads
from kombu.utils.uuid import uuid

from coord.celery.batch import current_batch
from coord.celery.broker import Publication
from coord.celery.consumer import Delivery, PrefetchWindow, Subscription
from coord.celery.keys import rank_of
from coord.celery.publisher import OutgoingMessage, QueueInfo
from coord.celery.revocations import known_as_revoked, revoked_by
from coord.celery.stored_message import StoredMessage, encode_message
from coord.celery.successors import SENT, revocation_time
from coord.celery.unread import UnreadMessages, unread_messages
from coord.celery.unsupported import check_consumer, check_exchange, check_queue
from coord.errors import ErrorCode, Unavailable

Callback = Callable[[Any], Any]
EXPIRED_KEPT_MS = 86_400_000
"""How long an expired task is kept, so that a worker can store its expiry as the result."""
AT_ONCE_MS = 1000
"""Stands for a time to live of 0, with which only a consumer that is waiting gets a message."""

log = logging.getLogger("coord.celery")


class Channel(virtual.Channel):  # type: ignore[misc]
    """One channel of a connection. Its methods are defined by kombu.transport.base.StdChannel."""

    supports_fanout = True
    do_restore = False
    body_encoding = None
    """Bodies are stored as bytes, not in Base64."""
    connection: Any
    closed: bool

    def __init__(self, connection: Any, **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        options = connection.client.transport_options
        self.body_encoding = None
        # An application that has set `priority_steps` was written for the order of Redis.
        self._lowest_first = bool(options.get("lowest_priority_first", "priority_steps" in options))
        self._cluster = connection.cluster
        self._broker = connection.broker
        self._window = self._cluster.run(_new_window())
        self._unacked: dict[str, tuple[bytes, int]] = {}
        """Key and token of each message that the application has, by delivery tag."""
        self._borrowed: dict[str, tuple[UnreadMessages, Delivery]] = {}
        """Those that `basic_get` has taken from a consumer of this process; see `unread.py`."""
        self.lister_group: str | None = None
        """Set on the channel on which a Celery worker receives its tasks; see `Subscription`."""

    # --- exchanges and queues ---------------------------------------------------------------

    def exchange_declare(
        self,
        exchange: str | None = None,
        type: str = "direct",
        passive: bool = False,
        **options: Any,
    ) -> None:
        """Create an exchange if it does not exist.

        Raises:
            ChannelError: it exists with another type; or `passive`, and it does not exist.
            Misuse: coord does not support its type or one of its arguments.
        """
        name = exchange or f"amq.{type}"
        if passive:
            if not self._cluster.run(self._broker.exchanges.table(name)).revision:
                raise _not_found("exchange", name, "exchange_declare")
            return
        check_exchange(name, type or "direct", options.get("arguments") or {})
        declared_type = self._cluster.run(self._broker.exchanges.declare(name, type or "direct"))
        if declared_type != (type or "direct"):
            why = f"exchange {name!r} exists with the type {declared_type!r}, not {type!r}"
            raise ChannelError(why, (40, 10), "Channel.exchange_declare", "406")

    def exchange_delete(self, exchange: str, **_: Any) -> None:
        """Delete an exchange and its bindings."""
        self._cluster.run(self._broker.exchanges.delete(exchange))

    def prepare_queue_arguments(self, arguments: dict[str, Any], **options: Any) -> Any:
        """Add the options of a `Queue`, such as `message_ttl`, to its arguments."""
        return to_rabbitmq_queue_arguments(arguments, **options)

    def queue_declare(
        self, queue: str | None = None, passive: bool = False, **options: Any
    ) -> queue_declare_ok_t:
        """Create a queue if it does not exist, and return how many messages can be delivered.

        Raises:
            ChannelError: `passive`, and it does not exist.
            Misuse: coord does not support one of its arguments.
        """
        name = queue or f"amq.gen-{uuid()}"
        if passive:
            if not self._cluster.run(self._broker.exists(name)):
                raise _not_found("queue", name, "queue_declare")
            return queue_declare_ok_t(name, self._size(name), 0)
        arguments = options.get("arguments") or {}
        info = QueueInfo(
            name,
            is_temporary=bool(options.get("exclusive") or options.get("auto_delete")),
            ttl_ms=_ttl_ms(arguments.get("x-message-ttl")),
        )
        check_queue(name, arguments, is_temporary=info.is_temporary)
        return queue_declare_ok_t(name, self._cluster.run(self._broker.declare(info)), 0)

    def queue_bind(
        self, queue: str, exchange: str | None = None, routing_key: str = "", **_: Any
    ) -> None:
        """Bind a queue to an exchange."""
        name = exchange or "amq.direct"
        self._cluster.run(self._broker.bind(name, routing_key or "", queue))

    def queue_unbind(
        self, queue: str, exchange: str | None = None, routing_key: str = "", **_: Any
    ) -> None:
        """Delete the bindings of a queue with this routing key."""
        name = exchange or "amq.direct"
        self._cluster.run(self._broker.exchanges.unbind(name, routing_key or "", queue))

    def queue_delete(
        self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any
    ) -> int:
        """Delete a queue with its bindings and messages; return how many could be delivered."""
        deleted: int = self._cluster.run(self._broker.delete(queue, if_empty=if_empty))
        return deleted

    def after_reply_message_received(self, queue: str) -> None:
        """Keep the reply queue for the next call. It ends with the connection."""

    def list_bindings(self) -> Any:
        """Return the queue, exchange and routing key of each binding."""
        bindings = self._cluster.run(self._broker.bindings())
        return [(queue, exchange, key) for exchange, key, queue in bindings]

    def _size(self, queue: str) -> int:
        size: int = self._cluster.run(self._broker.size(queue))
        return size

    def _purge(self, queue: str) -> int:
        run = self._cluster.run
        scheduled = 0
        choice = self.connection.client.transport_options.get("purge_scheduled")
        if choice:  # first, because they become ready meanwhile
            scheduled = run(self._broker.purge_delayed(queue))
        elif choice is None and (kept := len(run(self._broker.delayed(queue)))):
            log.warning(
                "%d scheduled messages of queue %r were not purged and will be delivered. Set "
                "the transport option purge_scheduled=True to delete them too.",
                kept,
                queue,
            )
        purged: int = scheduled + run(self._broker.purge(queue))
        return purged

    # --- messages ---------------------------------------------------------------------------

    def basic_publish(
        self, message: dict[str, Any], exchange: str = "", routing_key: str = "", **_: Any
    ) -> None:
        """Send a message. When this returns, it is on the disks of a majority.

        Raises:
            OperationalError: no majority of the members has answered in time.
        """
        self._inplace_augment_message(message, exchange, routing_key)
        properties = message["properties"]
        now_unix_ms = int(time.time() * 1000)
        due_unix_ms = _due_unix_ms(message)
        ttl_ms = _ttl_ms(properties.get("expiration"))
        if ttl_ms and (message.get("headers") or {}).get("expires"):
            ttl_ms = max(ttl_ms, due_unix_ms - now_unix_ms) + EXPIRED_KEPT_MS
        rank = rank_of(properties.get("priority"), lowest_first=self._lowest_first)
        value = _encode(
            message, revocation_time(message, now_unix_ms), now_unix_ms + ttl_ms if ttl_ms else 0
        )
        outgoing = OutgoingMessage(QueueInfo(routing_key), rank, value, ttl_ms, due_unix_ms)
        is_transient = properties.get("delivery_mode") == TRANSIENT_DELIVERY_MODE
        publication = Publication(
            exchange or "", routing_key or "", outgoing, self.deadletter_queue, is_transient
        )
        batch = current_batch()
        address = self.connection.address
        if revoked := revoked_by(exchange or "", message):
            self._write(self._broker.revocations.store(revoked))
        if not (batch and batch.add(address, self._cluster, self._broker, publication)):
            self._write(self._broker.publish([publication]))

    def _write(self, work: Coroutine[Any, Any, object]) -> None:
        try:
            self._cluster.run(work)
        except Unavailable as error:
            if error.code is not ErrorCode.TIMED_OUT:
                raise
            # On any other error, kombu would reconnect several times. That is useless, because the
            # client has just tried all members, and the caller would wait for half a minute.
            raise OperationalError(str(error)) from error

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callback, consumer_tag: str, **options: Any
    ) -> None:
        """Deliver the messages of a queue from now on."""
        check_consumer(options.get("arguments") or {})
        self._tag_to_queue[consumer_tag] = queue
        self._active_queues.append(queue)
        self._consumers.add(consumer_tag)

        def deliver(delivery: Delivery) -> Any:
            if not self._window.limit:
                self._cluster.call_soon(self._window.mark_read, delivery.key)
            message = self._message(delivery, no_ack=no_ack)
            if not delivery.is_revoked:
                return callback(message)
            with known_as_revoked(message.headers["id"]):
                return callback(message)

        self.connection.subscribe(queue, deliver)
        subscription = Subscription(queue, self._window, no_ack, self.lister_group)
        self._cluster.run(self._broker.subscribe(subscription))
        if no_ack and not self.qos.prefetch_count:
            self.connection.offer_unread(queue)

    def basic_cancel(self, consumer_tag: str) -> None:
        """Deliver no more messages to a consumer. Those it has not read return to the queue."""
        if consumer_tag not in self._consumers:
            return
        self._consumers.remove(consumer_tag)
        queue = self._tag_to_queue.pop(consumer_tag)
        self._active_queues.remove(queue)
        if queue not in self._active_queues:
            self.connection.unsubscribe(queue)

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        """Return the first message of a queue, or None."""
        unread = unread_messages(self.connection.address, queue)
        delivery = unread.take() if unread else self._cluster.run(self._broker.fetch(queue))
        return None if delivery is None else self._message(delivery, no_ack=no_ack, lender=unread)

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        """Delete a message in the background, and with `multiple` all delivered before it.

        This is retried until the cluster confirms it.
        """
        if delivery_tag not in self._unacked:
            return
        tags = list(self._unacked) if multiple else [delivery_tag]
        for tag in tags[: tags.index(delivery_tag) + 1]:
            if delivery := self._unacked.pop(tag, None):
                self._acknowledge(tag, delivery[0])

    def _acknowledge(self, tag: str, key: bytes) -> None:
        if borrowed := self._borrowed.pop(tag, None):
            borrowed[0].acknowledge(key)
        else:
            self._cluster.call_soon(self.connection.acknowledge, key)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        """Delete a message, or return it to its old place in the queue."""
        if not requeue:
            self.basic_ack(delivery_tag)
        elif delivery_tag in self._unacked:
            self._requeue([delivery_tag])

    def basic_recover(self, requeue: bool = False) -> None:
        """Return all unacknowledged messages to their old places in the queues."""
        self._requeue(list(self._unacked))

    def _requeue(self, tags: list[str]) -> None:
        own = []
        for tag in reversed(tags):  # a borrowed message returns to the front
            held = self._unacked.pop(tag, None)
            if borrowed := self._borrowed.pop(tag, None):
                lender, delivery = borrowed
                lender.put_back(delivery)
            elif held is not None:
                own.append(held)
        self._cluster.run(self.connection.requeue(own))

    def basic_qos(
        self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False
    ) -> None:
        """Limit the number of unacknowledged messages; 0 for no limit."""
        self.qos.prefetch_count = prefetch_count
        self._cluster.call_soon(self._window.resize, prefetch_count or 0)

    def close(self) -> None:
        """End all consumers. Messages that were not acknowledged return to their queues."""
        if self.closed:
            return
        self.closed = True
        if self._cluster.is_usable:
            for consumer in list(self._consumers):
                self.basic_cancel(consumer)
            self.basic_recover(requeue=True)
        if self.connection is not None:
            self.connection.close_channel(self)

    def _message(
        self, delivery: Delivery, *, no_ack: bool, lender: UnreadMessages | None = None
    ) -> Any:
        content = decoded(delivery.message)
        # The copies of a message in several queues were sent with the same tag.
        content["properties"]["delivery_tag"] = self._next_delivery_tag()
        info = content["properties"]["delivery_info"]
        info["redelivered"] = delivery.deliveries > 1
        info[SENT] = delivery.message.sent_unix_ms
        # Lets the result backend delete the message together with storing the result (results.py).
        held = [self.connection.address.login, delivery.key.decode(), delivery.large_body.decode()]
        info["held"] = held
        message = self.Message(content, channel=self)
        if lender is not None:
            self._borrowed[message.delivery_tag] = (lender, delivery)
        if no_ack:
            self._acknowledge(message.delivery_tag, delivery.key)
        else:
            self._unacked[message.delivery_tag] = (delivery.key, delivery.token)
        return message


async def _new_window() -> PrefetchWindow:
    return PrefetchWindow()


def _ttl_ms(given: str | float | None) -> int:
    """Return a time to live as AMQP gives it; 0 if there is none."""
    if given is None or given == "":
        return 0
    return int(given) or AT_ONCE_MS


def _encode(message: dict[str, Any], sent_unix_ms: int, expires_unix_ms: int) -> bytes:
    """Return the value to store for a message from kombu."""
    head = {name: value for name, value in message.items() if name != "body"}
    body = message["body"] or b""
    content = body.encode() if isinstance(body, str) else bytes(body)
    return encode_message(StoredMessage(dumps(head), content, expires_unix_ms, b"", sent_unix_ms))


def decoded(message: StoredMessage) -> dict[str, Any]:
    """Return a stored message as kombu expects it."""
    content: dict[str, Any] = loads(message.head)
    content["body"] = message.body
    return content


def _due_unix_ms(message: dict[str, Any]) -> int:
    """Return the `eta` that Celery put into the headers of a task; 0 if it has none."""
    eta = (message.get("headers") or {}).get("eta")
    if not isinstance(eta, str):
        return 0
    try:
        due = datetime.fromisoformat(eta)
    except ValueError:
        return 0  # the worker reports the error
    return int((due if due.tzinfo else due.replace(tzinfo=UTC)).timestamp() * 1000)


def _not_found(kind: str, name: str, method: str) -> ChannelError:
    why = f"NOT_FOUND - no {kind} {name!r}"
    return ChannelError(why, (50, 10), f"Channel.{method}", "404")
