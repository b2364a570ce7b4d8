"""An outgoing connection with libzmq, for the socket types PUSH and DEALER."""

import math
import socket as network
from collections.abc import Callable
from contextlib import suppress

import zmq

from coord.transport.addresses import parse
from coord.transport.base import TransportError
from coord.transport.beat import next_beat_ms
from coord.transport.link_fault import ACCEPTED_ONLY, LinkFault
from coord.transport.settings import LinkSettings
from coord.transport.tcp_counts import TcpBytes, TcpCounts, tcp_bytes, tcp_counts
from coord.transport.zeromq_monitor import Monitor
from coord.transport.zeromq_socket import (
    NEVER_MS,
    NO_TLS,
    NOBLOCK,
    POLLIN,
    POLLOUT,
    Context,
    borrowed,
    is_ready,
    new_socket,
    set_heartbeats,
)
from coord.transport.zmtp_outgoing import LOOKUP_MS, Lookup
from coord.transport.zmtp_poller import monotonic_ms

_EVENTS = (
    zmq.EVENT_CONNECTED
    | zmq.EVENT_HANDSHAKE_SUCCEEDED
    | zmq.EVENT_CONNECT_RETRIED
    | zmq.EVENT_DISCONNECTED
)
_SLOW_LINK_FACTOR = 30  # heartbeat timeouts that one message may take over TCP
_HEARTBEAT_BYTES_MAX = 1024  # more data between two checks is part of a message
_LONG_MS = 1_000.0  # an attempt without an answer for so long is worth telling
_UNREACHABLE = "connection refused or address unreachable"
_CLOSED = "the other side closed the connection"
_NO_HANDSHAKE = "the handshake failed; is this the right port, and is it without TLS?"


class ZmqOutgoing:
    """A socket with at most one connection. For one thread.

    This class reconnects, instead of libzmq. libzmq would give up permanently after a protocol
    error, try only one address of a name, and block all its sockets while it looks the name up.
    It would also send a message that was meant for the old connection on the new one.

    For libzmq, only a complete message is a sign of life, so its heartbeat timeout also limits the
    time of one message on a slow link. Over TCP that timeout is therefore long. A silent peer is
    noticed sooner where the system counts the bytes of a connection.
    """

    def __init__(
        self,
        context: Context,
        kind: int,
        address: str,
        settings: LinkSettings,
        on_change: Callable[[bool], None] = lambda _is_up: None,
        on_round_trip: Callable[[float], None] = lambda _took_ms: None,
    ) -> None:
        """Create the socket; the first tend() starts to connect.

        Args:
            context: of libzmq.
            kind: zmq.PUSH or zmq.DEALER.
            address: tcp://HOST:PORT or ipc://PATH.
            settings: limits and timeouts.
            on_change: called when the connection is established or lost.
            on_round_trip: called at each heartbeat with the system's estimate in milliseconds.

        Raises:
            TransportError: invalid address, TLS, or no more descriptors; nothing is left open.
        """
        self.address = address
        self._parsed = parse(address)
        if self._parsed.is_tls:
            raise TransportError(f"cannot connect to {address!r}: {NO_TLS}")
        self._settings = settings
        self._on_change = on_change
        self._on_round_trip = on_round_trip
        self._has_heartbeats = not settings.unread_messages
        self._open(context, kind)
        self._lookup: Lookup | None = None
        self._tried = 0  # position in the resolved addresses
        self._endpoint = ""  # of the current attempt or connection; empty during a pause
        self._reached = ""  # the endpoint of the last established connection
        self._descriptor = -1  # from when the other side's system has accepted the connection
        self._began_ms = 0.0
        self._pause_ms = settings.reconnect_ms
        self._fault = LinkFault(lambda _reason: None)
        self._bytes: TcpBytes | None = None  # at the last check
        self._silent_checks = 0
        self._past = TcpCounts()  # of earlier connections
        self.tcp_counts = TcpCounts()
        """What the system had counted for all connections to this address at the last check."""
        self.is_up = False
        """Whether the connection is established."""
        self.changed_ms = monotonic_ms()
        """Since when it has been established, or not."""
        self.is_refused = False
        """Whether attempts fail at once where the last connection was established."""
        self.is_transferring = False
        """Whether the last check found a large message in transit, in either direction."""
        self.due_ms = 0.0
        """When to call tend() next, unless the monitor has events before that."""

    def _open(self, context: Context, kind: int) -> None:
        settings = self._settings
        try:
            self.socket = new_socket(context, kind, settings, settings.unread_messages)
            try:
                self.monitor = Monitor(self.socket, _EVENTS)
            except zmq.ZMQError:
                self.socket.close()
                raise
        except zmq.ZMQError as error:
            raise TransportError(f"cannot connect to {self.address!r}: {error}") from error
        self.socket.setsockopt(zmq.IMMEDIATE, 1)  # do not queue messages without a connection
        # Not -1, with which libzmq removes the endpoint later, perhaps during the next attempt.
        self.socket.setsockopt(zmq.RECONNECT_IVL, NEVER_MS)
        self.socket.setsockopt(zmq.HANDSHAKE_IVL, 0)  # tend() times the whole attempt
        if self._has_heartbeats:
            factor = 1 if self._parsed.is_local else _SLOW_LINK_FACTOR
            set_heartbeats(
                self.socket, settings.heartbeat_ms, factor * settings.heartbeat_timeout_ms
            )

    @property
    def why_down(self) -> str:
        """Why it is not connected; empty while it is, or when the first attempt has just begun."""
        if self._fault.text or self.is_up or not self._endpoint:
            return self._fault.text
        waited_ms = monotonic_ms() - self._began_ms
        return self._unanswered(waited_ms) if waited_ms >= _LONG_MS else ""

    def send(self, header: bytes, payload: bytes) -> bool:
        """Queue one message; False: not connected, or the queue is full."""
        if not self.is_up:
            return False
        try:
            self.socket.send(header + payload, NOBLOCK)
        except zmq.Again:
            return False
        return True

    def tend(self, now_ms: float) -> None:
        """Handle the monitor's events, connect if it is due, and disconnect from a silent peer."""
        for event, value in self.monitor.take():
            if self._endpoint:  # otherwise, it is about an attempt that was given up
                self._follow(event, value, now_ms)
        if now_ms < self.due_ms:
            return
        if not self._endpoint:
            self._connect(now_ms)
        elif not self.is_up:
            self._end(now_ms, self._unanswered(now_ms - self._began_ms))
        else:
            self._check(now_ms)

    def close(self, linger_ms: int = 0) -> None:
        """Close; queued messages are still sent for this time."""
        self.is_up = False
        self.monitor.close()
        self.socket.close(linger_ms)

    def _follow(self, event: int, value: int, now_ms: float) -> None:
        if event == zmq.EVENT_CONNECTED:
            self._descriptor = value
        elif event == zmq.EVENT_CONNECT_RETRIED:
            if self._descriptor < 0:
                self._end(now_ms, _UNREACHABLE)
        elif event == zmq.EVENT_DISCONNECTED:
            self._end(now_ms, _CLOSED if self.is_up else _NO_HANDSHAKE)
        elif not self.is_up:
            # A send alone may not notice the new connection for another millisecond.
            is_ready(self.socket, POLLOUT)
            self.is_up = True
            self.changed_ms = now_ms
            self.is_refused = False
            self._reached = self._endpoint
            self.due_ms = now_ms
            self._fault.clear()
            self._pause_ms = self._settings.reconnect_ms
            self._on_change(True)

    def _connect(self, now_ms: float) -> None:
        lookup = self._lookup
        if lookup is None or (lookup.is_over and self._tried == len(lookup.found)):
            # The name may have a new address, so look it up again after trying all addresses.
            lookup = Lookup(self._parsed)
            self._lookup = lookup
            self._tried = 0
        if not lookup.is_over:
            self.due_ms = now_ms + LOOKUP_MS
            return
        if not lookup.found:
            self._lookup = None
            self._pause(now_ms, f"no such host: {self._parsed.host}")
            return
        family, target = lookup.found[self._tried]
        self._tried += 1
        if self._parsed.is_local:
            endpoint = self.address
        elif family == network.AF_INET6:
            host, port, _, scope = target
            endpoint = f"tcp://[{host}%{scope}]:{port}" if scope else f"tcp://[{host}]:{port}"
        else:
            endpoint = f"tcp://{target[0]}:{target[1]}"
        self._drop_unread()
        try:
            self.socket.setsockopt(zmq.IPV6, family == network.AF_INET6)
            self.socket.connect(endpoint)
        except (zmq.ZMQError, ValueError) as error:  # the second error: an invalid path
            self._pause(now_ms, str(error))
            return
        self._endpoint = endpoint
        self._began_ms = now_ms
        self.due_ms = now_ms + self._settings.handshake_ms

    def _check(self, now_ms: float) -> None:
        """End the connection if no data has moved for the heartbeat timeout."""
        settings = self._settings
        counted = self._read_counts()
        if counted is None:
            self.due_ms = math.inf  # libzmq's own timeout remains
            return
        before = self._bytes or TcpBytes(0, 0, 0)
        self._bytes = counted
        self.due_ms = next_beat_ms(now_ms, settings.heartbeat_ms)
        new_bytes = counted.received - before.received
        # Without a backlog, acknowledgements prove nothing: a frozen process's system sends them.
        is_uploading = before.waiting > 0 and counted.acknowledged > before.acknowledged
        self.is_transferring = is_uploading or new_bytes > _HEARTBEAT_BYTES_MAX
        if is_uploading or new_bytes or not self._has_heartbeats:
            self._silent_checks = 0
            self._on_round_trip(self.tcp_counts.round_trip_ms)
            return
        # Checks are counted instead of time, because a suspended process sends no heartbeats.
        self._silent_checks += 1
        if self._silent_checks * settings.heartbeat_ms > settings.heartbeat_timeout_ms:
            self._end(now_ms, f"no answer to heartbeats for {settings.heartbeat_timeout_ms} ms")

    def _read_counts(self) -> TcpBytes | None:
        with suppress(OSError), borrowed(self._descriptor) as stream:  # the monitor reports its end
            now = tcp_counts(stream)
            past = self._past
            self.tcp_counts = now._replace(sent=past.sent + now.sent, again=past.again + now.again)
            return tcp_bytes(stream)
        return None

    def _end(self, now_ms: float, reason: str) -> None:
        with suppress(zmq.ZMQError):  # after a protocol error, libzmq has removed the endpoint
            self.socket.disconnect(self._endpoint)
        # A name can have further addresses, at which the other side has never listened.
        if self._endpoint == self._reached:
            self.is_refused = reason == _UNREACHABLE
        self.is_transferring = False
        self._endpoint = ""
        self._descriptor = -1
        self._bytes = None
        self.tcp_counts = self.tcp_counts._replace(round_trip_ms=0.0)
        self._past = self.tcp_counts
        self._pause(now_ms, reason)
        if self.is_up:
            self.is_up = False
            self.changed_ms = now_ms
            self._on_change(False)

    def _drop_unread(self) -> None:
        """Drop messages of the last connection, which must not count as those of the next."""
        while is_ready(self.socket, POLLIN):
            self.socket.recv(NOBLOCK)

    def _pause(self, now_ms: float, reason: str) -> None:
        self._fault.record(reason, len(self._lookup.found) if self._lookup is not None else 0)
        self.due_ms = now_ms + self._pause_ms
        self._pause_ms = min(2 * self._pause_ms, self._settings.reconnect_ms_max)

    def _unanswered(self, waited_ms: float) -> str:
        what = ACCEPTED_ONLY if self._descriptor >= 0 else "no answer"
        return f"{what} within {waited_ms:.0f} ms"
