"""The balancer with real HTTP and RPC libraries, against servers that refuse, break or answer."""

import asyncio
import contextlib
import socket
import threading
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace
from typing import Any

import pytest

from coord.errors import Misuse
from coord.recipes import Balancer, Instance

grpc, httpx = pytest.importorskip("grpc"), pytest.importorskip("httpx")
aiohttp, requests = pytest.importorskip("aiohttp"), pytest.importorskip("requests")
pytestmark = [pytest.mark.integration, pytest.mark.filterwarnings("ignore::ResourceWarning")]

Ask = Callable[[str, str], object]


def with_httpx(address: str, path: str) -> None:
    httpx.post(f"http://{address}/{path}", trust_env=False, verify=False).raise_for_status()


def with_requests(address: str, path: str) -> None:
    with requests.Session() as session:
        session.trust_env = False
        session.post(f"http://{address}/{path}").raise_for_status()


def with_urllib(address: str, path: str) -> None:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    opener.open(f"http://{address}/{path}", b"").close()


def with_aiohttp(address: str, path: str) -> None:
    async def ask() -> None:
        async with aiohttp.ClientSession(raise_for_status=True) as session:
            await session.post(f"http://{address}/{path}")

    asyncio.run(ask())


def with_grpc(address: str, path: str) -> None:
    with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        channel.unary_unary(f"/test/{path}")(b"")


def with_grpc_aio(address: str, path: str) -> None:
    async def ask() -> None:
        async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
            await channel.unary_unary(f"/test/{path}")(b"")

    asyncio.run(ask())


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        if self.path != "/break":
            self.send_response({"/good": 200, "/overloaded": 503}.get(self.path, 404))
            self.send_header("content-length", "0")
            self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


@contextlib.contextmanager
def http_server() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


@contextlib.contextmanager
def grpc_server() -> Iterator[str]:
    def relay(_: bytes, context: Any) -> None:
        details = "failed to connect to all addresses; last error: ipv4:127.0.0.1:1: refused"
        context.abort(grpc.StatusCode.UNAVAILABLE, details)

    methods = {"good": lambda *_: b"", "break": relay}
    handlers = {name: grpc.unary_unary_rpc_method_handler(each) for name, each in methods.items()}
    with ThreadPoolExecutor(1) as pool:
        server = grpc.server(pool, [grpc.method_handlers_generic_handler("test", handlers)])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        try:
            yield f"127.0.0.1:{port}"
        finally:
            server.stop(None).wait()


@pytest.fixture(
    params=[with_httpx, with_requests, with_urllib, with_aiohttp, with_grpc, with_grpc_aio]
)
def ask(request: pytest.FixtureRequest) -> Any:
    return request.param


@pytest.fixture
def alive(ask: Ask) -> Iterator[list[str]]:
    server = grpc_server if "grpc" in ask.__name__ else http_server
    with server() as one, server() as other:
        yield [one, other]


@pytest.fixture
def dead() -> Iterator[str]:
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


def balancer_of(*addresses: str) -> Balancer:
    return Balancer(SimpleNamespace(living=tuple(map(Instance, addresses))), pause=600)


def attempts(balancer: Balancer, ask: Ask, path: str, **options: Any) -> list[str]:
    """Make a call that fails in the end, and return where it went."""
    asked = []

    def request(instance: Instance) -> None:
        asked.append(instance.address)
        ask(instance.address, path)

    with pytest.raises((OSError, httpx.HTTPError, aiohttp.ClientError, grpc.RpcError)):
        balancer.call(request, **options)
    return asked


def test_a_refused_call_goes_to_the_next_instance(ask: Ask, alive: list[str], dead: str) -> None:
    balancer = balancer_of(dead, *alive)
    balancer.call(lambda instance: ask(instance.address, "good"))
    assert balancer.paused == (dead,)
    assert attempts(balancer_of(dead), ask, "good") == [dead]
    assert attempts(balancer_of(dead, *alive), ask, "good", max_attempts=1) == [dead]


def test_an_error_of_the_application_pauses_nobody(ask: Ask, alive: list[str]) -> None:
    balancer = balancer_of(*alive)
    assert attempts(balancer, ask, "missing", idempotent=True) == alive[:1]
    assert balancer.paused == ()


def test_a_call_that_may_have_taken_effect_is_repeated_only_if_idempotent(
    ask: Ask, alive: list[str]
) -> None:
    balancer = balancer_of(*alive)
    assert attempts(balancer, ask, "break") == alive[:1] == list(balancer.paused)
    assert attempts(balancer_of(*alive), ask, "break", idempotent=True) == alive


def test_an_awaited_call_goes_to_the_next_instance_too(dead: str) -> None:
    async def request(instance: Instance) -> object:
        async with httpx.AsyncClient(trust_env=False) as http:
            return (await http.post(f"http://{instance.address}/good")).status_code

    with http_server() as alive:
        assert asyncio.run(balancer_of(dead, alive).call_async(request)) == 200
    with pytest.raises(Misuse, match="call_async"):
        _ = balancer_of(dead).call(request)


@pytest.mark.parametrize("ask", [with_httpx, with_requests, with_urllib, with_aiohttp])
def test_an_instance_that_keeps_answering_503_is_paused(ask: Ask, alive: list[str]) -> None:
    balancer = balancer_of(*alive)
    for _ in range(9):
        with contextlib.suppress(Exception), balancer.calling() as instance:
            ask(instance.address, "overloaded" if instance.address == alive[0] else "good")
    assert balancer.paused == (alive[0],)


def test_a_returned_response_with_a_server_error_counts_too() -> None:
    async def main(one: str, other: str) -> None:
        def url(instance: Instance) -> str:
            return (
                f"http://{instance.address}/{'overloaded' if instance.address == one else 'good'}"
            )

        with requests.Session() as session, httpx.Client(trust_env=False, verify=False) as client:
            session.trust_env = False
            for library in (session, client):
                balancer = balancer_of(one, other)
                for _ in range(9):
                    balancer.call(lambda instance, post=library.post: post(url(instance)))
                assert balancer.paused == (one,)
        async with aiohttp.ClientSession() as async_session:
            balancer = balancer_of(one, other)
            for _ in range(9):
                await balancer.call_async(lambda instance: async_session.post(url(instance)))
            assert balancer.paused == (one,)

    with http_server() as one, http_server() as other:
        asyncio.run(main(one, other))
