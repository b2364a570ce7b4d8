"""Requests over HTTP/1."""

import asyncio
from collections.abc import AsyncIterator
from http import HTTPStatus
from typing import Any

import h11

from coord.gateway.wire.exchange import BODY_BYTES_MAX, Exchange, Fields
from coord.gateway.wire.websocket import WebSocket

_READ_BYTES = 64 * 1024
_HEAD_S = 60.0  # idle timeout of a connection


class Http1Connection:
    """The requests of a connection, one after the other."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.http = h11.Connection(h11.SERVER)

    async def next_exchange(self) -> Http1Exchange | None:
        """Return the next request, None when there is none.

        Raises:
            RemoteProtocolError: what came is no request; see `refuse`.
            TimeoutError: none came for a minute.
        """
        async with asyncio.timeout(_HEAD_S):
            event = await self.next_event()
        return Http1Exchange(self, event) if isinstance(event, h11.Request) else None

    async def next_event(self) -> Any:
        """Return the next part of what the client says."""
        while (event := self.http.next_event()) is h11.NEED_DATA:
            if self.http.they_are_waiting_for_100_continue:
                await self.send(h11.InformationalResponse(status_code=100, headers=[]))
            self.http.receive_data(await self.reader.read(_READ_BYTES))
        return event

    async def send(self, event: Any) -> None:
        """Send a part of an answer."""
        data = self.http.send(event)
        if data:
            self.writer.write(data)
            await self.writer.drain()

    async def refuse(self, error: h11.RemoteProtocolError) -> None:
        """Say what is wrong with a request that is invalid, unless its answer has begun."""
        if self.http.our_state not in {h11.IDLE, h11.SEND_RESPONSE}:
            return
        status = HTTPStatus(error.error_status_hint)
        body = f"{status} {status.phrase}: {error}".encode()
        headers = [
            ("Content-Type", "text/plain; charset=utf-8"),
            ("content-length", str(len(body))),
            ("connection", "close"),
        ]
        reason = status.phrase.encode()
        await self.send(h11.Response(status_code=status, headers=headers, reason=reason))
        await self.send(h11.Data(data=body))
        await self.send(h11.EndOfMessage())

    def goes_on(self) -> bool:
        """Prepare for the next request; False if the connection must be closed."""
        if self.http.our_state is not h11.DONE or self.http.their_state is not h11.DONE:
            return False
        self.http.start_next_cycle()
        return True


class Http1Exchange(Exchange):
    """One request.

    Attributes:
        is_last: whether the connection is closed after the answer.
    """

    def __init__(self, connection: Http1Connection, request: h11.Request) -> None:
        method, target = (
            part.decode("ascii", "replace") for part in (request.method, request.target)
        )
        super().__init__(method, target, dict(request.headers))
        self._request = request
        self.connection = connection
        self.is_last = False
        self._is_whole = asyncio.Event()

    async def parts(self) -> AsyncIterator[bytes]:
        """Yield the body of the request as it arrives."""
        while isinstance(event := await self.connection.next_event(), h11.Data):
            yield bytes(event.data)
        self._is_whole.set()

    async def left(self) -> None:
        """Wait until the client has left; while the request is incomplete, also for its end."""
        await self._is_whole.wait()
        data = await self.connection.reader.read(_READ_BYTES)
        self.connection.http.receive_data(data)
        if data:  # a next request means that the client is still connected
            await asyncio.Event().wait()

    async def switched(self) -> WebSocket:
        """Continue as a WebSocket.

        Raises:
            RemoteProtocolError: the request is not a valid one for that.
        """
        socket = WebSocket(self.connection.reader, self.connection.writer, BODY_BYTES_MAX)
        await socket.accept(self._request)
        self.has_begun = True
        return socket

    async def begin(self, status: int, fields: Fields) -> None:
        """Send the head of the answer."""
        if self.is_last or self.connection.http.their_state is not h11.DONE:
            fields = (*fields, ("connection", "close"))  # the rest of the request is not read
        reason = phrase(status).encode()
        headers = [(name.title(), value) for name, value in fields]  # as etcd writes them
        head = h11.Response(status_code=status, headers=headers, reason=reason)
        await self.connection.send(head)

    async def write(self, data: bytes) -> None:
        """Send a part of the answer, and wait while the client has no room for more."""
        await self.connection.send(h11.Data(data=data))

    async def finish(self) -> None:
        """Send the end of the answer."""
        await self.connection.send(h11.EndOfMessage())


def phrase(status: int) -> str:
    """Return the text for a status."""
    return "Client Closed Request" if status == 499 else HTTPStatus(status).phrase
