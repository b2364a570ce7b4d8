"""The server of JSON without a socket."""

import asyncio
from typing import Any, cast

import pytest

from coord.gateway.caller import Caller
from coord.gateway.http_server import HttpServer
from coord.gateway.messages import Message, methods_of
from coord.gateway.rpc.services import Call
from coord.testing.local import in_loop


class Sent:
    """What is written to a client."""

    def __init__(self) -> None:
        self.data = b""

    def write(self, data: bytes) -> None:
        self.data += data

    async def drain(self) -> None:
        """Have room."""

    def close(self) -> None:
        """Nothing to close."""


@in_loop
async def test_an_unexpected_error_is_answered_and_still_reported() -> None:
    async def fail(request: Message, caller: Caller) -> None:
        raise ZeroDivisionError

    calls = {"/v3/kv/range": Call(methods_of("etcdserverpb.KV")[0], fail)}

    async def anybody(token: str) -> Caller:
        return Caller(cast(Any, None), cast(Any, None), cast(Any, None))

    server = HttpServer(calls, {}, anybody)
    reader, sent = asyncio.StreamReader(), Sent()
    reader.feed_data(b"POST /v3/kv/range HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n{}")
    with pytest.raises(ZeroDivisionError):
        await server.serve(reader, cast(asyncio.StreamWriter, sent))
    assert sent.data.startswith(b"HTTP/1.1 500 ")
    assert b'"internal error"' in sent.data
