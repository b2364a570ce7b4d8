"""A server that answers properly, whatever is sent, and lets nobody hold it up."""

import errno
import http.client
import socket
import ssl
import threading
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from socketserver import TCPServer

import pytest

from coord.certificates import issuer
from coord.certificates.folder import CertificateFolder
from coord.monitoring import server
from coord.monitoring.address import host_and_port
from coord.monitoring.server import HttpServer, Query, Response
from coord.transport.settings import TlsFiles
from tests.waiting import TIMEOUT_S


def fail(query: Query) -> Response:
    raise ValueError("a fault of ours")


@pytest.fixture
def served(monkeypatch: pytest.MonkeyPatch) -> Iterator[HttpServer]:
    monkeypatch.setattr(server, "HEAD_S", 0.3)
    pages = {
        "/echo": lambda query: Response(repr(dict(query))),
        "/large": lambda query: Response(b"x" * 5_000_000),
        "/fault": fail,
    }
    running = HttpServer("http://127.0.0.1:0", pages)
    yield running
    running.close()


def ask(served: HttpServer, method: str, path: str, body: bytes = b"") -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection(*host_and_port(served.address), timeout=TIMEOUT_S)
    connection.request(method, path, body)
    response = connection.getresponse()
    connection.close()  # the response keeps its own hold on the socket
    return response


def tell(served: HttpServer, sent: bytes) -> bytes:
    """Send bytes as they are and return all that comes back."""
    with socket.create_connection(host_and_port(served.address), TIMEOUT_S) as connection:
        connection.sendall(sent)
        with connection.makefile("rb") as answer:
            return answer.read()


def test_a_page_is_given_its_query(served: HttpServer) -> None:
    with ask(served, "GET", "/echo?verbose&exclude=a&exclude=b%20c") as response:
        assert response.status == 200
        assert response.read() == b"{'verbose': [''], 'exclude': ['a', 'b c']}"


def test_a_client_that_waits_for_the_end_of_the_connection_gets_it(served: HttpServer) -> None:
    assert tell(served, b"GET /echo HTTP/1.1\r\nHost: x\r\n\r\n").endswith(b"\r\n\r\n{}")


def test_unknown_path_response_lists_the_valid_paths(served: HttpServer) -> None:
    with ask(served, "GET", "/nope") as response:
        assert response.status == 404
        assert b"/echo" in response.read()


@pytest.mark.parametrize("method", ["HEAD", "POST", "OPTIONS", "BREW"])
def test_any_method_but_get_is_refused_with_what_is_allowed(
    served: HttpServer, method: str
) -> None:
    with ask(served, method, "/echo", b"" if method == "HEAD" else b"x" * 20_000) as response:
        assert response.status == 405
        assert response.headers["Allow"] == "GET"
        assert bool(response.read()) == (method != "HEAD")


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"GET /echo HTTP/1.1\r\nHost: x\r\n", b" 408 "),
        (b"GET /echo HTTP/1.1\r\nX: " + b"x" * 30_000, b" 431 "),
        (b"GET /echo HTTP/1.1\r\n" + b"X: y\r\n" * 200 + b"\r\n", b" 431 "),
        (b"GET /echo HTTP/9.9\r\n\r\n", b" 505 "),
        (b"GET a b c\r\n\r\n", b" 400 "),
        (b"GET http://[ HTTP/1.1\r\n\r\n", b" 400 "),
        (b"\x16\x03\x01\x02\x00\n\n", b" 400 "),
    ],
)
def test_malformed_request_gets_an_error_response(
    served: HttpServer, sent: bytes, status: bytes
) -> None:
    assert status in tell(served, sent).splitlines()[0]


def test_handler_error_gets_a_response_and_is_reported(
    served: HttpServer, capfd: pytest.CaptureFixture[str]
) -> None:
    with ask(served, "GET", "/fault") as response:
        assert response.status == 500
    served.close()
    assert "a fault of ours" in capfd.readouterr().err


def test_half_requests_do_not_keep_others_out_for_long(served: HttpServer) -> None:
    address, before = host_and_port(served.address), set(threading.enumerate())
    halves = [
        socket.create_connection(address, TIMEOUT_S) for _ in range(2 * server.CONNECTIONS_MAX)
    ]
    try:
        for half in halves:
            half.sendall(b"GET /echo")
        with ask(served, "GET", "/echo") as response:
            assert response.status == 200
        assert len(set(threading.enumerate()) - before) < 2 * server.CONNECTIONS_MAX
    finally:
        for half in halves:
            half.close()


def test_client_that_does_not_read_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "ANSWER_S", 0.2)
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 1)
    pages = {
        "/echo": lambda query: Response(""),
        "/large": lambda query: Response(b"x" * 50_000_000),
    }
    served = HttpServer("http://127.0.0.1:0", pages)
    with socket.create_connection(host_and_port(served.address), TIMEOUT_S) as connection:
        connection.sendall(b"GET /large HTTP/1.1\r\n\r\n")
        with ask(served, "GET", "/echo") as response:
            assert response.status == 200  # the only place is free again
        taken = 0
        while part := connection.recv(1 << 20):
            taken += len(part)
        assert taken < 50_000_000
    served.close()


def test_accept_is_retried_after_running_out_of_file_descriptors(
    served: HttpServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "ACCEPT_PAUSE_S", 0.05)
    accept, asked = TCPServer.get_request, []

    def knock(self: TCPServer) -> object:
        asked.append(self)
        if len(asked) < 4:
            raise OSError(errno.EMFILE, "Too many open files")
        return accept(self)

    monkeypatch.setattr(TCPServer, "get_request", knock)
    with ask(served, "GET", "/echo") as response:
        assert response.status == 200
    assert len(asked) == 4


def test_a_taken_address_is_named(served: HttpServer) -> None:
    with pytest.raises(OSError, match=served.address):
        HttpServer(served.address, {})


def test_https_answers_those_who_show_a_certificate_and_no_others(tmp_path: Path) -> None:
    now = datetime.now(UTC)
    folder = CertificateFolder(tmp_path)
    authority = issuer.make_authority(now, 9)
    folder.add("ca", authority)
    folder.add("n1", issuer.issue_member(authority, "n1", ["127.0.0.1"], now, 9))
    folder.add("ann", issuer.issue_client(authority, "ann", now, 9))
    ca = str(folder.certificate_file("ca"))
    files = TlsFiles(
        cert_file=str(folder.certificate_file("n1")),
        key_file=str(folder.key_file("n1")),
        ca_file=ca,
    )
    running = HttpServer("https://127.0.0.1:0", {"/": lambda query: Response("well")}, files)
    try:
        context = ssl.create_default_context(cafile=ca)
        with pytest.raises(OSError, match=r"(?i)certificate required|reset|EOF|pipe"):
            ask_securely(running, context)
        context.load_cert_chain(folder.certificate_file("ann"), folder.key_file("ann"))
        assert ask_securely(running, context) == b"well"
        assert running.address.startswith("https://127.0.0.1:")
    finally:
        running.close()


def ask_securely(served: HttpServer, context: ssl.SSLContext) -> bytes:
    host, port = host_and_port(served.address)
    connection = http.client.HTTPSConnection(host, port, timeout=TIMEOUT_S, context=context)
    try:
        connection.request("GET", "/")
        return connection.getresponse().read()
    finally:
        connection.close()


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="this machine has no IPv6")
def test_a_star_means_both_kinds_of_addresses() -> None:
    running = HttpServer("http://*:0", {})
    try:
        for host in ("127.0.0.1", "::1"):
            socket.create_connection((host, host_and_port(running.address)[1]), TIMEOUT_S).close()
    finally:
        running.close()


def test_a_long_poll_is_answered_later_or_ends_with_its_client(served: HttpServer) -> None:
    answers = iter([None, Response("now")])
    served.show({"/later": lambda query: next(answers), "/never": lambda query: None})
    assert ask(served, "GET", "/later").read() == b"now"
    with socket.create_connection(host_and_port(served.address), TIMEOUT_S) as client:
        client.sendall(b"GET /never HTTP/1.0\r\n\r\n")
        client.shutdown(socket.SHUT_WR)
        assert client.recv(1) == b""
