"""Lets `basic_get` find messages that were delivered to a consumer of the same process.

With `rpc://`, the first `get()` leaves a consumer on the reply queue, which reads only during the
next `get()`. `ready()` polls that queue on another connection, and must still find the replies.
"""

from collections import deque
from weakref import WeakValueDictionary

from coord.celery.address import Address
from coord.celery.cluster_connection import ClusterConnection
from coord.celery.consumer import Consumer, Delivery
from coord.errors import CoordError, ErrorCode, Refused
from coord.transport.waker import Waker

_offered: WeakValueDictionary[tuple[str, str], UnreadMessages] = WeakValueDictionary()
"""By login and queue."""


class UnreadMessages:
    """The inbox of a connection that consumes one queue, without acknowledgements or a limit.

    All messages of the queue pass through this inbox, so that they stay in order. Any thread may
    use it.
    """

    def __init__(
        self,
        cluster: ClusterConnection,
        consumer: Consumer,
        queue: str,
        inbox: deque[Delivery | CoordError],
        waker: Waker,
    ) -> None:
        self._cluster = cluster
        self._consumer = consumer
        self._queue = queue
        self._inbox = inbox
        self._waker = waker
        self._is_offered = False

    def offer(self, address: Address) -> None:
        """Let `unread_messages` return this object."""
        self._is_offered = True
        _offered[address.login, self._queue] = self

    def withdraw(self) -> None:
        """End the offer. Messages that were already taken can still be acknowledged."""
        self._is_offered = False

    @property
    def is_available(self) -> bool:
        """Whether it is offered, and has a message or can still receive one."""
        if not (self._is_offered and self._cluster.is_usable):
            return False
        try:
            return isinstance(self._inbox[0], Delivery)
        except IndexError:
            return self._consumer.is_receiving

    def take(self) -> Delivery | None:
        """Return the first message of the queue, or None if it is empty."""
        if not self._inbox:
            try:
                self._cluster.run(self._consumer.catch_up(self._queue))
            except Refused as error:  # the consumer reports the end of its lease
                if error.code is not ErrorCode.LEASE_NOT_FOUND:
                    raise
        try:
            first = self._inbox.popleft()
        except IndexError:
            return None
        if isinstance(first, CoordError):
            self._inbox.appendleft(first)
            return None
        self._cluster.call_soon(self._consumer.mark_read, first.key)
        return first

    def acknowledge(self, key: bytes) -> None:
        """Delete a message that was taken."""
        self._cluster.call_soon(self._consumer.acknowledge, key)

    def put_back(self, delivery: Delivery) -> None:
        """Return a message that was taken to the front of the inbox."""
        self._inbox.appendleft(delivery)
        if self._cluster.is_usable:
            self._waker.ring()


def unread_messages(address: Address, queue: str) -> UnreadMessages | None:
    """Return the inbox in this process that receives the messages of a queue, if there is one."""
    unread = _offered.get((address.login, queue))
    return unread if unread is not None and unread.is_available else None
