"""The services over gRPC: messages on streams of HTTP/2."""

import asyncio
import contextlib
import struct
from collections.abc import AsyncIterator, Coroutine, Mapping, Sequence
from typing import Any
from urllib.parse import quote

import attrs
from google.protobuf.message import DecodeError

from coord.errors import CoordError
from coord.gateway.caller import CALL_BYTES, Caller
from coord.gateway.callers import Callers, fault_for
from coord.gateway.faults import Code, Fault
from coord.gateway.messages import Message
from coord.gateway.rpc.services import Call
from coord.gateway.wire.deadlines import deadline_error, seconds_of
from coord.gateway.wire.http2 import Headers, Http2Connection, NewStream, Stream, encoded_field

REQUEST_BYTES_MAX = 2 * 1024 * 1024  # as in etcd: 1.5 MiB for the request, plus overhead
_TOGETHER_MAX = 1000  # messages of a stream that are processed together
_PREFIX = struct.Struct(">BL")  # whether it is compressed, and its length
_PREFIX_BYTES = _PREFIX.size
_TEXT_BYTES_MAX = 2048  # of an error text: escaping may triple it, and some clients allow 8 KiB


_OK = b"\x88" + encoded_field(b"content-type", b"application/grpc")  # \x88: status 200
_DONE = encoded_field(b"grpc-status", b"0")
_UNCOMPRESSED = encoded_field(b"grpc-accept-encoding", b"identity")


@attrs.define
class Metadata:
    """The header fields of a call."""

    path: str
    token: str
    needs_leader: bool
    timeout: str = ""
    is_grpc: bool = True


class GrpcServer:
    """Serves calls by their path."""

    def __init__(
        self,
        calls: Mapping[str, Mapping[str, Call]],
        callers: Callers,
        others: NewStream | None = None,
    ) -> None:
        """Begin.

        Args:
            calls: by service and name.
            callers: finds the caller of a request.
            others: serves the streams that are not gRPC's; None: all are taken for gRPC.
        """
        self.calls = {
            f"/{service}/{name}": call for service, methods in calls.items()
            for name, call in methods.items()
        }  # fmt: skip
        self.callers = callers
        self._others = others
        self._connections: set[Http2Connection] = set()
        self.loop = asyncio.get_running_loop()
        self._metadata: tuple[Headers, Metadata] = ((), _read(()))

    def protocol(self) -> asyncio.Protocol:
        """Return the protocol for a connection."""
        return Http2Connection(self._stream, self._connections)

    def _stream(self, connection: Http2Connection, number: int, headers: Headers) -> Stream:
        known, metadata = self._metadata
        if headers is not known:  # repeated header fields are parsed once
            metadata = _read(headers)
            self._metadata = headers, metadata
        if not metadata.is_grpc and self._others is not None:
            return self._others(connection, number, headers)
        return _GrpcStream(connection, number, self, metadata)

    def start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a call; the stream keeps a reference to the task."""
        return self.loop.create_task(work)

    async def close(self, patience_s: float) -> None:
        """Refuse new calls, give current ones some time, and close the connections.

        Calls without a time bound are not waited for: their clients repeat them elsewhere.
        """
        for connection in self._connections:
            connection.go_away()
        streams = [*connection.streams for connection in self._connections]
        await _finished([stream.task for stream in streams if not stream.has_no_end], patience_s)
        await asyncio.gather(
            *(connection.close_gracefully(patience_s) for connection in self._connections)
        )
        # A cancelled call that waited for a lock needs one more request to leave the lock's queue.
        await _finished([stream.task for stream in streams], patience_s)


async def _finished(tasks: Sequence[asyncio.Task[None] | None], patience_s: float) -> None:
    waiting = [task for task in tasks if task is not None]
    if waiting:
        await asyncio.wait(waiting, timeout=patience_s)


def _read(headers: Headers) -> Metadata:
    fields = dict(headers)
    token = fields.get(b"token") or fields.get(b"authorization") or b""
    return Metadata(
        path=fields.get(b":path", b"").decode("ascii", "replace"),
        token=token.decode("ascii", "replace"),
        needs_leader=fields.get(b"hasleader") == b"true",
        timeout=fields.get(b"grpc-timeout", b"").decode("ascii", "replace"),
        is_grpc=fields.get(b"content-type", b"").startswith(b"application/grpc"),
    )


class _GrpcStream(Stream):
    """One call."""

    __slots__ = ("_arrived", "_call", "_caller", "_deadline", "_has_begun", "_is_over", "_messages",
                 "_metadata", "_missing", "_parts", "_server")  # fmt: skip

    def __init__(
        self, connection: Http2Connection, number: int, server: GrpcServer, metadata: Metadata
    ) -> None:
        super().__init__(connection, number)
        self._server = server
        self._metadata = metadata
        self._parts: list[bytes] = []  # of an incomplete message
        self._missing = 0  # bytes still needed to complete that message, or its prefix
        self._messages: list[bytes] = []  # limited by the stream's window
        self._arrived: asyncio.Event | None = None
        self._has_begun = False  # whether the response headers were sent
        self._is_over = False
        self._caller: Caller | None = None  # kept logged in between batches
        self._deadline: asyncio.Handle | None = None
        self._call = call = server.calls.get(metadata.path)
        try:
            if call is None:
                raise Fault(Code.UNIMPLEMENTED, f"unknown method {metadata.path}")
            if metadata.timeout:
                self._deadline = server.loop.call_later(seconds_of(metadata.timeout), self._expire)
        except Fault as fault:
            self._call = None
            server.loop.call_soon(self._refuse, fault)  # once the connection has this stream
            return
        self.has_no_end = call.has_no_end
        if call.method.takes_stream and (call.serve_batch is None or metadata.needs_leader):
            self._arrived = asyncio.Event()
            self.task = server.start(self._serve_stream(call, self._requests(call)))

    def stopped(self) -> None:
        """Handle the cancellation of the call."""
        self._release()
        super().stopped()

    def _release(self) -> None:
        self._is_over = True
        if self._deadline is not None:
            self._deadline.cancel()
        if self._caller is not None:
            self._caller.long_calls -= 1
            self._caller = None

    def _expire(self) -> None:
        self._refuse(deadline_error())
        self.stopped()

    # --- what arrives ---

    def received(self, data: bytes) -> None:
        """Handle a part of the request."""
        if self._call is None or self._is_over:
            return
        if self._parts:
            self._parts.append(data)
            self._missing -= len(data)
            if self._missing > 0 and not self.is_whole:
                return
            data = b"".join(self._parts)
            self._parts = []
        at = 0
        end = len(data)
        while at < end:
            needed = _PREFIX_BYTES
            if end - at >= _PREFIX_BYTES:
                is_compressed, size = _PREFIX.unpack_from(data, at)
                if is_compressed or size > REQUEST_BYTES_MAX:
                    self._turn_away(is_compressed, size)
                    return
                needed += size
            if at + needed > end:
                self._parts = [data[at:]]
                self._missing = at + needed - end
                break
            self._take(data[at + _PREFIX_BYTES : at + needed], self._call)
            at += needed
        if self._call.method.takes_stream:
            self._wake(self._call)
        elif self.is_whole and self.task is None:
            self._refuse(Fault(Code.INTERNAL, "the request has no message"))

    def _wake(self, call: Call) -> None:
        if self._arrived is not None:
            self._arrived.set()
        elif self.task is None:
            self.task = self._server.start(self._serve_batches(call))

    def _take(self, message: bytes, call: Call) -> None:
        if call.method.takes_stream:
            self._messages.append(message)
        elif self.task is None:
            if call.method.gives_stream:
                self.task = self._server.start(self._serve_stream(call, message))
            else:
                self.task = self._server.start(self._serve_single(call, message))

    def _turn_away(self, is_compressed: int, size: int) -> None:
        if is_compressed:
            words = "grpc: compressed messages are not supported"
            self._refuse(Fault(Code.UNIMPLEMENTED, words))
        else:
            words = f"grpc: received message larger than max ({size} vs. {REQUEST_BYTES_MAX})"
            self._refuse(Fault(Code.RESOURCE_EXHAUSTED, words))
        self.stopped()

    def _next_batch(self, call: Call) -> list[Message]:
        """Return the oldest messages of a stream, and allow the client to send more."""
        arrived = self._messages[:_TOGETHER_MAX]
        del self._messages[:_TOGETHER_MAX]
        self.consumed(sum(map(len, arrived)) + _PREFIX_BYTES * len(arrived))
        return list(map(call.method.request.FromString, arrived))

    async def _requests(self, call: Call) -> AsyncIterator[list[Message]]:
        assert self._arrived is not None
        while True:
            if self._messages:
                yield self._next_batch(call)
                continue
            if self.is_whole:
                return
            self._arrived.clear()
            await self._arrived.wait()

    # --- what is answered ---

    async def _serve_single(self, call: Call, message: bytes) -> None:
        try:
            response = await self._response(call, message)
        except Exception as error:  # noqa: BLE001 - unexpected ones are raised again
            self._fail(error)
        else:
            self._end(_framed(response), _DONE)

    async def _response(self, call: Call, message: bytes) -> Message:
        token = "" if call.is_log_in else self._metadata.token
        caller = await self._server.callers.find(token, self._connection.peer_name)
        if self._metadata.needs_leader:
            await caller.leader.check()
        read = call.method.request.FromString
        if call.has_no_end:
            return await call.serve(read(message), caller)
        size_bytes = CALL_BYTES + len(message)
        if not caller.calls.try_take(size_bytes):
            with self._connection.held_back():
                await caller.calls.take(size_bytes)
        try:
            return await call.serve(read(message), caller)
        finally:
            caller.calls.give_back(size_bytes)

    async def _serve_batches(self, call: Call) -> None:
        """Answer the requests that have arrived; the next one starts this again."""
        assert call.serve_batch is not None
        try:
            if self._caller is None:
                token = self._metadata.token
                name = self._connection.peer_name
                self._caller = await self._server.callers.find(token, name)
                self._caller.long_calls += 1
            while self._messages:
                for response in await call.serve_batch(self._next_batch(call), self._caller):
                    self._send_one(response)
                await self.drained()
        except Exception as error:  # noqa: BLE001 - unexpected ones are raised again
            self._fail(error)
        self.task = None
        if self.is_whole:
            self._end(b"", _DONE)

    async def _serve_stream(self, call: Call, asked: Any) -> None:
        try:
            caller = await self._server.callers.find(
                self._metadata.token, self._connection.peer_name
            )
            if isinstance(asked, bytes):
                asked = call.method.request.FromString(asked)
            async with (
                caller.streaming(self._metadata.needs_leader),
                contextlib.aclosing(call.serve(asked, caller)) as responses,
            ):
                async for response in responses:
                    self._send_one(response)
                    await self.drained()
        except Exception as error:  # noqa: BLE001 - unexpected ones are raised again
            self._fail(error)
        else:
            self._end(b"", _DONE)

    def _send_one(self, response: Message) -> None:
        self.send(b"" if self._has_begun else _OK, _framed(response))
        self._has_begun = True

    def _end(self, data: bytes, trailers: bytes) -> None:
        if self._is_over:
            return
        self._release()
        head = b"" if self._has_begun else _OK
        if data:
            self.send(head, data, trailers)
        else:
            self.send(b"", b"", head + trailers)

    def _fail(self, error: Exception) -> None:
        """End the call with an error; an unexpected one is raised again, to be reported."""
        if isinstance(error, Fault | CoordError):
            self._refuse(fault_for(error, self._metadata.token))
        elif isinstance(error, DecodeError):
            self._refuse(Fault(Code.INTERNAL, f"grpc: error unmarshalling request: {error}"))
        else:
            self._refuse(Fault(Code.INTERNAL, "internal error"))
            raise error

    def _refuse(self, error: Fault) -> None:
        text = error.text.encode()[:_TEXT_BYTES_MAX].decode(errors="ignore")
        words = quote(text, safe=" !\"#$&'()*+,-./:;<=>?@[\\]^_`{|}~")
        ending = encoded_field(b"grpc-status", b"%d" % error.code)
        ending += encoded_field(b"grpc-message", words.encode())
        if error.code is Code.UNIMPLEMENTED:
            ending += _UNCOMPRESSED
        self._end(b"", ending)


def _framed(response: Message) -> bytes:
    encoded: bytes = response if type(response) is bytes else response.SerializeToString()
    return _PREFIX.pack(0, len(encoded)) + encoded
