"""Accepted connections on which libzmq speaks the protocol, as a ROUTER or a PULL socket.

libzmq cannot keep a member's limits if it listens itself. Its thread accepts connections until no
descriptor is left. It slows a sender down only when its receive queue is full, and libzmq 4.3 then
aborts the process if the connection breaks while a heartbeat is waiting.

So the port accepts and reads as it does for the native transport, with the same limits. Each
connection relays its bytes through a local socket to a libzmq socket of its own. libzmq does the
handshake, the framing and the heartbeats, and never holds more than the port has let through.
"""

import os
import secrets
import socket as network
import struct
import sys
import tempfile
from collections import deque
from contextlib import ExitStack

import zmq

from coord.transport.accepted import Reader
from coord.transport.base import TransportError
from coord.transport.framing import HEADER_BYTES
from coord.transport.settings import LinkSettings
from coord.transport.traffic import Traffic
from coord.transport.zeromq_socket import (
    NEVER_MS,
    NOBLOCK,
    POLLIN,
    Socket,
    cut_bytes,
    is_ready,
    new_context,
    new_socket,
    skip_parts,
)
from coord.transport.zmtp_connection import READ_BYTES, ConnectionEnded
from coord.transport.zmtp_poller import Poller
from coord.transport.zmtp_wire import Event, SkippedMessage, message_head

_MORE = NOBLOCK | int(zmq.SNDMORE)
_MESSAGES_PER_READ = 256
_HEARTBEAT_BYTES_MAX = 64  # a read of this size is not counted as part of a message
_RELAYED_BYTES_MAX = 1024 * 1024  # relayed to libzmq, whose thread has not yet read it
_THREAD_TIMEOUT_S = 5  # libzmq's thread never waits, so it normally needs microseconds
_NO_HANDSHAKE = "used another protocol, TLS or a wrong socket type, or sent nothing in time"


class ZmqEngine:
    """Implements `Engine` for one port, with an I/O thread that other ports cannot delay."""

    # The connection, both ends of the relay, and libzmq's signal: an eventfd, or else a pair.
    descriptors_per_connection = 4 if sys.platform == "linux" else 5

    def __init__(self, kind: int, settings: LinkSettings, poller: Poller) -> None:
        """Prepare for zmq.ROUTER or zmq.PULL.

        Raises:
            TransportError: the system has no more descriptors.
        """
        self._kind = kind
        self._settings = settings
        self._poller = poller
        self._context = new_context()
        self._context.set(zmq.MAX_SOCKETS, self._context.get(zmq.SOCKET_LIMIT))
        try:  # the first socket starts libzmq's threads, which need descriptors too
            self._context.socket(kind).close()
        except zmq.ZMQError as error:
            self._context.term()
            raise TransportError(f"cannot start libzmq: {error}") from error

    def open(self, stream: network.socket, traffic: Traffic, reader: Reader) -> ZmqIncoming:
        """See Engine."""
        settings = self._settings
        with ExitStack() as opened:
            try:
                socket = new_socket(self._context, self._kind, settings, unread_messages=0)
                opened.callback(socket.close)
                socket.setsockopt(zmq.SNDHWM, 0)  # the port asks `is_full`
                # Not -1, with which libzmq drops the unread messages of an ended connection.
                socket.setsockopt(zmq.RECONNECT_IVL, NEVER_MS)
                # With a domain, libzmq refuses ZMTP 1.0, as which it would read any other protocol.
                socket.setsockopt(zmq.ZAP_DOMAIN, b"coord")
                relay = opened.enter_context(_relay_to(socket))
            except zmq.ZMQError as error:
                raise OSError(error.errno, error.strerror) from error
            incoming = ZmqIncoming(stream, relay, socket, settings, self._poller, traffic, reader)
            opened.pop_all()
        return incoming

    def close(self) -> None:
        """See Engine."""
        self._context.term()


class ZmqIncoming:
    """Implements `Accepted`. For one thread, the one that waits on the poller."""

    identity = ""
    is_shaking = False

    def __init__(
        self,
        stream: network.socket,
        relay: network.socket,
        socket: Socket,
        settings: LinkSettings,
        poller: Poller,
        traffic: Traffic,
        reader: Reader,
    ) -> None:
        self._stream = stream
        self._relay = relay
        self._socket = socket
        self._settings = settings
        self._poller = poller
        self._traffic = traffic
        self._reader = reader
        self._has_routing_id = socket.type == zmq.ROUTER
        self._routing_id = b""
        self._unsent_ends: deque[int] = deque()  # the `queued_bytes` after each unsent message
        self._unsent_data = memoryview(b"")  # taken from the relay, but not sent yet
        self._is_waiting = False  # for room in `stream`, while the relay is not watched
        self._end_reason: str | None = None  # set when no more messages can follow
        self.fileno = stream.fileno()
        self.is_ready = False
        """Whether a message has arrived, which proves that the handshake has succeeded."""
        self.remote = ""
        self.route = b""
        self.held_bytes = 0
        self.queued_bytes = 0
        self.sent_bytes = 0
        poller.add(socket.fileno(), self._on_signal)
        try:
            poller.add(relay.fileno(), self._on_relayed)
        except OSError:
            poller.remove(socket.fileno())
            raise

    @property
    def unsent(self) -> int:
        """Number of messages waiting to be sent."""
        return len(self._unsent_ends)

    @property
    def is_full(self) -> bool:
        """Whether no further message can be queued."""
        return self.unsent >= self._settings.queue_messages

    def is_silent(self, now_ms: float, handshake_ms: int) -> bool:
        """Return False, because libzmq closes the relay of a silent connection."""
        return False

    def close(self) -> None:
        """Close immediately; unsent data is lost."""
        self._poller.remove(self._socket.fileno())
        self._poller.remove(self._relay.fileno())
        self._socket.close()
        self._relay.close()
        self._stream.close()

    # --- receiving ---

    def read(self, now_ms: float) -> tuple[list[Event], bool]:
        """Return the messages that libzmq has completed. Only if there are none, give it more data.

        Raises:
            ConnectionEnded: it has ended, and all its messages were returned.
        """
        messages = self._take_messages()
        is_more = bool(messages)
        if not messages and self._end_reason is not None:
            raise ConnectionEnded(self._end_reason)
        if not messages:
            is_more = self._relay_input()
        if self._end_reason is not None or len(messages) == _MESSAGES_PER_READ:
            self._reader.read_later(self)
        return messages, is_more

    def _take_messages(self) -> list[Event]:
        socket = self._socket
        messages: list[Event] = []
        while len(messages) < _MESSAGES_PER_READ and is_ready(socket, POLLIN):
            if self._has_routing_id:
                self._routing_id = socket.recv(NOBLOCK)
            message = socket.recv(NOBLOCK)
            parts = 1 + skip_parts(socket)
            if parts > 1 or len(message) > self._settings.receive_bytes_max + HEADER_BYTES:
                messages.append(SkippedMessage(size_bytes=len(message), parts=parts))
            else:
                messages.append(message)
            self.is_ready = True
            self.held_bytes = 0
        return messages

    def _relay_input(self) -> bool:
        """Give libzmq what has arrived, up to READ_BYTES; return whether there may be more."""
        try:
            data = self._stream.recv(READ_BYTES)
        except BlockingIOError:
            return False
        except OSError:
            data = b""
        self._traffic.received_bytes += len(data)
        if len(data) > _HEARTBEAT_BYTES_MAX:
            self.held_bytes += len(data)
        # libzmq limits the size of each part of a message, but not their number.
        held_bytes_max = cut_bytes(self._settings) + _RELAYED_BYTES_MAX
        if self.held_bytes > held_bytes_max:
            reason = f"sent more than {held_bytes_max} bytes without completing a message"
            raise ConnectionEnded(reason)
        try:
            if data:
                self._relay.sendall(data)
                return len(data) == READ_BYTES
            # libzmq closes its end after it has decoded everything, such as a member's last words.
            self._relay.shutdown(network.SHUT_WR)
            while self._relay.recv(READ_BYTES):
                pass
            self._end("")
        except OSError:
            self._end("" if self.is_ready else _NO_HANDSHAKE)
        return False

    def _on_signal(self, _state: int) -> bool:
        self._reader.read_now(self)
        return True

    def _end(self, reason: str) -> None:
        """End the connection after the messages that libzmq still has."""
        if self._end_reason is None:
            self._end_reason = reason
        self._unsent_ends.clear()
        self._poller.remove(self._relay.fileno())
        self._reader.read_later(self)

    # --- sending ---

    def queue(self, header: bytes, payload: bytes) -> None:
        """Give a message to libzmq, whose thread writes it to the relay. Only for a ROUTER."""
        message = header + payload
        self._socket.send(self._routing_id, _MORE)
        self._socket.send(message, NOBLOCK)
        self.queued_bytes += len(message_head(len(message))) + len(message)
        self._unsent_ends.append(self.queued_bytes)
        if is_ready(self._socket, POLLIN):  # sending may have taken the signal for these
            self._reader.read_later(self)

    def flush(self) -> None:
        """Send as much of libzmq's output as possible; the rest follows when there is room."""
        try:
            while self._end_reason is None and (data := self._unsent_data or self._take_output()):
                self._unsent_data = data
                sent = self._stream.send(data)
                self._unsent_data = data[sent:]
                self._count_sent(sent)
        except BlockingIOError:
            pass
        except OSError:
            self._end("")
        if self._end_reason is None and self._is_waiting != bool(self._unsent_data):
            self._is_waiting = not self._is_waiting
            self._poller.watch_room(self.fileno, self._is_waiting)
            if self._is_waiting:
                self._poller.remove(self._relay.fileno())
            else:
                self._poller.add(self._relay.fileno(), self._on_relayed)

    def _take_output(self) -> memoryview:
        """Return what libzmq has written. Wait for its thread if it still has queued messages."""
        try:
            data = self._relay.recv(READ_BYTES, 0 if self.unsent else network.MSG_DONTWAIT)
        except ConnectionResetError:  # libzmq has closed its end with unread data
            data = b""
        if not data:
            self._end("" if self.is_ready else _NO_HANDSHAKE)
        return memoryview(data)

    def _count_sent(self, size_bytes: int) -> None:
        self._traffic.sent_bytes += size_bytes
        # The handshake and the answers to heartbeats were not queued here.
        self.sent_bytes = min(self.sent_bytes + size_bytes, self.queued_bytes)
        while self._unsent_ends and self._unsent_ends[0] <= self.sent_bytes:
            self._unsent_ends.popleft()

    def _on_relayed(self, _state: int) -> bool:
        self.flush()
        return True


def _relay_to(socket: Socket) -> network.socket:
    """Connect a libzmq socket to a new local socket, and return that; it is blocking.

    libzmq cannot be given a connected socket, so it connects to an address that exists only now.
    """
    with ExitStack() as stack:
        listening = stack.enter_context(network.socket(network.AF_UNIX))
        if sys.platform == "linux":  # an abstract name, which also works with a full disk
            path = f"@coord-{secrets.token_hex(16)}"
            listening.bind("\0" + path[1:])
        else:
            path = os.path.join(stack.enter_context(tempfile.TemporaryDirectory()), "relay")
            listening.bind(path)
        listening.listen(1)
        listening.settimeout(_THREAD_TIMEOUT_S)
        listening.dup().close()  # fail now without a free descriptor: libzmq would not say so
        socket.connect(f"ipc://{path}")
        relay, _ = listening.accept()
    with ExitStack() as opened:
        opened.enter_context(relay)
        if sys.platform == "linux":  # any process can connect to an abstract name
            credentials = relay.getsockopt(network.SOL_SOCKET, network.SO_PEERCRED, 12)
            if struct.unpack("3i", credentials)[0] != os.getpid():
                raise OSError("another process has connected to the relay")
        relay.setblocking(True)
        timeout = struct.pack("ll", _THREAD_TIMEOUT_S, 0)
        relay.setsockopt(network.SOL_SOCKET, network.SO_SNDTIMEO, timeout)
        relay.setsockopt(network.SOL_SOCKET, network.SO_RCVTIMEO, timeout)
        opened.pop_all()
    return relay
