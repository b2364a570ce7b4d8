"""The services over gRPC: messages on streams of HTTP/2."""

from __future__ import annotations

import asyncio
import contextlib
import struct
from collections.abc import AsyncGenerator, AsyncIterator, Coroutine, Mapping, Sequence
from typing import Any
from urllib.parse import quote

import attrs
from google.protobuf.message import DecodeError

from coord.errors import CoordError
from coord.gateway.caller import CALL_BYTES
from coord.gateway.callers import Callers, fault_for
from coord.gateway.deadlines import time_limit
from coord.gateway.faults import Code, Fault
from coord.gateway.http2 import Headers, Http2Connection, NewStream, Stream, encoded_field
from coord.gateway.messages import Message
from coord.gateway.services import Call

REQUEST_BYTES_MAX = 2 * 1024 * 1024  # as in etcd: 1.5 MiB for the request, plus overhead
_TOGETHER_MAX = 1000  # messages of a stream that are processed together
_PREFIX = struct.Struct(">BL")  # whether it is compressed, and its length
_PREFIX_BYTES = _PREFIX.size
_TEXT_BYTES_MAX = 2048  # of an error; three times as many in a header, and some clients take 8 KiB


_OK = b"\x88" + encoded_field(b"content-type", b"application/grpc")  # \x88: status 200
_DONE = encoded_field(b"grpc-status", b"0")
_UNCOMPRESSED = encoded_field(b"grpc-accept-encoding", b"identity")


@attrs.frozen
class Metadata:
    """The header fields of a call."""

    path: str
    token: str
    needs_leader: bool
    timeout: str
    is_grpc: bool


class GrpcServer:
    """Serves calls by their path."""

    def __init__(
        self, calls: Mapping[str, Mapping[str, Call]], callers: Callers, others: NewStream
    ) -> None:
        """Begin.

        Args:
            calls: by service and name.
            callers: finds the caller of a request.
            others: serves the streams that are not gRPC's.
        """
        self.calls = {
            f"/{service}/{name}": call for service, methods in calls.items()
            for name, call in methods.items()
        }  # fmt: skip
        self.callers = callers
        self._others = others
        self._connections: set[Http2Connection] = set()
        self._loop = asyncio.get_running_loop()
        self._metadata: tuple[Headers, Metadata] = ((), _read(()))

    def protocol(self) -> asyncio.Protocol:
        """Return the protocol for a connection."""
        return Http2Connection(self._stream, self._connections)

    def _stream(self, connection: Http2Connection, number: int, headers: Headers) -> Stream:
        known, metadata = self._metadata
        if headers is not known:  # repeated header fields are parsed once
            metadata = _read(headers)
            self._metadata = headers, metadata
        if not metadata.is_grpc:
            return self._others(connection, number, headers)
        return _GrpcStream(connection, number, self, metadata)

    def start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a call; the stream keeps a reference to the task."""
        return self._loop.create_task(work)

    async def close(self, patience_s: float) -> None:
        """Refuse new calls, give current ones some time, and close the connections.

        Calls that may take for ever are not waited for: their clients repeat them elsewhere.
        """
        for connection in self._connections:
            connection.go_away()
        streams = [each for connection in self._connections for each in connection.streams]
        await _finished([each.task for each in streams if not each.has_no_end], patience_s)
        for connection in list(self._connections):
            connection.close()
        # Who waited for a lock must leave its line, which takes a request.
        await _finished([each.task for each in streams], patience_s)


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

    __slots__ = ("_arrived", "_call", "_has_begun", "_messages", "_metadata", "_missing", "_parts",
                 "_server")  # fmt: skip

    def __init__(
        self, connection: Http2Connection, number: int, server: GrpcServer, metadata: Metadata
    ) -> None:
        super().__init__(connection, number)
        self._server = server
        self._metadata = metadata
        self._parts: list[bytes] = []  # of an incomplete message
        self._missing = 0  # bytes of the same, or of its prefix
        self._messages: list[bytes] = []  # limited by the stream's window
        self._arrived: asyncio.Event | None = None
        self._has_begun = False  # to answer
        self._call = server.calls.get(metadata.path)
        if self._call is not None:
            self.has_no_end = self._call.has_no_end
            if self._call.method.takes_stream:
                self._arrived = asyncio.Event()
                self.task = server.start(self._serve_stream(self._call, self._requests()))

    # --- what arrives ---

    def received(self, data: bytes) -> None:
        """Handle a part of the request."""
        if self._call is None:
            self._refuse(Fault(Code.UNIMPLEMENTED, f"unknown method {self._metadata.path}"))
            return
        if self._parts:
            self._parts.append(data)
            self._missing -= len(data)
            if self._missing > 0 and not self.is_whole:
                return
            data = b"".join(self._parts)
            self._parts = []
        at, end = 0, len(data)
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
        if self.is_whole:
            if self._arrived is not None:
                self._arrived.set()
            elif self.task is None:
                self._refuse(Fault(Code.INTERNAL, "the request has no message"))

    def _take(self, message: bytes, call: Call) -> None:
        if self._arrived is not None:
            self._messages.append(message)
            self._arrived.set()
        elif self.task is None:
            if call.method.gives_stream:
                self.task = self._server.start(self._serve_stream(call, message))
            else:
                self.task = self._server.start(self._serve_single(call, message))

    def _turn_away(self, is_compressed: int, size: int) -> None:
        if is_compressed:
            words = "grpc: compressed messages are not taken"
            self._refuse(Fault(Code.UNIMPLEMENTED, words))
        else:
            words = f"grpc: received message larger than max ({size} vs. {REQUEST_BYTES_MAX})"
            self._refuse(Fault(Code.RESOURCE_EXHAUSTED, words))
        self.stopped()

    async def _requests(self) -> AsyncIterator[list[Message]]:
        """Yield the messages of a stream in batches, and allow the client to send more."""
        assert self._call is not None
        assert self._arrived is not None
        read = self._call.method.request.FromString
        while True:
            if self._messages:
                arrived = self._messages[:_TOGETHER_MAX]
                del self._messages[:_TOGETHER_MAX]
                if not self.is_whole:
                    self.consumed(sum(map(len, arrived)) + _PREFIX_BYTES * len(arrived))
                yield [read(message) for message in arrived]
                continue
            if self.is_whole:
                return
            self._arrived.clear()
            await self._arrived.wait()

    # --- what is answered ---

    async def _serve_single(self, call: Call, message: bytes) -> None:
        try:
            if self._metadata.timeout:
                async with time_limit(self._metadata.timeout):
                    response = await self._response(call, message)
            else:
                response = await self._response(call, message)
        except (Fault, CoordError, DecodeError) as error:
            self._refuse(self._as_fault(error))
        except Exception as error:
            self._refuse(Fault(Code.INTERNAL, "internal error"))
            raise error
        else:
            encoded = response.SerializeToString()
            self.send(_OK, _PREFIX.pack(0, len(encoded)) + encoded, _DONE)

    async def _response(self, call: Call, message: bytes) -> Message:
        token = "" if call.is_log_in else self._metadata.token
        caller = await self._server.callers.of(token, self._connection.peer_name)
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

    async def _serve_stream(self, call: Call, asked: Any) -> None:
        try:
            caller = await self._server.callers.of(self._metadata.token, self._connection.peer_name)
            if isinstance(asked, bytes):
                asked = call.method.request.FromString(asked)
            async with (
                time_limit(self._metadata.timeout),
                caller.streaming(self._metadata.needs_leader),
            ):
                await self._hand_on(call.serve(asked, caller))
        except (Fault, CoordError, DecodeError) as error:
            self._refuse(self._as_fault(error))
        except Exception as error:
            self._refuse(Fault(Code.INTERNAL, "internal error"))
            raise error
        else:
            self.send(b"" if self._has_begun else _OK, b"", _DONE)

    async def _hand_on(self, responses: AsyncGenerator[Message]) -> None:
        async with contextlib.aclosing(responses):
            async for response in responses:
                await self._send_one(response)

    async def _send_one(self, response: Message) -> None:
        encoded = response if type(response) is bytes else response.SerializeToString()
        head = b"" if self._has_begun else _OK
        self._has_begun = True
        self.send(head, _PREFIX.pack(0, len(encoded)) + encoded)
        await self.drained()

    def _as_fault(self, error: Exception) -> Fault:
        if isinstance(error, Fault | CoordError):
            return fault_for(error, self._metadata.token)
        return Fault(Code.INTERNAL, f"grpc: error unmarshalling request: {error}")

    def _refuse(self, error: Fault) -> None:
        text = error.text.encode()[:_TEXT_BYTES_MAX].decode(errors="ignore")
        words = quote(text, safe=" !\"#$&'()*+,-./:;<=>?@[\\]^_`{|}~")
        ending = encoded_field(b"grpc-status", b"%d" % error.code)
        ending += encoded_field(b"grpc-message", words.encode())
        if error.code is Code.UNIMPLEMENTED:
            ending += _UNCOMPRESSED
        self.send(b"", b"", ending if self._has_begun else _OK + ending)
