"""A listening port of a node: accepts connections, reads their messages, and refuses invalid ones.

Received messages wait in a limited inbox. While it is full, nothing more is read, and TCP makes the
senders wait. When there is space again, the connections that had to wait are read first, in the
order in which they started to wait, so that busy senders cannot block others. A connection that is
silent for too long or violates the protocol is closed. If it never used the protocol, it is
reported to `on_refused` with its address.

Both transports use this port, and so have the same limits. For libzmq, it is given an `Engine`.
"""

import errno
import math
import os
import socket as network
import struct
import sys
from collections import deque
from collections.abc import Callable

from coord.transport import tls_identity
from coord.transport.accepted import Accepted, Engine
from coord.transport.addresses import (
    bound_address,
    close_listener,
    inode_of,
    listen,
    parse,
    prepare,
    reason_of,
)
from coord.transport.base import OnRefused, Refusal, TransportError
from coord.transport.framing import HEADER_BYTES, Channel, find_fault, header, size_fault
from coord.transport.refusal_report import RefusalReport
from coord.transport.send_buffers import LARGE_BYTES, STALLED, SendBuffers
from coord.transport.settings import LinkSettings
from coord.transport.tls import SCRATCH_BYTES, TlsStream
from coord.transport.tls_context import TlsContext
from coord.transport.tls_errors import WITHDRAWN
from coord.transport.tls_handshakes import PATIENCE, Handshakes
from coord.transport.traffic import Traffic
from coord.transport.zmtp_connection import READ_BYTES, Connection, ConnectionEnded, Interest
from coord.transport.zmtp_poller import WRITABLE, Poller, monotonic_ms
from coord.transport.zmtp_wire import Decoder, SkippedMessage

_ACCEPTS_PER_TURN = 64
_READS_PER_TURN = 16
_INBOX_BYTES_MAX = 4 * 1024 * 1024
_HALVES_BYTES_MAX = 256 * 1024 * 1024  # total size of incomplete messages
# Limit per wait(), because refused messages also take time, but do not fill the inbox.
_READ_MS = 15.0
_SWEEP_MS = 50.0
_ACCEPT_PAUSE_MS = 500.0
_SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
_ROUTE_RANDOM_BYTES = 4
_HALVES = f"too much data in incomplete messages: at most {_HALVES_BYTES_MAX} bytes in total"
_MUTE = "used another protocol, or sent nothing in time"

OnUnfit = Callable[[Accepted, str], None]
"""Called for an invalid message, with the reason."""


class Listener:
    """A listening socket and its connections. For one thread."""

    def __init__(
        self,
        address: str,
        channel: Channel,
        kind: bytes,
        welcome: bytes,
        settings: LinkSettings,
        poller: Poller,
        on_refused: OnRefused,
        engine: Engine | None = None,
    ) -> None:
        """Start listening.

        Args:
            address: tcp://HOST:PORT, tls://HOST:PORT or ipc://PATH.
            channel: the kind of connection, sent in each message header.
            kind: the ZeroMQ socket type of this side.
            welcome: the socket type that may connect.
            settings: limits and timeouts.
            poller: watches all descriptors; its wait() accepts connections and reads.
            on_refused: called for refused connections.
            engine: speaks the protocol, without TLS; by default, coord's own code does.

        Raises:
            TransportError: the address is in use or invalid, or the TLS files cannot be used;
                nothing is left open.
        """
        self._written = parse(address)
        self._engine = engine
        self.descriptors_per_connection = engine.descriptors_per_connection if engine else 1
        self._header = header(channel)
        self._channel = channel
        self._kind = kind
        self._welcome = frozenset((welcome,))
        self._settings = settings
        self._is_for_members = channel is Channel.PEER
        self._tls = self._new_tls(on_refused) if self._written.is_tls else None
        self._withdrawals = 0  # `TlsContext.withdrawals` when the current connections began
        self._listening = listen(self._written)
        self._inode = inode_of(self._written)
        self.address = bound_address(self._listening, self._written)
        self._poller = poller
        self._refusals = RefusalReport(channel.name.lower(), on_refused)
        self.on_unfit: OnUnfit = lambda connection, fault: self._refusals.report(
            fault, connection.remote
        )
        self._scratch = memoryview(bytearray(SCRATCH_BYTES if self._tls else READ_BYTES))
        self._connections: dict[int, Accepted] = {}
        self.connections_max = sys.maxsize
        """The maximum number of connections; further ones wait to be accepted."""
        self.routes: dict[bytes, Accepted] = {}
        """Connections that have completed the ZMTP handshake, by route."""
        # Random, so that no route of this process is one from before a restart.
        self._route_prefix = os.urandom(_ROUTE_RANDOM_BYTES)
        self._route_count = 0
        self.inbox: deque[tuple[bytes, bytes]] = deque()
        """Received (route, payload) pairs, in order."""
        self._inbox_bytes = 0
        self.traffic = Traffic()
        """Traffic of all accepted connections."""
        self._halves_bytes = 0  # total size of incomplete messages
        self._unsent: set[Accepted] = set()
        self.send_buffers: SendBuffers[Accepted] = SendBuffers()
        self._handshakes = Handshakes(self._read)
        # Readable connections that were not read yet, in order.
        self._unread: dict[Accepted, None] = {}
        self._round = 0
        self._read_until_ms = 0.0  # for this iteration of the poller
        self._is_closed = False
        self._next_sweep_ms = 0.0
        self.lost_ms = -math.inf
        """When an established connection last ended."""
        # Accept no connections before this time; set after a lack of resources.
        self._accepts_from_ms = 0.0
        poller.add(self._listening.fileno(), self._on_acceptable)
        poller.tend(self)
        if self._tls is not None:
            poller.tend(self._handshakes)

    # --- what the owner asks ----------------------------------------------------------------

    @property
    def has_arrived(self) -> bool:
        """Whether there is something in the inbox, or an engine has something for it."""
        return bool(self.inbox) or (self._engine is not None and bool(self._unread))

    @property
    def accepts(self) -> bool:
        """Whether new connections are accepted, and do not wait for resources."""
        return not self._accepts_from_ms

    def take(self) -> tuple[bytes, bytes]:
        """Remove and return the oldest (route, payload) of the inbox, which must not be empty."""
        taken = self.inbox.popleft()
        self._inbox_bytes -= len(taken[1])
        return taken

    def queue(self, connection: Accepted, payload: bytes) -> bool:
        """Queue a message for flush(); False: the queue is full, or the connection has ended."""
        if connection.is_full:
            self._flush_one(connection)
            if connection.route not in self.routes or connection.is_full:
                return False
        buffers = self.send_buffers
        if len(payload) >= LARGE_BYTES and not buffers.admit(
            connection, len(payload), monotonic_ms()
        ):
            for stalled in buffers.stalled(monotonic_ms()):
                self._end(stalled, STALLED)
            return False
        connection.queue(self._header, payload)
        self._unsent.add(connection)
        return True

    def flush(self) -> None:
        """Send queued data, as much as possible."""
        if self._unsent:
            unsent, self._unsent = self._unsent, set()
            for connection in unsent:
                self._flush_one(connection)
        if self._engine is not None and self._unread:  # the poller does not report these again
            self._read_waiting()

    def close(self, linger_ms: float = 0.0) -> None:
        """Stop listening; queued data is still sent for this time. May be called again."""
        if self._is_closed:
            return
        self._is_closed = True
        self._accepts_from_ms = 0.0
        self._poller.remove(self._listening.fileno())
        close_listener(self._listening, self._written, self._inode)
        until_ms = monotonic_ms() + linger_ms
        self.flush()
        while linger_ms and monotonic_ms() < until_ms:
            if not any(connection.unsent for connection in self._connections.values()):
                break
            self._poller.wait(until_ms - monotonic_ms())
            self.inbox.clear()  # it will not be read any more
            self._inbox_bytes = 0
        for connection in list(self._connections.values()):
            self._end(connection)
        self._poller.forget(self)
        self._poller.forget(self._handshakes)
        if self._engine is not None:
            self._engine.close()

    # --- letting in -------------------------------------------------------------------------

    def _on_acceptable(self, _state: int) -> None:
        now_ms = monotonic_ms()
        for _ in range(_ACCEPTS_PER_TURN):
            if len(self._connections) >= self.connections_max:
                self._pause_accepting("file descriptors", now_ms)
                return
            try:
                stream, peer_name = self._listening.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno in _SHORTAGES:
                    self._pause_accepting(_shortage_of(error), now_ms)
                    return
                continue  # it disconnected before it was accepted
            try:
                self._let_in(stream, peer_name, now_ms)
            except OSError as error:  # an engine needs further descriptors
                stream.close()
                self._pause_accepting(_shortage_of(error), now_ms)
                return

    def _pause_accepting(self, lacking: str, now_ms: float) -> None:
        """Leave connections in the system's queue; trying again at once would be a busy loop."""
        self._refusals.report(f"not accepted: {lacking} exhausted", "unknown")
        self._accepts_from_ms = now_ms + _ACCEPT_PAUSE_MS
        self._poller.remove(self._listening.fileno())

    def _let_in(self, stream: network.socket, peer_name: object, now_ms: float) -> None:
        try:
            prepare(stream)
        except OSError:
            stream.close()  # it has disconnected
            return
        connection = self._open(stream, now_ms)
        connection.remote = remote_of(stream, peer_name)
        self._route_count += 1
        # Never reused, unlike descriptors: a late answer must not reach another client.
        connection.route = self._route_prefix + self._route_count.to_bytes(6, "big")
        on_ready = self._on_ready if self._tls is None else self._on_tls_ready
        try:
            self._poller.add(connection.fileno, lambda state: on_ready(connection, state))
        except OSError as error:
            connection.close()  # the system also limits the number of watched descriptors
            self._refusals.report(f"not accepted: {reason_of(error)}", connection.remote)
            return
        self._connections[connection.fileno] = connection
        self._flush_one(connection)

    def _open(self, stream: network.socket, now_ms: float) -> Accepted:
        if self._engine is not None:
            return self._engine.open(stream, self.traffic, self)
        transport_stream, watch_room = self._spoken_over(stream)
        return Connection(
            stream=transport_stream,
            kind=self._kind,
            decoder=Decoder(self._welcome, self._settings.receive_bytes_max + HEADER_BYTES),
            settings=self._settings,
            scratch=self._scratch,
            interest=watch_room,
            now_ms=now_ms,
            is_server=True,
            traffic=self.traffic,
        )

    def _new_tls(self, on_refused: OnRefused) -> TlsContext:
        port = self._channel.name.lower()
        context = TlsContext(
            self._settings.tls,
            listens=True,
            on_fault=lambda reason: on_refused(Refusal(port, reason, remote="this node")),
        )
        try:
            context.current()
        except TransportError as error:
            raise TransportError(f"cannot listen on {self._written.text!r}: {error}") from error
        if self._is_for_members:
            tls_identity.prepare()
        return context

    def _spoken_over(self, stream: network.socket) -> tuple[network.socket | TlsStream, Interest]:
        """Return the stream for a new socket, and the function that enables write events."""
        watch_room = self._poller.watch_room
        if self._tls is None or self._settings.tls is None:
            return stream, watch_room
        context = self._tls.current()
        self._end_distrusted(self._tls.withdrawals)
        secure = TlsStream(
            stream, context, watch_room,
            admits_plain=self._settings.tls.admits_plain, members_only=self._is_for_members,
        )  # fmt: skip
        return secure, secure.watch_room

    # --- reading ----------------------------------------------------------------------------

    def _on_ready(self, connection: Accepted, state: int) -> bool:
        if state & WRITABLE:
            self._flush_one(connection)
        if state & ~WRITABLE:
            self.read_now(connection)
        return not state & WRITABLE and connection.route in self.routes

    def read_now(self, connection: Accepted) -> None:
        """Read from a connection, after those that have been waiting, if the inbox has room."""
        self.read_later(connection)
        self._read_waiting()

    def read_later(self, connection: Accepted) -> None:
        """Add a connection to those that wait to be read; one that waits keeps its position."""
        self._unread[connection] = None

    def _read_waiting(self) -> None:
        now_ms = monotonic_ms()
        if self._round != self._poller.round:
            self._round = self._poller.round
            self._read_until_ms = now_ms + _READ_MS
        unread = self._unread
        while unread and self._may_read(now_ms):
            first = next(iter(unread))
            del unread[first]
            self._read_on(first, now_ms)
            if unread:
                now_ms = monotonic_ms()

    def _on_tls_ready(self, connection: Accepted, state: int) -> bool:
        if connection.is_ready:
            return self._on_ready(connection, state)
        if state & WRITABLE:
            self._flush_one(connection)
        if state & ~WRITABLE:
            self._handshakes.add(connection)
        return False

    def _may_read(self, now_ms: float) -> bool:
        return (
            len(self.inbox) < self._settings.queue_messages
            and self._inbox_bytes < _INBOX_BYTES_MAX
            and now_ms < self._read_until_ms
        )

    def _read_on(self, connection: Accepted, now_ms: float) -> None:
        """Read from one connection, up to the limit per iteration."""
        for _ in range(_READS_PER_TURN):
            if not self._read(connection, now_ms):
                return
            now_ms = monotonic_ms()
            if not self._may_read(now_ms):
                return

    def _read(self, connection: Accepted, now_ms: float) -> bool:
        """Read once; return whether there may be more."""
        held_bytes = connection.held_bytes
        try:
            events, is_more = connection.read(now_ms)
        except ConnectionEnded as ended:
            self._end(connection, str(ended))
            return False
        finally:
            self._halves_bytes += connection.held_bytes - held_bytes
        for event in events:
            if type(event) is bytes:
                if event.startswith(self._header):
                    self.inbox.append((connection.route, event[HEADER_BYTES:]))
                    self._inbox_bytes += len(event) - HEADER_BYTES
                else:
                    fault = find_fault(event, self._channel, self._settings.receive_bytes_max)
                    self.on_unfit(connection, fault)
            elif type(event) is SkippedMessage:
                self.on_unfit(connection, self._fault_of(event))
        if connection.is_ready and connection.route not in self.routes:
            self.routes[connection.route] = connection
        if self._halves_bytes > _HALVES_BYTES_MAX:
            self._end(
                max(self._connections.values(), key=lambda connection: connection.held_bytes),
                _HALVES,
            )
        return is_more and connection.fileno in self._connections

    def _fault_of(self, unfit: SkippedMessage) -> str:
        if unfit.parts > 1:
            return f"message of {unfit.parts} parts; expected 1"
        return size_fault(unfit.size_bytes - HEADER_BYTES, self._settings.receive_bytes_max)

    # --- time and ends ----------------------------------------------------------------------

    def tend(self, now_ms: float) -> None:
        """Close connections that are silent for too long; accept new ones again after a pause."""
        if now_ms < self._next_sweep_ms:
            return
        self._next_sweep_ms = now_ms + _SWEEP_MS
        if self._accepts_from_ms and now_ms >= self._accepts_from_ms:
            try:
                self._poller.add(self._listening.fileno(), self._on_acceptable)
                self._accepts_from_ms = 0.0
            except OSError:
                self._accepts_from_ms = now_ms + _ACCEPT_PAUSE_MS
        if self._tls is not None:
            self._end_distrusted(self._tls.follow(now_ms))
        handshake_ms = self._settings.handshake_ms
        for connection in list(self._connections.values()):
            if connection.is_silent(now_ms, handshake_ms):
                if self._is_shaking(connection, now_ms):
                    continue
                if self._tls is None or connection.is_ready:
                    self._read(connection, now_ms)  # data may have arrived that was not read yet
                if connection.is_silent(now_ms, handshake_ms):
                    is_in_handshake = not connection.is_ready
                    self._end(connection, _MUTE if is_in_handshake else "")

    def _end_distrusted(self, withdrawals: int) -> None:
        """End all connections if an authority was removed; those still trusted connect again."""
        if withdrawals != self._withdrawals:
            self._withdrawals = withdrawals
            if self._connections:
                self._refusals.report(WITHDRAWN, "all connections")
            for connection in list(self._connections.values()):
                self._end(connection)

    def _is_shaking(self, connection: Accepted, now_ms: float) -> bool:
        """Whether a slow connection is still within the time limit of a TLS handshake."""
        if not connection.is_shaking and connection not in self._handshakes:
            return False
        return not connection.is_silent(now_ms, PATIENCE * self._settings.handshake_ms)

    def _flush_one(self, connection: Accepted) -> None:
        try:
            connection.flush()
        except ConnectionEnded as ended:
            self._end(connection, str(ended))

    def _end(self, connection: Accepted, reason: str = "") -> None:
        if self._connections.get(connection.fileno) is not connection:
            return  # already closed; its descriptor may belong to another connection
        del self._connections[connection.fileno]
        if connection.is_ready:
            self.lost_ms = monotonic_ms()
        self.routes.pop(connection.route, None)
        self._unsent.discard(connection)
        self._unread.pop(connection, None)
        self.send_buffers.discard(connection)
        self._handshakes.discard(connection)
        self._halves_bytes -= connection.held_bytes
        self._poller.remove(connection.fileno)
        connection.close()
        if reason:
            self._refusals.report(reason, connection.remote)


def _shortage_of(error: OSError) -> str:
    is_memory = error.errno in (errno.ENOBUFS, errno.ENOMEM)
    return "the system's buffers" if is_memory else "file descriptors"


def remote_of(stream: network.socket, peer_name: object) -> str:
    """Return the address or process of the other side, if known."""
    if isinstance(peer_name, tuple):
        host = str(peer_name[0]).removeprefix("::ffff:")
        port = peer_name[1]
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    credentials = getattr(network, "SO_PEERCRED", None)
    if credentials is None:
        return "a process on this machine"
    try:
        packed = stream.getsockopt(network.SOL_SOCKET, credentials, struct.calcsize("3i"))
    except OSError:
        return "unknown"
    return f"process {struct.unpack('3i', packed)[0]} on this machine"
