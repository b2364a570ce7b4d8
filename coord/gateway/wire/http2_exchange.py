"""Requests over HTTP/2 that are not gRPC's."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any

from coord.gateway.wire.exchange import Exchange, Fields
from coord.gateway.wire.http2 import Headers, Http2Connection, Stream, encoded_field

Answer = Callable[[Exchange], Coroutine[Any, Any, None]]


class Http2Exchange(Stream, Exchange):
    """One request; it is answered while it arrives."""

    def __init__(
        self, connection: Http2Connection, number: int, headers: Headers, answer: Answer
    ) -> None:
        Stream.__init__(self, connection, number)
        fields = dict(headers)
        method, target = (
            fields.get(name, b"").decode("ascii", "replace") for name in (b":method", b":path")
        )
        Exchange.__init__(self, method, target, fields)
        self._arrived = asyncio.Event()
        self._parts: list[bytes] = []  # limited by the stream's window
        self.task = asyncio.create_task(answer(self))

    def received(self, data: bytes) -> None:
        """Handle a part of the request."""
        if data:
            self._parts.append(data)
        self._arrived.set()

    async def parts(self) -> AsyncIterator[bytes]:
        """Yield the body of the request as it arrives."""
        while self._parts or not self.is_whole:
            if not self._parts:
                self._arrived.clear()
                await self._arrived.wait()
            parts = self._parts
            self._parts = []
            for part in parts:
                self.consumed(len(part))
                yield part

    async def left(self) -> None:
        """Wait for ever: the stream of a client that has left is cancelled."""
        await asyncio.Event().wait()

    async def begin(self, status: int, fields: Fields) -> None:
        """Send the head of the answer."""
        head = encoded_field(b":status", b"%d" % status)
        self.send(head + b"".join(encoded_field(*map(str.encode, field)) for field in fields), b"")

    async def write(self, data: bytes) -> None:
        """Send a part of the answer, and wait while the client has no room for more."""
        self.send(b"", data)
        await self.drained()

    async def finish(self) -> None:
        """Send the end of the answer."""
        self.send(b"", b"", b"")
