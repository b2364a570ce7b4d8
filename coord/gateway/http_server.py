"""The services as JSON over HTTP, and the pages that probes and dashboards read."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping
from typing import Any

import attrs
import h11
from wsproto.utilities import RemoteProtocolError

from coord.client.concurrency.tasks import unless
from coord.errors import CoordError
from coord.gateway.caller import CALL_BYTES, Caller
from coord.gateway.callers import fault_for
from coord.gateway.faults import Code, Fault
from coord.gateway.messages import Message
from coord.gateway.rpc.services import Call
from coord.gateway.wire.deadlines import time_limit
from coord.gateway.wire.exchange import Exchange, Page
from coord.gateway.wire.http1_exchange import Http1Connection, Http1Exchange, phrase
from coord.gateway.wire.http2 import Headers, Http2Connection, Stream
from coord.gateway.wire.http2_exchange import Http2Exchange
from coord.gateway.wire.json_messages import compact, read, written
from coord.gateway.wire.websocket import WebSocket, authorization, is_asked

__all__ = ["HttpServer", "Page", "Pages"]

_METADATA = b"grpc-metadata-"  # header fields with this prefix are metadata

_STATUSES = {
    Code.CANCELLED: 499,
    Code.INVALID_ARGUMENT: 400,
    Code.DEADLINE_EXCEEDED: 504,
    Code.NOT_FOUND: 404,
    Code.ALREADY_EXISTS: 409,
    Code.PERMISSION_DENIED: 403,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.FAILED_PRECONDITION: 400,
    Code.ABORTED: 409,
    Code.OUT_OF_RANGE: 400,
    Code.UNIMPLEMENTED: 501,
    Code.UNAVAILABLE: 503,
    Code.UNAUTHENTICATED: 401,
}

Pages = Mapping[str, Callable[[Caller, str], Awaitable[Page]]]
"""Functions by path; they take the caller and the query of the request."""

CallerOf = Callable[[str], Awaitable[Caller]]
"""Returns the caller for the header `Authorization`, which is empty if missing."""


class HttpServer:
    """Answers requests of HTTP/1 and HTTP/2."""

    def __init__(self, calls: Mapping[str, Call], pages: Pages, caller_of: CallerOf) -> None:
        """Begin.

        Args:
            calls: calls for POST requests, by path.
            pages: pages for GET requests, by path.
            caller_of: finds the caller of a request.
        """
        self._calls = calls
        self._pages = pages
        self._caller_of = caller_of
        self._is_stopping = False
        # The connections of HTTP/1, with the request that each one serves.
        self._serving: dict[asyncio.Task[Any], Http1Exchange | None] = {}

    def stream(self, connection: Http2Connection, number: int, headers: Headers) -> Stream:
        """Serve one request of HTTP/2."""
        return Http2Exchange(connection, number, headers, self._answer)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection of HTTP/1 until its client leaves it."""
        connection = Http1Connection(reader, writer)
        task = asyncio.current_task()
        assert task is not None
        self._serving[task] = None
        try:
            while (exchange := await connection.next_exchange()) is not None:
                self._serving[task] = exchange
                await self._answer(exchange)
                self._serving[task] = None
                if self._is_stopping or not connection.goes_on():
                    break
        except h11.RemoteProtocolError as error:
            with contextlib.suppress(OSError):
                await connection.refuse(error)
        except OSError, TimeoutError:
            return  # the client has left, or is silent
        finally:
            del self._serving[task]
            writer.close()

    async def close(self, patience_s: float) -> None:
        """Give current requests of HTTP/1 some time, and close the connections."""
        self._is_stopping = True
        ending = []
        for task, exchange in self._serving.items():
            if exchange is None or exchange.has_no_end:
                task.cancel()
            else:
                exchange.is_last = True
                ending.append(task)
        if ending:
            await asyncio.wait(ending, timeout=patience_s)
        left = list(self._serving)
        for task in left:
            task.cancel()
        if left:
            await asyncio.wait(left, timeout=patience_s)

    async def _answer(self, exchange: Exchange) -> None:
        try:
            await self._find(exchange)
        except (Fault, CoordError) as error:
            await exchange.send_page(_refusal(fault_for(error, _token(exchange.headers))))
        except OSError, h11.RemoteProtocolError:
            raise
        except Exception:
            if not exchange.has_begun:
                await exchange.send_page(_refusal(Fault(Code.INTERNAL, "internal error")))
            raise

    async def _find(self, exchange: Exchange) -> None:
        """Answer a request, or raise why it is refused."""
        if exchange.method == "OPTIONS":  # by browsers, before a page may send its request
            await exchange.send_page(Page(""))
            return
        page = self._pages.get(exchange.path)
        call = self._calls.get(exchange.path)
        token = "" if call is not None and call.is_log_in else _token(exchange.headers)
        caller = await self._caller_of(token)
        if page is not None and exchange.method in {"GET", "HEAD"}:
            await exchange.send_page(await page(caller, exchange.query))
            return
        if call is None:
            await exchange.send_page(Page("404 page not found\n", 404, "text/plain"))
            return
        exchange.has_no_end = call.has_no_end
        timeout = exchange.headers.get(b"grpc-timeout", b"").decode("ascii", "replace")
        needs_leader = exchange.headers.get(_METADATA + b"hasleader") == b"true"
        request = _Request(call, caller, token, needs_leader, timeout)
        if (
            isinstance(exchange, Http1Exchange)
            and is_asked(exchange.headers)
            and call.method.gives_stream
        ):
            try:
                socket = await exchange.switched()
            except RemoteProtocolError as error:
                raise Fault(Code.INVALID_ARGUMENT, str(error)) from error
            await _until_left(socket, request.stream_to(socket))
        elif exchange.method != "POST":
            raise Fault(Code.UNIMPLEMENTED, "Method Not Allowed")
        elif call.method.gives_stream:
            await _until_left(exchange, request.stream_to(exchange))
        elif call.has_no_end:
            await _until_left(exchange, request.answer(exchange))
        else:
            await request.answer(exchange)


@attrs.frozen
class _Request:
    """A call of a service."""

    call: Call
    caller: Caller
    token: str = attrs.field(repr=False)
    needs_leader: bool
    timeout: str

    async def answer(self, exchange: Exchange) -> None:
        """Send the only response.

        Raises:
            Fault, CoordError: there is none.
        """
        method = self.call.method
        async with time_limit(self.timeout):
            if self.needs_leader:
                await self.caller.leader.check()
            text = await exchange.request()
            size_bytes = 0 if self.call.has_no_end else CALL_BYTES + len(text)
            await self.caller.calls.take(size_bytes)
            try:
                response = await self.call.serve(read(method, text), self.caller)
            finally:
                self.caller.calls.give_back(size_bytes)
        await exchange.send_page(Page(compact(written(method, response))))

    async def stream_to(self, lines: Exchange | WebSocket) -> None:
        """Send a line for each response, the last one for an error."""
        method = self.call.method
        try:
            asked = (
                self._asked(lines) if method.takes_stream else read(method, await lines.request())
            )
            async with (
                time_limit(self.timeout),
                self.caller.streaming(self.needs_leader),
                contextlib.aclosing(self.call.serve(asked, self.caller)) as responses,
            ):
                async for response in responses:
                    await lines.send_line({"result": written(method, response)})
        except (Fault, CoordError) as error:
            fault = fault_for(error, self.token)
            status = _STATUSES.get(fault.code, 500)
            payload = {"code": int(fault.code), "message": fault.text, "details": []}
            # Older versions of etcd have other names for the same.
            older = {
                "grpc_code": payload["code"],
                "http_code": status,
                "http_status": phrase(status),
            }
            await lines.send_line({"error": payload | older, **payload}, status)
        await lines.end()

    async def _asked(self, lines: Exchange | WebSocket) -> AsyncIterator[list[Message]]:
        async for text in lines.values():
            yield [read(self.call.method, text)]


async def _until_left(lines: Exchange | WebSocket, work: Coroutine[Any, Any, None]) -> None:
    """Do `work`, but stop when the client has left."""
    await unless(lines.left(), work, None)


def _token(headers: Mapping[bytes, bytes]) -> str:
    """Return the token of a request, from where etcd's gateway takes it; empty without one."""
    names = (_METADATA + b"token", _METADATA + b"authorization", b"authorization")
    header = next(filter(None, map(headers.get, names)), None) or authorization(headers)
    return header.decode("ascii", "replace")


def _refusal(fault: Fault) -> Page:
    """Return an error under the names that old and new versions of etcd give it."""
    payload = {"error": fault.text, "message": fault.text, "code": int(fault.code), "details": []}
    return Page(compact(payload), _STATUSES.get(fault.code, 500))
