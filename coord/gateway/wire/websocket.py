"""The JSON interface over a WebSocket (RFC 6455): one message for each request and response.

Browsers cannot read a response while they still send the request, nor send header fields with a
WebSocket. So a token may come as a subprotocol: `new WebSocket(url, ["Bearer", token])`.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping

import h11
from wsproto import ConnectionType, WSConnection
from wsproto.events import (
    AcceptConnection,
    BytesMessage,
    CloseConnection,
    Event,
    Ping,
    TextMessage,
)
from wsproto.frame_protocol import CloseReason
from wsproto.utilities import LocalProtocolError

from coord.gateway.wire.json_messages import compact

_READ_BYTES = 64 * 1024
_BEARER = "Bearer"

Headers = Mapping[bytes, bytes]


def is_asked(headers: Headers) -> bool:
    """Return whether a request asks for a WebSocket."""
    return headers.get(b"upgrade", b"").lower() == b"websocket"


def authorization(headers: Headers) -> bytes:
    """Return the token among the subprotocols as a header `Authorization`; empty if missing."""
    bearer, _, token = headers.get(b"sec-websocket-protocol", b"").partition(b",")
    return b"Bearer " + token.strip() if bearer.strip() == _BEARER.encode() else b""


class WebSocket:
    """A WebSocket as a stream of JSON values."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, bytes_max: int
    ) -> None:
        """Begin.

        Args:
            reader: what the client sends after its request to open the WebSocket.
            writer: to the client.
            bytes_max: maximum size of a message from the client.
        """
        self._reader = reader
        self._writer = writer
        self._bytes_max = bytes_max
        self._socket = WSConnection(ConnectionType.SERVER)
        self._message = bytearray()  # its parts so far
        self._requests: asyncio.Queue[bytes] = asyncio.Queue(1)  # the others wait in the socket

    async def accept(self, request: h11.Request) -> None:
        """Open the WebSocket.

        Raises:
            RemoteProtocolError: the request is not a valid one for a WebSocket.
        """
        self._socket.initiate_upgrade_connection(list(request.headers), request.target)
        protocol = _BEARER if authorization(dict(request.headers)) else None
        await self._send(AcceptConnection(subprotocol=protocol))

    async def values(self) -> AsyncIterator[bytes]:
        """Yield the client's messages, which `left` reads."""
        while True:
            yield await self._requests.get()

    async def request(self) -> bytes:
        """Return the next of them."""
        return await self._requests.get()

    async def left(self) -> None:
        """Read messages until the client has left."""
        while data := await self._reader.read(_READ_BYTES):
            self._socket.receive_data(data)
            for event in self._socket.events():
                if isinstance(event, Ping):
                    await self._send(event.response())
                elif isinstance(event, CloseConnection):  # also after invalid data
                    await self._send(event.response())
                    return
                elif isinstance(event, (TextMessage, BytesMessage)):
                    await self._take(event)

    async def _take(self, event: TextMessage | BytesMessage) -> None:
        self._message += event.data.encode() if isinstance(event, TextMessage) else event.data
        if len(self._message) > self._bytes_max:
            await self._send(CloseConnection(CloseReason.MESSAGE_TOO_BIG))
            raise ConnectionAbortedError
        if event.message_finished:
            await self._requests.put(bytes(self._message))
            self._message.clear()

    async def send_line(self, value: object, status: int = 200) -> None:
        """Send a message; the status of HTTP was sent before."""
        await self._send(TextMessage(data=compact(value)))

    async def end(self) -> None:
        """Close the WebSocket."""
        await self._send(CloseConnection(CloseReason.NORMAL_CLOSURE))

    async def _send(self, event: Event) -> None:
        try:
            data = self._socket.send(event)
        except LocalProtocolError as error:
            raise ConnectionResetError("the WebSocket is closed") from error
        self._writer.write(data)
        await self._writer.drain()
