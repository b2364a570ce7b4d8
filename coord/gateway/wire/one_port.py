"""Serves gRPC and JSON over HTTP on one port, as etcd does, distinguished by the first bytes."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import cast

from coord.gateway.trust import TrustedConnections
from coord.gateway.wire.http2 import PREFACE

_SNIFFED_BYTES = 3  # no request of HTTP/1 begins with "PRI"

HttpHandler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]
"""Serves one connection of HTTP/1."""


class OnePort:
    """Creates a protocol for each accepted connection."""

    def __init__(
        self,
        new_http2: Callable[[], asyncio.Protocol],
        serve_http: HttpHandler,
        trusted: TrustedConnections | None = None,
    ) -> None:
        """Begin.

        Args:
            new_http2: creates the protocol for an HTTP/2 connection.
            serve_http: serves connections of HTTP/1.
            trusted: is told each connection, if certificates are required.
        """
        self._trusted = trusted
        self._new_http2 = new_http2
        self._serve_http = serve_http
        self._tasks: set[asyncio.Future[None]] = set()

    def protocol(self) -> asyncio.Protocol:
        """Return the protocol for a new connection."""
        return _ProtocolSniffer(self, self._trusted.accept() if self._trusted else None)

    def welcome(self, transport: asyncio.Transport, head: bytes) -> None:
        """Serve a connection that began with `head`."""
        if PREFACE.startswith(head[:_SNIFFED_BYTES]):
            protocol = self._new_http2()
            transport.set_protocol(protocol)
            protocol.connection_made(transport)
            protocol.data_received(head)
            return
        reader = asyncio.StreamReader()
        stream = asyncio.StreamReaderProtocol(reader)
        transport.set_protocol(stream)
        stream.connection_made(transport)
        stream.data_received(head)
        writer = asyncio.StreamWriter(transport, stream, reader, asyncio.get_running_loop())
        task = asyncio.ensure_future(self._serve_http(reader, writer))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def close(self) -> None:
        """End every connection of HTTP/1 at once."""
        for task in self._tasks:
            task.cancel()


class _ProtocolSniffer(asyncio.Protocol):
    """A connection whose protocol is not known yet."""

    def __init__(self, port: OnePort, on_made: Callable[[asyncio.Transport], None] | None) -> None:
        self._on_made = on_made
        self._port = port
        self._head = b""
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if self._on_made is not None:
            self._on_made(self._transport)

    def data_received(self, data: bytes) -> None:
        self._head += data
        if len(self._head) >= _SNIFFED_BYTES:
            assert self._transport is not None
            self._port.welcome(self._transport, self._head)
