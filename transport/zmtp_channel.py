"""The client side without libzmq: a connection to a node, and its connection events.

For an event loop, there is one descriptor, which is readable whenever link_events() has work. In
addition, call link_events() at `due_ms`.
"""

import select
from collections import deque

from coord.transport.base import LinkEvent
from coord.transport.framing import CLIENT_HEADER, HEADER_BYTES, FramingError, size_fault
from coord.transport.settings import LinkSettings
from coord.transport.tls_context import TlsContext
from coord.transport.unpatched import unpatched
from coord.transport.zmtp_outgoing import Outgoing
from coord.transport.zmtp_poller import Poller
from coord.transport.zmtp_wire import Event, Ping, Ready

_PATIENCE = 4  # factor for the tolerated silence, because a program's loop may be busy for long
_UNREAD_MESSAGES = 256  # maximum number of unread messages before reading pauses


class ZmtpChannel:
    """ClientChannel over ZMTP. For one thread."""

    def __init__(self, address: str, settings: LinkSettings, tls: TlsContext | None = None) -> None:
        """Start connecting to `address`.

        Args:
            address: tcp://HOST:PORT, tls://HOST:PORT or ipc://PATH.
            settings: limits and timeouts.
            tls: the TLS context, if shared by several channels; else created from the settings.

        Raises:
            TransportError: invalid address, or TLS cannot be used; nothing is left open.
        """
        self.address = address
        self._settings = settings
        self._tls = tls or TlsContext(settings.tls)
        self._unread_max = settings.unread_messages or _UNREAD_MESSAGES
        self._inbox: deque[bytes] = deque()
        self._changes: list[LinkEvent] = []
        self.closed = False
        self.signals_once = False
        self.refused_count = 0
        self._poller = Poller()
        try:
            self._outgoing = Outgoing(
                address=address,
                kind=b"DEALER",
                welcome=b"ROUTER",
                message_bytes_max=settings.receive_bytes_max + HEADER_BYTES,
                ttl_ms=_PATIENCE * settings.heartbeat_timeout_ms,
                settings=settings,
                poller=self._poller,
                tls=self._tls,
                on_events=self._take,
                on_change=self._on_link_change,
            )
        except Exception:
            self._poller.close()
            raise

    @property
    def due_ms(self) -> float:
        """When link_events() has something to do even if nothing is readable, in monotonic ms."""
        # Each read or write can notice a change, of which no descriptor tells afterwards.
        return 0.0 if self._changes else self._outgoing.due_ms

    @property
    def fault(self) -> str:
        """Why it is not connected, if known, to follow "cannot connect: "."""
        reasons = self._outgoing.why_down, self._tls.fault
        return "" if self._outgoing.is_up else "; ".join(filter(None, reasons))

    @property
    def is_transferring(self) -> bool:
        """Whether a large message is in transit, in either direction."""
        return self._outgoing.is_transferring

    def filenos(self) -> tuple[int, ...]:
        """Return the descriptor that becomes readable."""
        return (self._poller.fileno,)

    def cork(self, *, is_on: bool) -> None:
        """While it is on, messages are only queued; then they leave with one system call."""
        self._outgoing.cork(is_on=is_on)

    def send(self, payload: bytes) -> bool:
        """Send one message or queue it; never blocks.

        Returns:
            Whether it was sent or queued. False: not connected according to link_events(), or the
            queue is full.

        Raises:
            FramingError: the payload is larger than the settings allow.
        """
        if len(payload) > self._settings.send_bytes_max:
            raise FramingError(size_fault(len(payload), self._settings.send_bytes_max))
        # Until the caller has seen the changes, it would take a new connection for the old one.
        return not self._changes and self._outgoing.send(CLIENT_HEADER, payload)

    def receive(self, max_messages: int) -> list[bytes]:
        """Return received messages; never blocks. Invalid messages are dropped."""
        inbox = self._inbox
        if not inbox:
            self._poll()
        return [inbox.popleft() for _ in range(min(max_messages, len(inbox)))]

    def pending(self) -> bool:
        """Whether something can be received now."""
        self._poll()
        return bool(self._inbox)

    def link_events(self) -> list[LinkEvent]:
        """Return the connection's events since the last call, in order."""
        self._poll()
        changes = self._changes
        self._changes = []
        return changes

    def close(self) -> None:
        """Close at once; may be called again."""
        if not self.closed:
            self.closed = True
            self._outgoing.close()
            self._poller.close()

    def _poll(self) -> None:
        if self.closed:
            return
        outgoing = self._outgoing
        outgoing.reads = len(self._inbox) < self._unread_max
        outgoing.poll()
        if not outgoing.is_up or outgoing.unsent:
            self._poller.wait(0)

    def _take(self, events: list[Event]) -> None:
        for event in events:
            if type(event) is bytes and event.startswith(CLIENT_HEADER):
                self._inbox.append(event[HEADER_BYTES:])
            elif not isinstance(event, Ready | Ping):
                self.refused_count += 1

    def _on_link_change(self, is_up: bool) -> None:
        self._changes.append(LinkEvent.UP if is_up else LinkEvent.DOWN)
        if not is_up:
            # The caller handles events first, and could take these for the next connection's.
            self._inbox.clear()


def is_possible() -> bool:
    """Whether this system has epoll or kqueue, which provide one descriptor per channel."""
    return unpatched(select, "epoll") is not None or hasattr(select, "kqueue")


class ZmtpDialer:
    """Dialer over ZMTP, for one thread; it starts no thread of its own."""

    def __init__(self, settings: LinkSettings | None = None) -> None:
        self._settings = settings or LinkSettings()
        self._tls = TlsContext(self._settings.tls)
        self._channels: list[ZmtpChannel] = []

    def dial(self, address: str) -> ZmtpChannel:
        """Start connecting to a node; returns at once.

        Raises:
            TransportError: invalid address, or TLS cannot be used.
        """
        channel = ZmtpChannel(address, self._settings, self._tls)
        self._channels = [channel for channel in self._channels if not channel.closed]
        self._channels.append(channel)
        return channel

    def close(self) -> None:
        """Close all connections."""
        for channel in self._channels:
            channel.close()
