"""A small HTTP server for health and metrics, which must not slow down its process.

It uses the standard library's server with limits: for concurrent connections (others wait in the
system's queue), for the time and size of a request, one request per connection, and a tenth of a
processor in total.

Only GET is allowed (405 otherwise). The server accepts 32 connections at once, and waits up to 5
seconds for a request.
"""

import contextlib
import errno
import io
import json
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

import attrs

from coord.monitoring.address import host_and_port
from coord.transport.addresses import listening_host
from coord.transport.settings import TlsFiles
lazy from coord.transport.tls_context import TlsContext

CONNECTIONS_MAX = 32
HEAD_BYTES_MAX = 16 * 1024
HEAD_S = 5.0  # time for a complete request to arrive
ANSWER_S = 10.0  # time for a complete answer to be received
BUSY_SHARE = 0.1  # average share of a processor
ACCEPT_PAUSE_S = 0.5  # pause if the system has no resources for another connection
_SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
_READ_BYTES = 4096
_LEFTOVER_BYTES_MAX = 64 * 1024
_CLOSE_S = 1.0
_POLL_S = 0.25
_REST_S_MAX = 2.0  # a long poll has spread its work over its time already
_HEAD_ENDS = (b"\r\n\r\n", b"\n\n")

Query = Mapping[str, Sequence[str]]
"""The values of each name in a request's query string; [""] for one without a value."""


@attrs.frozen
class Response:
    """The answer of a page."""

    body: str | bytes
    status: int = 200
    content_type: str = "text/plain; charset=utf-8"


Page = Callable[[Query], Response]
"""Answers a GET request, on a separate thread."""
LongPoll = Callable[[Query], Response | None]
"""A page that may have no answer yet. It is then asked again, until the client disconnects."""


def version_page(version: str) -> Page:
    """Return the page `/version`."""
    return lambda query: Response(json.dumps({"coord": version}), content_type="application/json")


class HttpServer:
    """Serves pages by path until closed."""

    def __init__(
        self, address: str, pages: Mapping[str, LongPoll], tls: TlsFiles | None = None
    ) -> None:
        """Listen, and answer on separate threads.

        Args:
            address: http://HOST:PORT or https://HOST:PORT; port 0 selects a free one.
            pages: by path.
            tls: for https.

        Raises:
            OSError: the address is in use or not on this machine; the message names it.
            TransportError: it is https, and the files for it cannot be used.
        """
        host, port = host_and_port(address)
        context = _tls_context(tls) if address.startswith("https://") else None
        try:
            self._server = _Server(host, port, pages, context)
        except OSError as error:
            raise OSError(error.errno, f"{address}: {error.strerror}") from error
        shown = f"[{host}]" if ":" in host else host
        scheme = "https" if context else "http"
        self.address = f"{scheme}://{shown}:{self._server.server_address[1]}"
        """Where it listens."""
        self._thread = threading.Thread(target=self._server.serve, name="coord-http", daemon=True)
        self._thread.start()

    def show(self, pages: Mapping[str, LongPoll]) -> None:
        """Replace the pages, starting with the next request."""
        self._server.pages = pages

    def close(self) -> None:
        """Stop listening. Answers in progress may still be sent while the process runs."""
        self._server.stop()
        self._thread.join(_CLOSE_S)


def _tls_context(files: TlsFiles | None) -> TlsContext:
    context = TlsContext(files, listens=True)
    context.current()  # report errors in the files now
    return context


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    request_queue_size = 128

    def __init__(
        self, host: str, port: int, pages: Mapping[str, LongPoll], tls: TlsContext | None
    ) -> None:
        self.pages = pages
        self._tls = tls
        host = listening_host(host)
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self._free = threading.BoundedSemaphore(CONNECTIONS_MAX)
        self._resting = threading.Lock()
        self._stopped = threading.Event()
        super().__init__((host, port), _Handler)

    def server_bind(self) -> None:
        if self.address_family == socket.AF_INET6 and socket.has_dualstack_ipv6():
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        # The method of HTTPServer would do a DNS lookup and wait for it.
        TCPServer.server_bind(self)

    def serve(self) -> None:
        with self:
            while not self._stopped.is_set():
                self.handle_request()

    def stop(self) -> None:
        self._stopped.set()
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)  # wakes the thread that waits for a connection

    def get_request(self) -> tuple[Any, Any]:
        try:
            return super().get_request()
        except OSError as error:
            if error.errno in _SHORTAGES:
                # The connection stays in the system's queue. Trying again without a pause would be
                # a busy loop.
                self._stopped.wait(ACCEPT_PAUSE_S)
            raise

    def process_request(self, request: Any, client_address: Any) -> None:
        self._free.acquire()
        try:
            super().process_request(request, client_address)
        except BaseException:
            self._free.release()
            raise

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        try:
            super().process_request_thread(request, client_address)
            # Clients that send requests continuously are slowed down.
            with self._resting:
                time.sleep(min(time.thread_time() * (1 / BUSY_SHARE - 1), _REST_S_MAX))
        finally:
            self._free.release()

    def finish_request(self, request: Any, client_address: Any) -> None:
        if self._tls is None:
            super().finish_request(request, client_address)
            return
        request.settimeout(HEAD_S)  # for the whole handshake
        with self._tls.current().wrap_socket(request, server_side=True) as secured:
            super().finish_request(secured, client_address)

    def handle_error(self, request: Any, client_address: Any) -> None:
        # Ignore clients that disconnect or are too slow.
        if not isinstance(sys.exception(), OSError):
            super().handle_error(request, client_address)


class _Handler(BaseHTTPRequestHandler):
    server: _Server
    default_request_version = "HTTP/1.0"
    error_message_format = "%(message)s\n"
    error_content_type = "text/plain; charset=utf-8"

    def handle(self) -> None:
        self.command = ""
        self.requestline = ""
        self.request_version = "HTTP/1.0"
        head = self._read_head()
        self.connection.settimeout(ANSWER_S)
        if isinstance(head, HTTPStatus):
            self.send_error(head)
            self._drain_request()
        elif head:
            self.rfile = io.BufferedReader(io.BytesIO(head))
            self.raw_requestline = self.rfile.readline()
            if self.parse_request():
                self._answer()
            if self.command != "GET":
                self._drain_request()

    def _read_head(self) -> bytes | HTTPStatus:
        """Return the request line and headers, an error status, or b"" if the client closed."""
        until_s = time.monotonic() + HEAD_S
        head = bytearray()
        while not any(head.find(end, -_READ_BYTES - len(end)) >= 0 for end in _HEAD_ENDS):
            if len(head) > HEAD_BYTES_MAX:
                return HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE
            left_s = until_s - time.monotonic()
            try:
                self.connection.settimeout(max(left_s, 0.001))
                part = self.connection.recv(_READ_BYTES)
            except TimeoutError:
                return HTTPStatus.REQUEST_TIMEOUT
            if not part:
                return b""
            head += part
        return bytes(head)

    def _answer(self) -> None:
        try:
            parts = urlsplit(self.path)
        except ValueError as error:
            self.send_error(HTTPStatus.BAD_REQUEST, str(error))
            return
        page = self.server.pages.get(parts.path)
        if page is None:
            known = ", ".join(sorted(self.server.pages))
            self._send(
                Response(f"no such page; the available pages are {known}\n", HTTPStatus.NOT_FOUND)
            )
        elif self.command != "GET":
            self._send(Response("Method Not Allowed\n", HTTPStatus.METHOD_NOT_ALLOWED))
        else:
            try:
                response = self._poll(page, parse_qs(parts.query, keep_blank_values=True))
            except Exception:  # noqa: BLE001  a fault of ours: to be seen, and answered
                traceback.print_exc()
                response = Response("Internal Server Error\n", HTTPStatus.INTERNAL_SERVER_ERROR)
            if response is not None:
                self._send(response)

    def _poll(self, page: LongPoll, query: Query) -> Response | None:
        """Return the page's answer; None if the client does not wait for it."""
        self.connection.settimeout(_POLL_S)
        try:
            while (response := page(query)) is None:
                try:
                    self.connection.recv(1)
                except OSError as error:
                    if isinstance(error, TimeoutError) and error.errno is None:
                        continue  # the socket's own timeout, not a broken connection
                return None
            return response
        finally:
            self.connection.settimeout(ANSWER_S)

    def _send(self, response: Response) -> None:
        body = response.body.encode() if isinstance(response.body, str) else response.body
        self.send_response(response.status)
        self.send_header("Content-Type", response.content_type)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("X-Content-Type-Options", "nosniff")
        self.send_header("Connection", "close")
        if response.status == HTTPStatus.METHOD_NOT_ALLOWED:
            self.send_header("Allow", "GET")
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def _drain_request(self) -> None:
        """Read the rest of the request, or the client would get a reset instead of the answer."""
        self.connection.shutdown(socket.SHUT_WR)
        until_s = time.monotonic() + HEAD_S
        left_bytes = _LEFTOVER_BYTES_MAX
        while left_bytes > 0 and (left_s := until_s - time.monotonic()) > 0:
            self.connection.settimeout(left_s)
            part = self.connection.recv(_READ_BYTES)
            if not part:
                return
            left_bytes -= len(part)

    def version_string(self) -> str:
        """Return the product name without a version."""
        return "coord"

    def log_message(self, format: str, *args: object) -> None:
        """Do not log requests, because probes are frequent."""
