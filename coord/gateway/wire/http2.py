"""An HTTP/2 connection (RFC 9113), with the parts that a gRPC server needs.

This is an own implementation because a request costs a tenth of that of grpcio's server, and
because the port is shared with HTTP/1: library servers do not accept connections that were already
opened.
"""

import asyncio
import contextlib
import struct
from collections.abc import Callable, Iterator
from typing import cast

from coord.gateway.wire.header_decoder import Fields, HeaderDecoder
from coord.transport.tls_identity import common_name

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

# Unprocessed bytes per stream, then the client waits: the largest request plus overhead.
STREAM_WINDOW = 2 * 1024 * 1024 + 64 * 1024
CONNECTION_WINDOW = 16 * 1024 * 1024
# Concurrent streams per connection; clients queue the others. Some clients open one per watch, and
# queued requests would wait for ever if watches took all streams.
STREAMS_MAX = 100_000
HEADER_BYTES_MAX = 64 * 1024
PING_S = 0.1  # maximum time that the answer to a ping waits for other output
# The minimum that all peers must support, and the maximum that we send.
_FRAME_BYTES_MAX = 16 * 1024
_WINDOW_FIRST = 65_535  # initial window of both sides
_WINDOW_MAX = 2**31 - 1

_DATA, _HEADERS, _PRIORITY, _RESET, _SETTINGS, _PUSH, _PING, _GO_AWAY, _WINDOW, _CONTINUATION = (
    range(10)
)
_ACK = _END_STREAM = 0x1
_END_HEADERS = 0x4
_PADDED = 0x8
_WITH_PRIORITY = 0x20

_NO_ERROR = 0x0
_PROTOCOL_ERROR = 0x1
_REFUSED_STREAM = 0x7
_FLOW_CONTROL_ERROR = 0x3
_FRAME_SIZE_ERROR = 0x6
_COMPRESSION_ERROR = 0x9
_PING_BYTES = 8
_STREAMS_SETTING = 0x3
_WINDOW_SETTING = 0x4
_HEADER_SETTING = 0x6

_HEAD = struct.Struct(">BHBBL")  # length in two parts, kind, flags, stream
_HEAD_BYTES = _HEAD.size
_SETTING = struct.Struct(">HL")
_NUMBER = struct.Struct(">L")

Headers = Fields


class Http2Error(Exception):
    """The peer violated the protocol; contains the error code to send."""

    def __init__(self, code: int, words: str) -> None:
        super().__init__(words)
        self.code = code


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    """Encode a frame."""
    size = len(payload)
    return _HEAD.pack(size >> 16, size & 0xFFFF, kind, flags, stream) + payload


def encoded_field(name: bytes, value: bytes) -> bytes:
    """Encode a header field for HPACK without adding it to the table."""
    return b"\0" + _length(len(name)) + name + _length(len(value)) + value


def _length(size: int) -> bytes:
    if size < 127:
        return bytes((size,))
    written = bytearray((127,))
    size = size - 127
    while size >= 128:
        written.append(size % 128 + 128)
        size //= 128
    written.append(size)
    return bytes(written)


class Stream:
    """A request and its response; subclasses process them.

    Attributes:
        number: the stream id.
        is_whole: whether the complete request has arrived.
        held: received bytes that the peer may not replace yet; at most STREAM_WINDOW.
        task: prepares the response.
        has_no_end: whether the response may take for ever.
    """

    __slots__ = (
        "_connection",
        "_last",
        "_taken",
        "_unsent",
        "_unsent_from",
        "_window",
        "has_no_end",
        "held",
        "is_whole",
        "number",
        "room",
        "task",
    )

    def __init__(self, connection: Http2Connection, number: int) -> None:
        self._connection = connection
        self._window = connection.first_window
        self._unsent = b""
        self._unsent_from = 0
        self._last: bytes | None = None
        self._taken = 0
        self.held = 0
        self.number = number
        self.is_whole = False
        self.task: asyncio.Task[None] | None = None
        self.has_no_end = False
        self.room: asyncio.Future[None] | None = None

    # --- for those who inherit ---

    def received(self, data: bytes) -> None:
        """Handle a part of the request; `is_whole` marks the last one."""

    def stopped(self) -> None:
        """Handle the cancellation of the request, or the loss of its client."""
        if self.task is not None:
            self.task.cancel()

    # --- the response ---

    def send(self, head: bytes, data: bytes, last: bytes | None = None) -> None:
        """Send header fields and data, each of which may be empty.

        Data is sent as far as the window allows; the rest follows later.

        Args:
            head: encoded header fields.
            data: a part of the body.
            last: the encoded trailers, which end the response; b"" ends it without any.
        """
        connection = self._connection
        number = self.number
        size = len(data)
        if head:
            flags = _END_HEADERS
            connection.write(_HEAD.pack(0, len(head), _HEADERS, flags, number) + head)
        fits = size <= self._window and size <= connection.window and size <= _FRAME_BYTES_MAX
        if self._unsent or not fits:
            self._unsent = self._unsent[self._unsent_from :] + data
            self._unsent_from = 0
            self._last = last
            connection.send_blocked(self)
            return
        if size:
            self._window -= size
            connection.window -= size
            connection.write(_HEAD.pack(0, size, _DATA, 0, number) + data)
        if last is not None:
            self._finish(last)

    def _finish(self, last: bytes) -> None:
        connection = self._connection
        number = self.number
        if last:
            flags = _END_HEADERS | _END_STREAM
            connection.write(_HEAD.pack(0, len(last), _HEADERS, flags, number) + last)
        else:
            connection.write(_HEAD.pack(0, 0, _DATA, _END_STREAM, number))
        if not self.is_whole:
            connection.reset(number, _NO_ERROR)
        connection.forget(number)

    async def drained(self) -> None:
        """Wait until all data was sent, except for what is in the socket's buffer."""
        while self._unsent:
            self.room = asyncio.get_running_loop().create_future()
            await self.room
        if not self._connection.writable.is_set():
            await self._connection.writable.wait()

    def widen(self, by: int) -> None:
        """Increase the send window."""
        self._window += by
        if self._window > _WINDOW_MAX:
            raise Http2Error(_FLOW_CONTROL_ERROR, "a window is too large")

    def send_more(self) -> bool:
        """Send waiting data as far as the window allows; return True if nothing is left."""
        connection = self._connection
        unsent = self._unsent
        at = self._unsent_from
        while at < len(unsent):
            size = min(len(unsent) - at, self._window, connection.window, _FRAME_BYTES_MAX)
            if size <= 0:
                self._unsent_from = at
                return False
            connection.write(_HEAD.pack(0, size, _DATA, 0, self.number) + unsent[at : at + size])
            self._window -= size
            connection.window -= size
            at += size
        self._unsent = b""
        self._unsent_from = 0
        if self.room is not None and not self.room.done():
            self.room.set_result(None)
        if self._last is not None:
            self._finish(self._last)
        return True

    def consumed(self, size: int) -> None:
        """Allow the peer to send more of this request; window updates are sent in steps."""
        self._taken += size
        if self._taken >= STREAM_WINDOW // 4 and not self.is_whole:
            self._connection.write(frame(_WINDOW, 0, self.number, _NUMBER.pack(self._taken)))
            self.held -= self._taken
            self._taken = 0


NewStream = Callable[["Http2Connection", int, Headers], Stream]


class Http2Connection(asyncio.Protocol):
    """Reads frames and manages the streams; output of one loop iteration is sent together."""

    def __init__(self, new_stream: NewStream, connections: set[Http2Connection]) -> None:
        """Begin.

        Args:
            new_stream: creates a stream from its id and header fields.
            connections: the set of open connections.
        """
        self._new_stream = new_stream
        self._connections = connections
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._left = b""
        self._has_begun = False
        self._streams: dict[int, Stream] = {}
        self._blocked: dict[int, Stream] = {}
        self._newest = 0
        self._is_leaving = False  # new requests are not carried out
        self._block: list[bytes] = []  # collects header fields from several frames
        self._block_bytes = 0
        self._block_flags = 0
        self._block_stream = 0
        self._decoder = HeaderDecoder(HEADER_BYTES_MAX)
        self._taken = 0  # bytes received since the last window update
        self._holds = 0  # reasons to send no such update
        self._out: list[bytes] = []
        self._is_flushing = False  # in this loop iteration
        self._pinged: asyncio.TimerHandle | None = None
        self._may_close = asyncio.Event()  # the peer has read all output, or is gone
        self.peer_name = ""
        """The common name of the peer's certificate, if that was verified."""
        self.first_window = _WINDOW_FIRST
        self.window = _WINDOW_FIRST
        self.writable = asyncio.Event()
        self.writable.set()
        self._handlers: dict[int, Callable[[int, int, bytes], None]] = {
            _DATA: self._on_data,
            _HEADERS: self._on_headers,
            _CONTINUATION: self._on_continuation,
            _RESET: self._on_reset,
            _SETTINGS: self._on_settings,
            _PUSH: self._on_push,
            _PING: self._on_ping,
            _WINDOW: self._on_window,
        }

    @property
    def streams(self) -> tuple[Stream, ...]:
        """The open streams."""
        return tuple(self._streams.values())

    # --- the transport's side ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send our settings."""
        self._transport = cast(asyncio.Transport, transport)
        self._connections.add(self)
        self.peer_name = common_name(transport.get_extra_info("peercert") or {})
        settings = (
            (_STREAMS_SETTING, STREAMS_MAX),
            (_WINDOW_SETTING, STREAM_WINDOW),
            (_HEADER_SETTING, HEADER_BYTES_MAX),
        )
        self.write(
            frame(_SETTINGS, 0, 0, b"".join(_SETTING.pack(*setting) for setting in settings))
        )
        more = CONNECTION_WINDOW - _WINDOW_FIRST
        self.write(frame(_WINDOW, 0, 0, _NUMBER.pack(more)))

    def connection_lost(self, exc: Exception | None) -> None:
        """Stop every request."""
        self._connections.discard(self)
        self._transport = None
        self._may_close.set()
        streams = list(self._streams.values())
        self._streams = {}
        self._blocked.clear()
        for stream in streams:
            stream.stopped()

    def pause_writing(self) -> None:
        """Pause writing, and reading too: what a peer asks for is held while it does not read."""
        self.writable.clear()
        if self._transport is not None:
            self._transport.pause_reading()

    def resume_writing(self) -> None:
        """Resume writing and reading."""
        self.writable.set()
        if self._transport is not None:
            self._transport.resume_reading()

    def data_received(self, data: bytes) -> None:
        """Process received data, frame by frame."""
        if self._left:
            data = self._left + data
        at = 0
        end = len(data)
        if not self._has_begun:
            if end < len(PREFACE):
                self._left = data
                return
            self._has_begun = True
            at = len(PREFACE)
            if not data.startswith(PREFACE):
                self._give_up(_PROTOCOL_ERROR, "this is not HTTP/2")
                return
        try:
            while end - at >= _HEAD_BYTES:
                high, low, kind, flags, number = _HEAD.unpack_from(data, at)
                if high or low > _FRAME_BYTES_MAX:
                    raise Http2Error(_FRAME_SIZE_ERROR, "a frame is too large")
                start = at + _HEAD_BYTES
                if start + low > end:
                    break
                at = start + low
                if self._block and kind != _CONTINUATION:
                    raise Http2Error(_PROTOCOL_ERROR, "header fields were truncated")
                handle = self._handlers.get(kind)
                if handle is not None:  # unknown frame types are ignored
                    handle(flags, number & _WINDOW_MAX, data[start:at])
        except (Http2Error, struct.error, IndexError) as error:
            code = error.code if isinstance(error, Http2Error) else _FRAME_SIZE_ERROR
            self._give_up(code, str(error))
            return
        self._left = data[at:]

    def write(self, data: bytes) -> None:
        """Send together with other output of this loop iteration."""
        if not self._is_flushing:
            self._is_flushing = True
            self._loop.call_soon(self._flush)
        self._out.append(data)

    def _flush(self) -> None:
        self._is_flushing = False
        out = self._out
        self._out = []
        if out and self._transport is not None:
            self._transport.write(b"".join(out))

    def _give_up(self, code: int, words: str) -> None:
        self.go_away(code, words)
        self._flush()
        if self._transport is not None:
            self._transport.close()

    def go_away(self, code: int = _NO_ERROR, words: str = "") -> None:
        """Tell the peer not to send new requests on this connection.

        Requests that are already on their way are ignored. The peer knows which ones from the
        stream id in this frame, so it can safely send them again elsewhere.
        """
        self._is_leaving = True
        last = _NUMBER.pack(self._newest) + _NUMBER.pack(code)
        self.write(frame(_GO_AWAY, 0, 0, last + words.encode()[:200]))

    async def close_gracefully(self, timeout_s: float) -> None:
        """Close the connection once the peer has read all output, or after the timeout.

        A peer that writes to a closed socket gets a reset, and loses what it has not read yet:
        responses, and the GOAWAY that tells it which requests it may repeat. Frames are read in
        order, so the answer to a last ping shows that nothing is unread.
        """
        self.write(frame(_PING, 0, 0, bytes(_PING_BYTES)))
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._may_close.wait(), timeout_s)
        self.close()

    def close(self) -> None:
        """Close the connection after sending the remaining data."""
        self._flush()
        if self._transport is not None:
            self._transport.close()

    # --- frames ---

    def _on_headers(self, flags: int, number: int, payload: bytes) -> None:
        payload = _unpadded(flags, payload)
        if flags & _WITH_PRIORITY:
            payload = payload[5:]
        if number % 2 == 0:
            raise Http2Error(_PROTOCOL_ERROR, "client stream IDs must be odd")
        if not flags & _END_HEADERS:
            self._block = [payload]
            self._block_flags = flags
            self._block_stream = number
            self._block_bytes = len(payload)
            return
        self._open(flags, number, payload)

    def _on_continuation(self, flags: int, number: int, payload: bytes) -> None:
        self._block_bytes += _HEAD_BYTES + len(payload)  # empty frames count too
        if number != self._block_stream or self._block_bytes > HEADER_BYTES_MAX:
            raise Http2Error(_PROTOCOL_ERROR, "header fields without beginning or end")
        self._block.append(payload)
        if flags & _END_HEADERS:
            block = b"".join(self._block)
            self._block = []
            self._block_stream = 0
            self._open(self._block_flags, number, block)

    def _open(self, flags: int, number: int, block: bytes) -> None:
        try:
            headers = self._decoder.decode(block)  # always, to keep the decoder's table in sync
        except ValueError as error:
            raise Http2Error(_COMPRESSION_ERROR, str(error)) from error
        stream = self._streams.get(number)
        if stream is None:
            if number <= self._newest:
                return  # the stream has already ended
            self._newest = number
            if self._is_leaving:
                return
            if len(self._streams) >= STREAMS_MAX:
                self.reset(number, _REFUSED_STREAM)
                return
            stream = self._streams[number] = self._new_stream(self, number, headers)
        if flags & _END_STREAM:
            stream.is_whole = True
            stream.received(b"")

    def _on_data(self, flags: int, number: int, payload: bytes) -> None:
        size = len(payload)
        self._taken += size
        self._update_window()
        stream = self._streams.get(number)
        if stream is None:
            self._check_opened(number)
            return
        stream.held += size
        if stream.held > STREAM_WINDOW:
            raise Http2Error(_FLOW_CONTROL_ERROR, "more data than the window allows")
        if flags & _END_STREAM:
            stream.is_whole = True
        data = _unpadded(flags, payload)
        if len(data) < size:
            stream.consumed(size - len(data))
        stream.received(data)

    def _update_window(self) -> None:
        if self._taken >= CONNECTION_WINDOW // 4 and not self._holds:
            self.write(frame(_WINDOW, 0, 0, _NUMBER.pack(self._taken)))
            self._taken = 0

    def _check_opened(self, number: int) -> None:
        if number == 0 or number > self._newest:
            raise Http2Error(_PROTOCOL_ERROR, "a frame for a stream that was not opened")

    def _on_reset(self, flags: int, number: int, payload: bytes) -> None:
        _NUMBER.unpack(payload)
        self._check_opened(number)
        self._blocked.pop(number, None)
        stream = self._streams.pop(number, None)
        if stream is not None:
            stream.stopped()

    def _on_push(self, flags: int, number: int, payload: bytes) -> None:
        raise Http2Error(_PROTOCOL_ERROR, "a client cannot push")

    def _on_settings(self, flags: int, number: int, payload: bytes) -> None:
        if number != 0:
            raise Http2Error(_PROTOCOL_ERROR, "a SETTINGS frame must use stream 0")
        if flags & _ACK:
            return
        for name, value in _SETTING.iter_unpack(payload):
            if name == _WINDOW_SETTING:
                if value > _WINDOW_MAX:
                    raise Http2Error(_FLOW_CONTROL_ERROR, "a window is too large")
                by = value - self.first_window
                self.first_window = value
                for stream in self._streams.values():
                    stream.widen(by)
        self.write(frame(_SETTINGS, _ACK, 0, b""))
        self._send_blocked()

    def _on_ping(self, flags: int, number: int, payload: bytes) -> None:
        if len(payload) != _PING_BYTES:
            raise Http2Error(_FRAME_SIZE_ERROR, f"a ping must have {_PING_BYTES} bytes")
        if number != 0:
            raise Http2Error(_PROTOCOL_ERROR, "a PING frame must use stream 0")
        if flags & _ACK:
            self._may_close.set()
            return
        # Go's client sends a ping with most requests. An answer of its own would wake the client
        # for nothing, and delay the request.
        self._out.append(frame(_PING, _ACK, 0, payload))
        if self._pinged is None:
            self._pinged = self._loop.call_later(PING_S, self._answer_pings)

    def _answer_pings(self) -> None:
        self._pinged = None
        self._flush()

    def _on_window(self, flags: int, number: int, payload: bytes) -> None:
        by = _NUMBER.unpack(payload)[0] & _WINDOW_MAX
        if by == 0:
            raise Http2Error(_PROTOCOL_ERROR, "a window increment must not be 0")
        if number == 0:
            self.window += by
            if self.window > _WINDOW_MAX:
                raise Http2Error(_FLOW_CONTROL_ERROR, "a window is too large")
            self._send_blocked()
        elif (stream := self._streams.get(number)) is not None:
            stream.widen(by)
            if number in self._blocked:
                self.send_blocked(stream)
        else:
            self._check_opened(number)

    # --- for the streams ---

    @contextlib.contextmanager
    def held_back(self) -> Iterator[None]:
        """Let the peer send only the rest of the connection's window during a `with` block."""
        self._holds += 1
        try:
            yield
        finally:
            self._holds -= 1
            self._update_window()

    def send_blocked(self, stream: Stream) -> None:
        """Send the data of a stream, and remember the stream if the window is full."""
        if stream.send_more():
            self._blocked.pop(stream.number, None)
        else:
            self._blocked[stream.number] = stream

    def _send_blocked(self) -> None:
        for stream in list(self._blocked.values()):
            if self.window <= 0:
                break
            self.send_blocked(stream)

    def reset(self, number: int, code: int) -> None:
        """Reset a stream whose request is still incomplete."""
        self.write(frame(_RESET, 0, number, _NUMBER.pack(code)))

    def forget(self, number: int) -> None:
        """Note that a stream is over."""
        self._streams.pop(number, None)


def _unpadded(flags: int, payload: bytes) -> bytes:
    if not flags & _PADDED:
        return payload
    padding = payload[0]
    if padding >= len(payload):
        raise Http2Error(_PROTOCOL_ERROR, "the padding is longer than the frame")
    return payload[1 : len(payload) - padding]
