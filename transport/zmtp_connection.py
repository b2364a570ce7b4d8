"""A non-blocking ZMTP connection.

Uses the protocol of coord.transport.zmtp_wire over a stream socket. Unsent data waits in a limited
queue. read() returns received messages, and ConnectionEnded reports the end of the connection.
"""

import socket as network
import struct
import sys
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
lazy import fcntl  # not on every system
lazy import termios

from coord.transport.settings import LinkSettings
from coord.transport.tcp_counts import TcpCounts, tcp_counts
from coord.transport.tls import Incomplete, TlsStream
from coord.transport.tls_errors import StreamFault
from coord.transport.traffic import Traffic
from coord.transport.zmtp_wire import (
    GREETING,
    Decoder,
    Event,
    Ping,
    Ready,
    WrongSocketType,
    ZmtpError,
    error_command,
    message_head,
    pong,
    ready,
)

_EVENTS_PER_TURN = 256  # messages read from one connection before others are served
_BUFFERS_PER_SEND = 64  # far below the system's limit per call
_SO_NWRITE = 0x1024  # of sys/socket.h on macOS
_INT = struct.Struct("i")
READ_BYTES = 64 * 1024
"""Maximum size of one read, and size of the scratch buffer."""

Interest = Callable[[int, bool], None]
"""Called with (descriptor, whether to wait until it is writable)."""


class ConnectionEnded(Exception):
    """The connection has ended; the text is the reason, empty after a normal close."""

    @property
    def is_remote(self) -> bool:
        """Whether the reason was given or caused by the other side."""
        return isinstance(self.__cause__, StreamFault | ZmtpError)


class Connection:
    """A ZMTP connection over a stream socket."""

    __slots__ = (
        "_decoder",
        "_interest",
        "_is_waiting",
        "_outgoing",
        "_queue_messages",
        "_scratch",
        "_sent_bytes",
        "_stream",
        "_traffic",
        "_unsent_ready",
        "began_ms",
        "fileno",
        "heard_ms",
        "is_ready",
        "remote",
        "route",
        "ttl_ms",
    )  # fmt: skip

    def __init__(
        self,
        stream: network.socket | TlsStream,
        kind: bytes,
        decoder: Decoder,
        settings: LinkSettings,
        scratch: memoryview,
        interest: Interest,
        now_ms: float,
        *,
        is_connected: bool = True,
        is_server: bool = False,
        traffic: Traffic | None = None,
    ) -> None:
        """Queue the greeting; nothing is sent before flush().

        Args:
            stream: connected or connecting, non-blocking; closed by close().
            kind: the ZeroMQ socket type of this side.
            decoder: a new one.
            settings: the limits of the queue.
            scratch: READ_BYTES or more to read into, shared by all connections of a thread.
            interest: called to enable or disable write events.
            now_ms: the time.
            is_connected: False if still connecting, with write events already enabled.
            is_server: whether to wait for the other side's READY, and answer READY or ERROR.
            traffic: also counts the bytes.
        """
        self._stream = stream
        self._decoder = decoder
        self._queue_messages = settings.queue_messages
        self._scratch = scratch
        self._interest = interest
        self._unsent_ready = ready(kind) if is_server else b""
        first = GREETING if is_server else GREETING + ready(kind)
        self._outgoing: deque[bytes | memoryview] = deque((first,))
        self._is_waiting = not is_connected
        self._sent_bytes = 0
        self._traffic = traffic or Traffic()
        self.fileno = stream.fileno()
        self.is_ready = False
        """Whether the handshake is done."""
        self.began_ms = now_ms
        self.heard_ms = now_ms
        """When data was last received."""
        self.ttl_ms = 0
        """Silence after which the other side counts as lost; 0 until it has specified that."""
        self.route = b""
        """The owner's name for this connection."""
        self.remote = ""
        """The other side's address, for logs."""

    @property
    def is_full(self) -> bool:
        """Whether no further message can be queued."""
        return len(self._outgoing) >= self._queue_messages

    @property
    def unsent(self) -> int:
        """Number of messages waiting to be sent."""
        return len(self._outgoing)

    @property
    def held_bytes(self) -> int:
        """Size of the incomplete message received so far."""
        return self._decoder.held_bytes

    @property
    def queued_bytes(self) -> int:
        """Total bytes ever queued, including the greeting and commands."""
        return self._sent_bytes + sum(map(len, self._outgoing))

    @property
    def sent_bytes(self) -> int:
        """Total bytes handed to the system."""
        return self._sent_bytes

    @property
    def taken_bytes(self) -> int:
        """Total bytes that the other side's system has received."""
        stream = self._stream
        early_bytes = stream.early_bytes if isinstance(stream, TlsStream) else 0
        return self._sent_bytes + early_bytes - _on_its_way(stream)

    @property
    def has_sent(self) -> bool:
        """Whether anything was sent, so that the other side's system accepted the connection."""
        return self._sent_bytes > 0

    @property
    def tcp_counts(self) -> TcpCounts:
        """What the system counts for this connection."""
        return tcp_counts(self._stream)

    @property
    def identity(self) -> str:
        """The common name in the other side's verified certificate; empty without one."""
        return self._stream.identity if isinstance(self._stream, TlsStream) else ""

    @property
    def is_shaking(self) -> bool:
        """Whether a TLS handshake is in progress."""
        return isinstance(self._stream, TlsStream) and self._stream.has_begun and not self.is_ready

    def queue(self, header: bytes, payload: bytes) -> None:
        """Queue a single-part message (header and payload) for flush().

        The caller must check the limit of the queue; see is_full.
        """
        size_bytes = len(header) + len(payload)
        self._outgoing.append(b"".join((message_head(size_bytes), header, payload)))

    def queue_command(self, command: bytes) -> None:
        """Queue a command for flush(); dropped if the queue is full."""
        if not self.is_full:
            self._outgoing.append(command)

    def flush(self) -> None:
        """Send as much as possible; the rest follows when the socket is writable.

        Raises:
            ConnectionEnded: it has ended.
        """
        outgoing = self._outgoing
        try:
            while outgoing:
                if len(outgoing) == 1:
                    sent = self._stream.send(outgoing[0])
                else:
                    sent = self._stream.sendmsg(list(islice(outgoing, _BUFFERS_PER_SEND)))
                self._forget(sent)
        except BlockingIOError, InterruptedError:
            if not self._is_waiting:
                self._is_waiting = True
                self._interest(self.fileno, True)
            return
        except OSError as error:
            raise ConnectionEnded(self._parting(error)) from error
        if self._is_waiting:
            self._is_waiting = False
            self._interest(self.fileno, False)

    def read(self, now_ms: float) -> tuple[list[Event], bool]:
        """Read up to READ_BYTES; heartbeats are answered automatically.

        Returns:
            The completed messages, and whether to continue reading.

        Raises:
            ConnectionEnded: the other side has disconnected or violated the protocol.
        """
        try:
            size_bytes = self._stream.recv_into(self._scratch)
        except Incomplete:
            # Part of a TLS record is a sign of life, too.
            self.heard_ms = now_ms
            return [], False
        except BlockingIOError, InterruptedError:
            return [], False
        except OSError as error:
            raise ConnectionEnded(self._parting(error)) from error
        if size_bytes == 0:
            raise ConnectionEnded(self._parting())
        self.heard_ms = now_ms
        self._traffic.received_bytes += size_bytes
        try:
            events = self._decoder.feed(bytes(self._scratch[:size_bytes]))
        except ZmtpError as error:
            if self._unsent_ready and isinstance(error, WrongSocketType):
                self._outgoing.append(error_command(f"the connecting side {error}"))
                with suppress(ConnectionEnded):  # the wrong type remains the reason
                    self.flush()
            raise ConnectionEnded(str(error)) from error
        is_asked = False
        for event in events:
            if type(event) is Ready:
                self.is_ready = True
                if self._unsent_ready:
                    self._outgoing.append(self._unsent_ready)
                    is_asked = True
            elif type(event) is Ping:
                self.ttl_ms = event.ttl_ms
                self.queue_command(pong(event.context))
                is_asked = True
        if is_asked:
            self.flush()
        return events, size_bytes == READ_BYTES and len(events) < _EVENTS_PER_TURN

    def is_silent(self, now_ms: float, handshake_ms: int) -> bool:
        """Whether the other side has been silent for too long."""
        if not self.is_ready:
            return now_ms - self.began_ms > handshake_ms
        return 0 < self.ttl_ms < now_ms - self.heard_ms

    def close(self) -> None:
        """Close at once; unsent data is lost."""
        self._stream.close()

    def _parting(self, error: OSError | None = None) -> str:
        if isinstance(error, StreamFault):
            return str(error)
        return "" if self.is_ready else "disconnected before using the protocol"

    def _forget(self, sent: int) -> None:
        """Remove sent data from the queue."""
        outgoing = self._outgoing
        self._sent_bytes += sent
        self._traffic.sent_bytes += sent
        while sent:
            first = outgoing[0]
            if sent < len(first):
                # A view: copying the rest after each partial send would take quadratic time.
                outgoing[0] = memoryview(first)[sent:]
                return
            sent -= len(first)
            outgoing.popleft()


def _on_its_way(stream: network.socket | TlsStream) -> int:
    """Return the size of sent data still in the system's buffer; 0 if unknown."""
    try:
        if sys.platform == "darwin":
            kept = stream.getsockopt(network.SOL_SOCKET, _SO_NWRITE, _INT.size)
        else:
            kept = fcntl.ioctl(stream, termios.TIOCOUTQ, bytes(_INT.size))
    except ImportError, OSError:
        return 0
    return int(_INT.unpack(kept)[0])
