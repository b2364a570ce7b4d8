"""Kombu's transport `coord`: one connection of a program to the cluster."""

import sys
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from kombu.exceptions import ChannelError, OperationalError
from kombu.exceptions import ConnectionError as KombuConnectionError
from kombu.transport import virtual

from coord.celery.address import Address, connection_address
from coord.celery.broker import Broker
from coord.celery.channel import Channel
from coord.celery.cluster_connection import ClusterConnection
from coord.celery.consumer import Delivery
from coord.celery.keys import Keys
from coord.celery.outage_retries import outage_s
from coord.celery.passwords import hide_passwords
from coord.celery.pipeline import send_groups_at_once
from coord.celery.successors import note_successors
from coord.celery.unread import UnreadMessages
from coord.celery.unsupported import EXCHANGE_TYPES, check_options
from coord.celery.worker_features import DRIVER, enable_worker_features
from coord.errors import CoordError, MaybeDone, NotDone
from coord.transport.waker import Waker
from coord.version import VERSION

LEASE_S = 10.0
"""Default of the option `lease_seconds`."""

# Kombu imports this module for a URL, and creates the transport only inside `Connection.info()`.
hide_passwords()


class Transport(virtual.Transport):  # type: ignore[misc]
    """A connection.

    Its `transport_options`:

    * `lease_seconds` (10): when a process has died, its messages return to their queues after this
      time.
    * `outage_seconds` (no limit): how long a worker's task waits for a cluster that is away.
    * `lowest_priority_first`: deliver priority 0 before 9, as Redis does. By default 9 comes first,
      as with AMQP, unless `priority_steps` is set, an option for Redis.
    * `purge_scheduled`: whether a purge also deletes the messages that are not yet due. If it is
      not set, they stay, with a warning.
    * `deadletter_queue`: gets the messages for which a direct or topic exchange has no queue,
      except transient ones of a topic.
    """

    Channel = Channel
    can_parse_url = True
    default_port = None
    driver_type = DRIVER
    driver_name = "coord"
    recoverable_connection_errors = (KombuConnectionError, NotDone, MaybeDone, OSError)
    """After these, kombu connects again and repeats the call."""
    recoverable_channel_errors = (ChannelError,)
    connection_errors = (*recoverable_connection_errors, OperationalError)
    channel_errors = recoverable_channel_errors
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=EXCHANGE_TYPES, heartbeats=False
    )
    scheme = "coord"

    cluster: ClusterConnection
    broker: Broker
    address: Address
    _inbox_waker: Waker
    """Its descriptor is readable while the inbox has new entries."""

    def __init__(self, client: Any, **kwargs: Any) -> None:
        super().__init__(client, **kwargs)
        enable_worker_features()
        note_successors()
        send_groups_at_once()
        hide_passwords()  # again, for the parts of Celery that were loaded meanwhile
        # Each connection uses all members. Kombu would try their URLs in turns, and fail to parse
        # those with options.
        client.cycle = None
        self.callbacks: dict[str, Callable[[Delivery], Any]] = {}
        """Passes the messages of a queue to their consumer."""
        self._inbox: deque[Delivery | CoordError] = deque()
        self._unread: UnreadMessages | None = None

    def driver_version(self) -> str:
        """Return the version of coord."""
        return VERSION

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        """Return the URL of this connection, for logs."""
        return connection_address(self.client, self.scheme).url(None if include_password else mask)

    # --- the connection ---------------------------------------------------------------------

    def establish_connection(self) -> Transport:
        """Connect. Errors are those of `ClusterConnection` and `check_options`."""
        options = self.client.transport_options
        timeout_s = self.client.connect_timeout
        self.address = address = connection_address(self.client, self.scheme)
        check_options(options, address.space)
        outage_s(options)  # a mistake shows when the worker starts
        # A task that sends its retry or its successor is a part of draining the backlog.
        is_task = "celery" in sys.modules and bool(sys.modules["celery"].current_task)
        self.cluster = ClusterConnection(
            address, timeout_s * 1000 if timeout_s else None, use_reserve=is_task
        )
        lease_ms = int(float(options.get("lease_seconds") or LEASE_S) * 1000)
        self._inbox.clear()
        self._inbox_waker = Waker()
        self.broker = self.cluster.run(self._new_broker(lease_ms))
        self._avail_channels.append(self.create_channel(self))
        return self

    async def _new_broker(self, lease_ms: int) -> Broker:
        keys = Keys(self.address.prefix)
        return Broker(self.cluster.client, keys, lease_ms, self._receive, self._receive)

    def close_connection(self, connection: Transport) -> None:
        """Close. Messages that were not acknowledged return to their queues at once."""
        for channels in (self._avail_channels, self.channels):
            while channels:
                channels.pop().close()
        self.callbacks.clear()
        if self.cluster.is_usable:
            self.cluster.run(self.broker.close())
        self.cluster.close()
        self._inbox_waker.close()

    def verify_connection(self, connection: Transport) -> bool:
        """Whether the connection is open and belongs to this process."""
        return self.cluster.is_usable

    # --- consuming --------------------------------------------------------------------------

    def drain_events(self, connection: Transport, timeout: float | None = None) -> None:
        """Wait for one message and pass it to its consumer.

        Raises:
            socket.timeout: no message arrived in time.
            Unavailable: the connection is closed, or belongs to the parent process.
        """
        while not self._dispatch_next():
            if not self._inbox_waker.wait(timeout):
                self.cluster.check_usable()
                raise TimeoutError

    def register_with_event_loop(self, connection: Transport, loop: Any) -> None:
        """Let kombu's event loop call `on_readable` when messages have arrived."""
        loop.add_reader(self._inbox_waker.descriptor, self.on_readable, connection, loop)

    def unregister_from_event_loop(self, connection: Transport, loop: Any) -> None:
        """End these calls."""
        loop.remove_reader(self._inbox_waker.descriptor)

    def on_readable(self, connection: Transport, loop: Any) -> None:
        """Pass all messages that have arrived to their consumers."""
        self._inbox_waker.hush()
        for _ in range(len(self._inbox)):
            self._dispatch_next()

    def offer_unread(self, queue: str) -> None:
        """Let `basic_get` in this process take the messages that a consumer has not read."""
        consumer = self.broker.consumer
        if consumer is not None and self.callbacks.keys() == {queue}:
            self._withdraw_unread()
            self._unread = UnreadMessages(
                self.cluster, consumer, queue, self._inbox, self._inbox_waker
            )
            self._unread.offer(self.address)

    def _withdraw_unread(self) -> None:
        if self._unread is not None:
            self._unread.withdraw()
            self._unread = None

    def subscribe(self, queue: str, callback: Callable[[Delivery], Any]) -> None:
        """Pass the messages of a queue to a consumer."""
        self._withdraw_unread()  # the inbox may now contain the messages of several queues
        self.callbacks[queue] = callback

    def unsubscribe(self, queue: str) -> None:
        """Consume no more messages of a queue, and return those that no consumer has read."""
        self._withdraw_unread()
        self.callbacks.pop(queue, None)
        inbox = self._inbox.copy()  # the client's thread adds to it
        unread = [
            delivery
            for delivery in inbox
            if isinstance(delivery, Delivery) and delivery.queue == queue
        ]
        for delivery in unread:
            self._inbox.remove(delivery)
        self.cluster.run(self._unsubscribe(queue, unread))

    async def _unsubscribe(self, queue: str, unread: Sequence[Delivery]) -> None:
        if consumer := self.broker.consumer:
            consumer.unsubscribe(queue)
            await self.requeue([(delivery.key, delivery.token) for delivery in unread])

    def acknowledge(self, key: bytes) -> None:
        """Delete a message in the background. Called on the client's thread."""
        assert self.broker.consumer is not None
        self.broker.consumer.acknowledge(key)

    async def requeue(self, messages: Sequence[tuple[bytes, int]]) -> None:
        """Return messages, given by key and token, to their old places in the queues."""
        if messages and (consumer := self.broker.consumer):
            for key, token in messages:
                consumer.requeue(key, token)
            await consumer.flush()

    def _dispatch_next(self) -> bool:
        """Pass on the first entry of the inbox; return False if it is empty."""
        try:
            received = self._inbox.popleft()
        except IndexError:  # not checked beforehand, because another thread may take the entry
            return False
        if isinstance(received, CoordError):
            raise received
        if callback := self.callbacks.get(received.queue):
            callback(received)
        else:
            self.cluster.run(self.requeue([(received.key, received.token)]))
        return True

    def _receive(self, received: Delivery | CoordError) -> None:
        """Add a message or an error to the inbox. Called on the client's thread."""
        self._inbox.append(received)
        self._inbox_waker.ring()


class TlsTransport(Transport):
    """The transport for `coords://`, which uses TLS."""

    scheme = "coords"
