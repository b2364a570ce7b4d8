"""The client side with libzmq: a DEALER socket to a node, and its connection events."""

import math

import zmq

from coord.transport.base import LinkEvent
from coord.transport.framing import CLIENT_HEADER, HEADER_BYTES, FramingError, size_fault
from coord.transport.settings import LinkSettings
from coord.transport.zeromq_outgoing import ZmqOutgoing
from coord.transport.zeromq_socket import (
    NOBLOCK,
    POLLIN,
    Context,
    is_ready,
    new_context,
    skip_parts,
)
from coord.transport.zmtp_poller import monotonic_ms


class ZmqChannel:
    """ClientChannel over libzmq. For one thread.

    An event loop waits for two descriptors: one for messages, one for link events. libzmq signals
    both only on changes, and any call on a socket may consume its signal. So whatever is left
    unread makes the channel due at once, and `pending` must be asked after every send.
    """

    def __init__(self, context: Context, address: str, settings: LinkSettings) -> None:
        """Start connecting to `address`.

        Raises:
            TransportError: invalid address, or TLS; nothing is left open.
        """
        self.address = address
        self._settings = settings
        self._changes: list[LinkEvent] = []
        self._outgoing = ZmqOutgoing(context, zmq.DEALER, address, settings, self._on_link_change)
        self._dealer = self._outgoing.socket
        self.closed = False
        self.signals_once = True
        self.refused_count = 0
        self._outgoing.tend(monotonic_ms())

    @property
    def due_ms(self) -> float:
        """When link_events() has something to do even if nothing is readable, in monotonic ms."""
        if self.closed:
            return math.inf
        has_news = self._changes or self.pending() or self._outgoing.monitor.has_events
        return 0.0 if has_news else self._outgoing.due_ms

    @property
    def fault(self) -> str:
        """Why it is not connected, if known, to follow "cannot connect: "."""
        return self._outgoing.why_down

    @property
    def is_transferring(self) -> bool:
        """Whether a large message is in transit; always False where the system counts no bytes."""
        return self._outgoing.is_transferring

    def filenos(self) -> tuple[int, int]:
        """Return the descriptors that become readable: (messages, link events)."""
        return self._dealer.fileno(), self._outgoing.monitor.fileno

    def cork(self, *, is_on: bool) -> None:
        """Do nothing: libzmq decides when it writes."""

    def send(self, payload: bytes) -> bool:
        """Queue one message; never blocks.

        Returns:
            Whether it was queued. False: not connected according to link_events(), or the queue is
            full.

        Raises:
            FramingError: the payload is larger than the settings allow.
        """
        if len(payload) > self._settings.send_bytes_max:
            raise FramingError(size_fault(len(payload), self._settings.send_bytes_max))
        return not self._changes and self._outgoing.send(CLIENT_HEADER, payload)

    def receive(self, max_messages: int) -> list[bytes]:
        """Return received messages; never blocks. Invalid messages are dropped."""
        arrived: list[bytes] = []
        message_bytes_max = self._settings.receive_bytes_max + HEADER_BYTES
        for _ in range(max_messages):
            if not self.pending():
                break  # checking first takes a tenth of the time of an exception
            message = self._dealer.recv(NOBLOCK)
            if (
                skip_parts(self._dealer)
                or len(message) > message_bytes_max
                or not message.startswith(CLIENT_HEADER)
            ):
                self.refused_count += 1
            else:
                arrived.append(message[HEADER_BYTES:])
        return arrived

    def pending(self) -> bool:
        """Whether something can be received now."""
        # The socket is asked also while it is down, because that resets its descriptor.
        return not self.closed and is_ready(self._dealer, POLLIN) and self._outgoing.is_up

    def link_events(self) -> list[LinkEvent]:
        """Return the connection's events since the last call, in order."""
        if not self.closed:
            self._outgoing.tend(monotonic_ms())
        changes = self._changes
        self._changes = []
        return changes

    def close(self) -> None:
        """Close at once; may be called again."""
        if not self.closed:
            self.closed = True
            self._outgoing.close()

    def _on_link_change(self, is_up: bool) -> None:
        self._changes.append(LinkEvent.UP if is_up else LinkEvent.DOWN)


class ZmqDialer:
    """Dialer over libzmq: one I/O thread for all connections of a client."""

    def __init__(self, settings: LinkSettings | None = None) -> None:
        self._settings = settings or LinkSettings()
        self._context = new_context()
        self._channels: list[ZmqChannel] = []

    def dial(self, address: str) -> ZmqChannel:
        """Start connecting to a node; returns at once.

        Raises:
            TransportError: invalid address, or TLS.
        """
        channel = ZmqChannel(self._context, address, self._settings)
        self._channels = [channel for channel in self._channels if not channel.closed]
        self._channels.append(channel)
        return channel

    def close(self) -> None:
        """Close all connections and the I/O thread."""
        for channel in self._channels:
            channel.close()
        self._context.term()
