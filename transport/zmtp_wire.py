"""A pure implementation of ZMTP 3.1 with the NULL mechanism.

The wire protocol of ZeroMQ (rfc.zeromq.org/spec/37). Both sides send a greeting of 64 bytes and
then a READY command that names their socket type; after that come frames with messages and
heartbeats. A message above the size limit is skipped and reported; a much larger one ends the
connection before it is read. This module uses no sockets and no clock.
"""

from collections.abc import Callable
from dataclasses import dataclass

from coord.transport.base import TransportError

_SIGNATURE = b"\xff" + bytes(8) + b"\x7f"
_MAJOR = 3
_MINOR = 1
_TLS_BEGIN = b"\x16"  # a handshake
_MECHANISM = b"NULL".ljust(20, b"\0")
GREETING = _SIGNATURE + bytes((_MAJOR, _MINOR)) + _MECHANISM + bytes(32)
"""The greeting of both sides: signature, version, mechanism, and fields unused by NULL."""

_MORE = 1
_LONG = 2
_COMMAND = 4
_SHORT_BYTES_MAX = 255
_LONG_HEAD_BYTES = 9
_COMMAND_BYTES_MAX = 4096
_REASON_BYTES_MAX = 200
_PING_CONTEXT_BYTES_MAX = 16
_TTL_UNIT_MS = 100
_TTL_MAX = 0xFFFF
_CRUMBS_MIN = 64
_CRUMB_BYTES = 512


class ZmtpError(TransportError):
    """The other side violated the protocol, or uses another one."""


class WrongSocketType(ZmtpError):
    """The other side is a ZeroMQ socket of a type that may not connect."""


@dataclass(frozen=True, slots=True)
class Ready:
    """The handshake is done."""

    socket_type: bytes


@dataclass(frozen=True, slots=True)
class Ping:
    """A heartbeat, to be answered by pong(context)."""

    ttl_ms: int
    """Time after which the sender counts as lost without another message; 0: not specified."""
    context: bytes


@dataclass(frozen=True, slots=True)
class SkippedMessage:
    """A skipped message: too large, or with several parts."""

    size_bytes: int
    parts: int


type Event = bytes | Ready | Ping | SkippedMessage
"""The results of feed(); bytes are a single-part message."""


def message_head(size_bytes: int) -> bytes:
    """Return the frame header of a single-part message."""
    if size_bytes <= _SHORT_BYTES_MAX:
        return bytes((0, size_bytes))
    return b"\x02" + size_bytes.to_bytes(8, "big")


def ready(socket_type: bytes) -> bytes:
    """Return the command that ends a handshake, from a socket of this type."""
    properties = b"\x0bSocket-Type" + len(socket_type).to_bytes(4, "big") + socket_type
    if socket_type in (b"DEALER", b"ROUTER"):
        properties += b"\x08Identity" + bytes(4)
    return _command(b"\x05READY" + properties)


def refusal(reason: str) -> bytes:
    """Return the complete output of a side that refuses a connection."""
    return GREETING + error_command(reason)


def error_command(reason: str) -> bytes:
    """Return the command that is sent instead of READY to refuse a connection."""
    words = reason.encode("ascii", "replace")[:_REASON_BYTES_MAX]
    return _command(b"\x05ERROR" + bytes((len(words),)) + words)


def ping(ttl_ms: int) -> bytes:
    """Return a heartbeat that requires an answer; the time to live is rounded up to 0.1 s."""
    ttl = min(-(-ttl_ms // _TTL_UNIT_MS), _TTL_MAX)
    return _command(b"\x04PING" + ttl.to_bytes(2, "big"))


def pong(context: bytes) -> bytes:
    """Return the answer to a ping of this context."""
    return _command(b"\x04PONG" + context)


def _command(body: bytes) -> bytes:
    return bytes((_COMMAND, len(body))) + body


class Decoder:
    """Decodes the incoming data of a connection."""

    __slots__ = (
        "_cut_bytes", "_expected", "_held", "_held_bytes", "_message_bytes_max", "_needed_bytes",
        "_parts", "_skip_bytes", "_stage", "_total_bytes",
    )  # fmt: skip

    def __init__(self, expected: frozenset[bytes], message_bytes_max: int) -> None:
        """Start with the greeting.

        Args:
            expected: allowed socket types of the other side.
            message_bytes_max: larger messages are skipped and reported as SkippedMessage; one that
                is more than twice as large ends the connection.
        """
        self._expected = expected
        self._message_bytes_max = message_bytes_max
        self._cut_bytes = 2 * message_bytes_max
        self._held: list[bytes] = []  # the start of an incomplete frame
        self._held_bytes = 0
        self._needed_bytes = 0  # minimum size before decoding can continue
        # Not a bound method, which would create a reference cycle: nodes rarely run the garbage
        # collector.
        self._stage: Callable[[Decoder, bytes, list[Event]], bytes] = Decoder._greet
        self._skip_bytes = 0
        self._parts = 0  # of the current message, if it has several parts
        self._total_bytes = 0

    @property
    def held_bytes(self) -> int:
        """Size of the incomplete data."""
        return self._held_bytes if self._held else 0

    def feed(self, data: bytes) -> list[Event]:
        """Process received data and return the completed results, in order.

        Raises:
            ZmtpError: the connection is unusable. Results completed in this call are lost.
        """
        held = self._held
        if held:
            held.append(data)
            self._held_bytes += len(data)
            # Combine small pieces, which need much more memory than their contents.
            crumbs_max = max(_CRUMBS_MIN, self._held_bytes // _CRUMB_BYTES)
            if self._held_bytes < self._needed_bytes and len(held) < crumbs_max:
                return []
            data = b"".join(held)
            held.clear()
        events: list[Event] = []
        self._needed_bytes = 0
        rest = self._stage(self, data, events)
        if rest:
            held.append(rest)
            self._held_bytes = len(rest)
        return events

    # --- the handshake ----------------------------------------------------------------------

    def _greet(self, data: bytes, events: list[Event]) -> bytes:
        if data[:1] == _TLS_BEGIN:
            raise ZmtpError("used the protocol over TLS, but this port has no TLS (tcp://)")
        if not _SIGNATURE.startswith(data[:1]) or (len(data) > 9 and data[9] & 1 == 0):
            raise ZmtpError("used another protocol")
        if len(data) > 10 and data[10] < _MAJOR:
            raise ZmtpError(f"used version {data[10]} of the protocol; expected {_MAJOR}")
        if len(data) < len(GREETING):
            return data
        mechanism = data[12:32]
        if mechanism != _MECHANISM:
            name = mechanism.rstrip(b"\0")
            raise ZmtpError(f"used the protocol with security mechanism {name!r}; expected none")
        self._stage = Decoder._shake
        return self._shake(data[len(GREETING) :], events)

    def _shake(self, data: bytes, events: list[Event]) -> bytes:
        if len(data) < 2 or (data[0] == _COMMAND | _LONG and len(data) < _LONG_HEAD_BYTES):
            return data
        if data[0] & ~_LONG != _COMMAND:
            raise ZmtpError("did not send READY first")
        start, end = _extent(data, 0)
        if end - start > _COMMAND_BYTES_MAX:
            raise ZmtpError(
                f"sent a command of {end - start} bytes; the maximum is {_COMMAND_BYTES_MAX}"
            )
        if len(data) < end:
            return data
        socket_type = _socket_type(data[start:end])
        if socket_type not in self._expected:
            welcome = ", ".join(sorted(expected_type.decode() for expected_type in self._expected))
            raise WrongSocketType(
                f"is a ZeroMQ socket of type {socket_type[:16]!r}; expected {welcome}"
            )
        events.append(Ready(socket_type))
        self._stage = Decoder._frames
        return self._frames(data[end:], events)

    # --- traffic ----------------------------------------------------------------------------

    def _frames(self, data: bytes, events: list[Event]) -> bytes:
        """Decode the complete frames into `events`, and return the incomplete rest."""
        position = 0
        size_bytes = len(data)
        if self._skip_bytes:
            position = min(self._skip_bytes, size_bytes)
            self._skip_bytes -= position
        while size_bytes - position >= 2:
            flags = data[position]
            if flags == 0:
                start = position + 2
                end = start + data[position + 1]
            else:
                if flags & _LONG and size_bytes - position < _LONG_HEAD_BYTES:
                    break
                start, end = _extent(data, position)
            # The rare cases: a command, a part of a multipart message, or an oversized message.
            if flags & ~_LONG or self._parts or end - start > self._message_bytes_max:
                if end > size_bytes and flags & _COMMAND and end - start <= _COMMAND_BYTES_MAX:
                    break
                self._rare(flags, end - start, data[start:end] if flags & _COMMAND else b"", events)
                position = end
                if end > size_bytes:
                    self._skip_bytes = end - size_bytes
                    return b""
                continue
            if end > size_bytes:
                # Lets `feed` join the pieces of a long message once, instead of after every read.
                self._needed_bytes = end - position
                break
            events.append(data[start:end])
            position = end
        return data[position:]

    def _rare(self, flags: int, size_bytes: int, body: bytes, events: list[Event]) -> None:
        """Handle a command, or a frame of a multipart or oversized message, which is skipped."""
        if flags & ~(_MORE | _LONG | _COMMAND):
            raise ZmtpError(f"sent a frame with unknown flags {flags:#x}")
        if flags & _COMMAND:
            if flags & _MORE or size_bytes > _COMMAND_BYTES_MAX:
                raise ZmtpError(f"sent a command of {size_bytes} bytes or several parts")
            if body.startswith(b"\x04PING"):
                events.append(_ping(body))
            return  # unknown commands are ignored, as required by the protocol
        self._parts += 1
        self._total_bytes += size_bytes
        if self._total_bytes > self._cut_bytes:
            raise ZmtpError(
                f"sent a message of {self._total_bytes} bytes or more; the maximum is "
                f"{self._message_bytes_max}"
            )
        if not flags & _MORE:
            events.append(SkippedMessage(self._total_bytes, self._parts))
            self._parts = self._total_bytes = 0


def _extent(data: bytes, position: int) -> tuple[int, int]:
    """Return where the body of the frame at `position` begins and ends."""
    if data[position] & _LONG:
        start = position + _LONG_HEAD_BYTES
        return start, start + int.from_bytes(data[position + 1 : start], "big")
    return position + 2, position + 2 + data[position + 1]


def _socket_type(body: bytes) -> bytes:
    """Return the socket type in the READY command."""
    if body.startswith(b"\x05ERROR"):
        words = body[7 : 7 + _REASON_BYTES_MAX]
        reason = "".join(chr(byte) if 32 <= byte < 127 else "?" for byte in words)
        raise ZmtpError(f"refused the connection: {reason or 'no reason given'}")
    if not body.startswith(b"\x05READY"):
        raise ZmtpError("did not send READY first")
    position = 6
    while position < len(body):
        name_end = position + 1 + body[position]
        value_start = name_end + 4
        value_end = value_start + int.from_bytes(body[name_end:value_start], "big")
        if value_end > len(body) or value_start > len(body):
            raise ZmtpError("sent an incomplete READY")
        if body[position + 1 : name_end].lower() == b"socket-type":
            return body[value_start:value_end]
        position = value_end
    raise ZmtpError("sent a READY without a socket type")


def _ping(body: bytes) -> Ping:
    context = body[7:]
    if len(body) < 7 or len(context) > _PING_CONTEXT_BYTES_MAX:
        raise ZmtpError(f"sent a PING of {len(body)} bytes")
    return Ping(int.from_bytes(body[5:7], "big") * _TTL_UNIT_MS, context)
