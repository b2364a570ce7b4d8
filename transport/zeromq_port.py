"""A listening port with libzmq, for the socket types PULL and ROUTER."""

import math
import os
import platform
import socket as network
import sys
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

import zmq

from coord.transport.addresses import bound_address, close_listener, inode_of, listen, parse
from coord.transport.base import OnRefused, TransportError
from coord.transport.framing import HEADER_BYTES, Channel, find_fault, header
from coord.transport.refusal_report import RefusalReport
from coord.transport.settings import LinkSettings
from coord.transport.tcp_counts import tcp_bytes
from coord.transport.traffic import Traffic
from coord.transport.zeromq_inbox import MESSAGE_COST_BYTES, Inbox
from coord.transport.zeromq_monitor import Monitor
from coord.transport.zeromq_socket import (
    NO_TLS,
    NOBLOCK,
    POLLIN,
    Context,
    borrowed,
    is_ready,
    new_socket,
    skip_parts,
)
from coord.transport.zmtp_listener import remote_of
from coord.transport.zmtp_poller import Poller, monotonic_ms

_EVENTS = zmq.EVENT_ACCEPTED | zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED
_SRCFD = int(zmq.SRCFD)
_LARGEST_MESSAGES = 16  # how many messages of the maximum size fit into the inbox
_MESSAGES_PER_COLLECTION = 4096  # more than a node handles in one turn, so a backlog is noticed
_SWEEP_MS = 100.0
_CONNECTIONS_PER_SWEEP = 32
_HEARTBEAT_BYTES_MAX = 4096  # between two sweeps of one connection
_SYSTEM_BUFFER_BYTES = 32 * 1024 * 1024  # received, but not yet read by libzmq
_NO_HANDSHAKE = "used another protocol, TLS or a wrong socket type, or sent nothing in time"


class Incoming:
    """An accepted connection."""

    __slots__ = ("descriptor", "held_bytes", "received_bytes", "remote")

    def __init__(self, descriptor: int, remote: str) -> None:
        self.descriptor = descriptor
        self.remote = remote
        """The other side's address."""
        self.received_bytes = 0
        """What the system had received at the last sweep."""
        self.held_bytes = 0
        """What the sweeps have seen arrive since a message was last taken."""


class Arrival(NamedTuple):
    """A received message."""

    connection: Incoming | None
    """None if it has ended."""
    routing_id: bytes
    """Empty on a PULL socket."""
    payload: bytes
    fault: str
    """Why it is invalid, if so."""


class ZmqPort:
    """A bound socket and its connections. For one thread.

    libzmq names a connection only by its descriptor, and descriptors are reused. But it reports
    the end of a connection before it closes the descriptor. So a descriptor belongs to the
    connection that is recorded for it, provided that the monitor was read after its use.

    libzmq's receive queue has no limit here. With a full queue, libzmq 4.3 aborts the process if
    the connection breaks while a heartbeat is waiting, and any sender may use heartbeats. So the
    port moves messages to an inbox, and disconnects the largest sender when that is full.
    """

    def __init__(
        self,
        context: Context,
        kind: int,
        address: str,
        channel: Channel,
        settings: LinkSettings,
        poller: Poller,
        on_refused: OnRefused,
    ) -> None:
        """Start listening.

        Args:
            context: of libzmq.
            kind: zmq.PULL or zmq.ROUTER.
            address: tcp://HOST:PORT or ipc://PATH.
            channel: the kind of connection, sent in each message header.
            settings: limits and timeouts.
            poller: watches the sockets.
            on_refused: called for refused connections.

        Raises:
            TransportError: the address is in use, invalid or not supported; nothing is left open.
        """
        self._written = parse(address)
        if self._written.is_tls or (settings.tls is not None and channel is Channel.PEER):
            raise TransportError(f"cannot listen on {address!r}: {NO_TLS}")
        if self._written.is_local and platform.libc_ver()[0] != "glibc":
            raise TransportError(
                f"cannot listen on {address!r}: without glibc, libzmq cannot tell the connections "
                "of a local socket apart; use a tcp:// address or COORD_TRANSPORT=native"
            )
        # Opened here, because libzmq would take a path from a process that still listens on it.
        self._listening = listen(self._written)
        self._inode = inode_of(self._written)
        self.address = bound_address(self._listening, self._written)
        self._channel = channel
        self._header = header(channel)
        self._settings = settings
        self._poller = poller
        self.socket = new_socket(context, kind, settings, unread_messages=0)
        self._has_routing_ids = kind == zmq.ROUTER
        self._inbox: Inbox[Arrival] = Inbox(
            _LARGEST_MESSAGES * settings.receive_bytes_max
            + settings.queue_messages * MESSAGE_COST_BYTES
        )
        # With a domain, libzmq refuses ZMTP 1.0, as which it would read any other protocol.
        self.socket.setsockopt(zmq.ZAP_DOMAIN, b"coord")
        self._monitor = Monitor(self.socket, _EVENTS)
        self._is_bound = False
        self.connections: dict[int, Incoming] = {}
        """The open connections by descriptor."""
        self.connections_max = sys.maxsize
        """The maximum number of connections; further ones are closed."""
        self.lost_ms = -math.inf
        """When an established connection last ended."""
        self.on_ended: Callable[[Incoming], None] = lambda _connection: None
        self.strangers = RefusalReport(channel.name.lower(), on_refused)
        self.traffic = Traffic()
        """The sizes of all messages."""
        # The connections whose handshake may be unfinished. libzmq does not say which handshake has
        # succeeded, so successes are counted until there are as many as these connections.
        self._shaking: set[Incoming] = set()
        self._shaken_count = 0
        self._unswept: deque[int] = deque()
        self._next_sweep_ms = 0.0
        # The message socket's signal is used up by `has_arrived`, which follows every wait.
        poller.add(self.socket.fileno(), lambda _state: True)
        poller.add(self._monitor.fileno, lambda _state: self.follow())
        poller.tend(self)

    @property
    def has_arrived(self) -> bool:
        """Whether a message is waiting."""
        return bool(self._inbox) or self._is_readable()

    def _is_readable(self) -> bool:
        return not self.socket.closed and is_ready(self.socket, POLLIN)

    def collect(self) -> None:
        """Move messages from libzmq to the inbox, and keep the inbox within its limit."""
        for _ in range(_MESSAGES_PER_COLLECTION):
            if not self._is_readable():
                return
            self._read()
            while self._inbox.is_overfull:
                connection = self._inbox.trim_largest().connection
                if connection is not None and self._is_open(connection):
                    limit = self._inbox.bytes_max
                    self.end(connection, f"sent the most while over {limit} bytes were unread")

    def take(self) -> Arrival | None:
        """Return the next collected message; None if there is none."""
        arrival = self._inbox.take()
        if arrival is None or arrival.connection is None or self._is_open(arrival.connection):
            return arrival
        return arrival._replace(connection=None)

    def _is_open(self, connection: Incoming) -> bool:
        return self.connections.get(connection.descriptor) is connection

    def _read(self) -> None:
        routing_id = self.socket.recv(NOBLOCK) if self._has_routing_ids else b""
        frame = self.socket.recv(NOBLOCK, copy=False)
        message = frame.bytes
        self.traffic.received_bytes += len(message)
        fault = ""
        if frame.more:
            fault = f"message of {1 + skip_parts(self.socket)} parts; expected 1"
        elif (
            not message.startswith(self._header)
            or len(message) > self._settings.receive_bytes_max + HEADER_BYTES
        ):
            fault = find_fault(message, self._channel, self._settings.receive_bytes_max)
        self.follow()
        descriptor = int(frame.get(_SRCFD))
        connection = self.connections.get(descriptor)
        if connection is not None:
            connection.held_bytes = 0
            if connection in self._shaking:  # a message proves that its handshake has succeeded
                self._shaking.remove(connection)
                self._shaken_count = max(0, self._shaken_count - 1)
        arrival = Arrival(connection, routing_id, message[HEADER_BYTES:], fault)
        self._inbox.put(descriptor, arrival, len(message))

    def follow(self) -> None:
        """Handle the monitor's events."""
        if not self._monitor.has_events:
            return
        accepted = []
        for event, descriptor in self._monitor.take():
            if event == zmq.EVENT_ACCEPTED:
                connection = Incoming(descriptor, _remote_at(descriptor))
                self.connections[descriptor] = connection
                self._shaking.add(connection)
                accepted.append(connection)
            elif event == zmq.EVENT_HANDSHAKE_SUCCEEDED:
                self._shaken_count += 1
            elif ended := self.connections.pop(descriptor, None):
                if ended in self._shaking:
                    self._shaking.remove(ended)
                    self.strangers.report(_NO_HANDSHAKE, ended.remote)
                else:
                    self.lost_ms = monotonic_ms()
                self.on_ended(ended)
            if self._shaken_count >= len(self._shaking):
                self._shaking.clear()
                self._shaken_count = 0
        if (excess := len(self.connections) - self.connections_max) > 0:
            for connection in accepted[-excess:]:
                self.end(connection, "not accepted: file descriptors exhausted")

    def end(self, connection: Incoming, reason: str) -> None:
        """Close a connection by shutting its socket down, because libzmq has no call for this."""
        self.strangers.report(reason, connection.remote)
        # An error means that it has ended already.
        with suppress(OSError), _duplicate(connection.descriptor) as kept:
            self.follow()
            if self._is_open(connection):
                kept.shutdown(network.SHUT_RDWR)
                del self.connections[connection.descriptor]
                self._shaking.discard(connection)
                self.on_ended(connection)

    def flush(self) -> None:
        """Start accepting at the first wait, so that a node greets nobody before its loop runs."""
        if not self._is_bound:
            self._is_bound = True
            self.socket.setsockopt(zmq.USE_FD, os.dup(self._listening.fileno()))
            # With USE_FD, only the scheme matters.
            self.socket.bind("ipc://coord" if self._written.is_local else "tcp://127.0.0.1:0")

    def tend(self, now_ms: float) -> None:
        """Limit unread input, and check a few connections for endless multipart messages."""
        self.collect()
        if now_ms < self._next_sweep_ms or self._written.is_local:
            return
        self._next_sweep_ms = now_ms + _SWEEP_MS
        self.follow()
        if not self._unswept:
            self._unswept.extend(self.connections)
        for _ in range(min(_CONNECTIONS_PER_SWEEP, len(self._unswept))):
            if connection := self.connections.get(self._unswept.popleft()):
                self._sweep(connection)

    def _sweep(self, connection: Incoming) -> None:
        """Close a connection that keeps sending data without ever completing a message."""
        counted = None
        with suppress(OSError), borrowed(connection.descriptor) as stream:  # it may have ended
            counted = tcp_bytes(stream)
        if counted is None:
            return
        # What has arrived before the first sweep after a message may belong to that message.
        new_bytes = counted.received - connection.received_bytes
        connection.received_bytes = counted.received
        if new_bytes > _HEARTBEAT_BYTES_MAX:
            connection.held_bytes += new_bytes if connection.held_bytes else 1
        bytes_max = _LARGEST_MESSAGES * self._settings.receive_bytes_max + _SYSTEM_BUFFER_BYTES
        if connection.held_bytes > bytes_max:
            self.end(connection, f"sent more than {bytes_max} bytes without completing a message")

    def close(self, linger_ms: int = 0) -> None:
        """Stop listening; queued messages are still sent for this time. May be called again."""
        if self.socket.closed:
            return
        self._poller.forget(self)
        self._poller.remove(self.socket.fileno())
        self._poller.remove(self._monitor.fileno)
        close_listener(self._listening, self._written, self._inode)
        self._monitor.close()
        self.socket.close(linger_ms)
        self.connections.clear()
        self._inbox.clear()


def _duplicate(descriptor: int) -> network.socket:
    """Return a second descriptor of a connection. `socket.dup` would make both of them blocking."""
    with borrowed(descriptor) as stream:
        return network.fromfd(descriptor, stream.family, stream.type)


def _remote_at(descriptor: int) -> str:
    try:
        with borrowed(descriptor) as stream:
            return remote_of(stream, stream.getpeername())
    except OSError:
        return "unknown"  # it has disconnected
