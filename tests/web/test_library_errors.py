"""The classifier of errors, with the errors of real libraries and servers on loopback."""

import asyncio
import io
import smtplib
import socket
import tarfile
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import BaseRequestHandler, ThreadingTCPServer

import pytest
from pytest import importorskip as library  # noqa: PT013

from coord.recipes.parts.call_failures import Failure, failure_within, statuses_within

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::DeprecationWarning"),
]
HOST = "127.0.0.1"
PATIENT_S = 30


@pytest.fixture(autouse=True)
def _without_proxies(monkeypatch):
    monkeypatch.setenv("no_proxy", "*")


def error_of(call, *arguments) -> Exception:
    with pytest.raises(Exception) as raised:  # noqa: PT011 - each library has its own
        call(*arguments)
    return raised.value


@contextmanager
def serving(server) -> Iterator[int]:
    with server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def answering(status: int | None):
    """Serve HTTP with a status; with None, close each connection after its request."""

    class Handler(BaseHTTPRequestHandler):
        def answer(self) -> None:
            self.rfile.read(int(self.headers.get("content-length", 0)))
            if status is not None:
                body = b'{"error": {"message": "no", "type": "api_error"}}'
                self.send_response(status)
                self.send_header("content-type", "application/json")
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

        do_GET = do_POST = answer

        def log_message(self, *_) -> None:
            pass

    return serving(ThreadingHTTPServer((HOST, 0), Handler))


def greeting(text: bytes):
    """Send a text on each connection, and close that after its first request."""

    class Handler(BaseRequestHandler):
        def handle(self) -> None:
            with suppress(OSError):
                self.request.sendall(text)
                self.request.recv(1000)

    return serving(ThreadingTCPServer((HOST, 0), Handler))


@pytest.fixture
def refusing() -> Iterator[int]:
    with socket.socket() as reserved:
        reserved.bind((HOST, 0))
        yield reserved.getsockname()[1]


@pytest.fixture
def silent() -> Iterator[int]:
    with socket.create_server((HOST, 0)) as listener:
        yield listener.getsockname()[1]


# --- HTTP ---


def with_urllib(url, timeout):
    try:
        urllib.request.urlopen(url, timeout=timeout).close()
    except urllib.error.HTTPError as error:
        error.close()  # or the garbage collector warns during a later test
        raise


def with_httpx(url, timeout):
    library("httpx").get(url, timeout=timeout, verify=False).raise_for_status()


def with_async_httpx(url, timeout):
    async def get():
        async with library("httpx").AsyncClient(timeout=timeout, verify=False) as client:
            (await client.get(url)).raise_for_status()

    asyncio.run(get())


def with_requests(url, timeout):
    library("requests").get(url, timeout=timeout).raise_for_status()


def _retry():
    return library("urllib3").Retry(1, status_forcelist=range(400, 600))


def with_retrying_requests(url, timeout):
    requests = library("requests")
    with requests.Session() as session:
        session.mount("http://", requests.adapters.HTTPAdapter(max_retries=_retry()))
        session.get(url, timeout=timeout)


def with_urllib3(url, timeout):
    with library("urllib3").PoolManager() as pool:
        pool.request("GET", url, retries=_retry(), timeout=timeout)


def with_aiohttp(url, timeout):
    aiohttp = library("aiohttp")

    async def get():
        async with aiohttp.ClientSession(raise_for_status=True) as session:
            await session.get(url, timeout=aiohttp.ClientTimeout(sock_read=timeout))

    asyncio.run(get())


def with_tenacity(url, timeout):
    tenacity = library("tenacity")
    tenacity.Retrying(stop=tenacity.stop_after_attempt(1))(with_requests, url, timeout)


def with_boto3(url, timeout):
    config = library("botocore.config").Config(
        read_timeout=timeout, retries={"total_max_attempts": 1}, defaults_mode="legacy"
    )
    keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
    client = library("boto3").client("sqs", "eu-west-1", endpoint_url=url, config=config, **keys)
    with closing(client):
        client.list_queues()


def with_openai(url, timeout):
    with library("openai").OpenAI(api_key="test", base_url=url, max_retries=0) as client:
        client.models.list(timeout=timeout)


def with_anthropic(url, timeout):
    with library("anthropic").Anthropic(api_key="test", base_url=url, max_retries=0) as client:
        client.models.list(timeout=timeout)


def with_stripe(url, timeout):
    stripe = library("stripe")
    http = stripe.RequestsClient(timeout=timeout)
    addresses = {"api": url}
    client = stripe.StripeClient(
        "test", base_addresses=addresses, max_network_retries=0, http_client=http
    )
    client.raw_request("get", "/v1/charges")


def with_elasticsearch(url, timeout):
    elasticsearch = library("elasticsearch")
    with elasticsearch.Elasticsearch(url, max_retries=0, request_timeout=timeout) as client:
        client.info()


def with_google(url, timeout):
    with closing(library("httplib2").Http(timeout=timeout, proxy_info=None)) as http:
        library("googleapiclient.http").HttpRequest(http, lambda *_: None, url).execute()


http_clients = pytest.mark.parametrize(
    "get", [call for name, call in list(globals().items()) if name.startswith("with_")]
)


@http_clients
def test_a_request_is_unsent_only_if_no_connection_was_made(get, refusing, silent):
    refusal = error_of(get, f"http://{HOST}:{refusing}", PATIENT_S)
    assert (failure_within(refusal), statuses_within(refusal)) == (Failure.NOT_SENT, set())
    assert failure_within(error_of(get, f"http://{HOST}:{silent}", 0.05)) is Failure.BROKEN
    with answering(None) as port:
        assert failure_within(error_of(get, f"http://{HOST}:{port}", PATIENT_S)) is Failure.BROKEN


@http_clients
def test_an_error_response_has_its_status(get):
    for status in (404, 429, 504, 529):
        with answering(status) as port:
            error = error_of(get, f"http://{HOST}:{port}", PATIENT_S)
        assert (failure_within(error), statuses_within(error)) == (Failure.NONE, {status})


@pytest.mark.parametrize("get", [with_httpx, with_async_httpx, with_requests])
def test_a_timeout_while_connecting_has_sent_nothing(get, monkeypatch, silent):
    def time_out(*_):
        raise TimeoutError("timed out")

    monkeypatch.setattr(socket.socket, "connect", time_out)
    assert failure_within(error_of(get, f"http://{HOST}:{silent}", 1)) is Failure.NOT_SENT


def test_an_invalid_header_is_the_callers_error(silent):
    def get():
        library("httpx").get(f"http://{HOST}:{silent}", headers={"name": "a\nb"}, verify=False)

    assert failure_within(error_of(get)) is Failure.NONE


# --- databases ---


def connect_psycopg(port):
    return library("psycopg").connect(host=HOST, port=port, user="test", dbname="postgres")


def connect_psycopg2(port):
    return library("psycopg2").connect(host=HOST, port=port, user="test", dbname="postgres")


def connect_sqlalchemy(port):
    library("sqlalchemy").create_engine(f"postgresql+psycopg://test@{HOST}:{port}/").connect()


def connect_django(port):
    with library("django.db.utils").DatabaseErrorWrapper(_DjangoConnection()):
        connect_psycopg(port)


class _DjangoConnection:
    """The part of a connection that Django's translation of errors reads; it needs no settings."""

    def __init__(self):
        self.Database = library("psycopg")


def connect_asyncpg(port):
    asyncio.run(library("asyncpg").connect(host=HOST, port=port, user="test"))


def connect_pg8000(port):
    library("pg8000").connect("test", HOST, port=port)


def connect_pymysql(port):
    return library("pymysql").connect(host=HOST, port=port, user="root")


def connect_redis(port):
    library("redis").Redis(HOST, port, retry=None).ping()


def connect_pymongo(port):
    with library("pymongo").MongoClient(HOST, port, serverSelectionTimeoutMS=50) as client:
        client.admin.command("ping")


def connect_paramiko(port):
    with library("paramiko").SSHClient() as client:
        client.connect(HOST, port, banner_timeout=0.05, allow_agent=False, look_for_keys=False)


def connect_smtplib(port):
    with closing(smtplib.SMTP(HOST, port, "localhost")) as client:
        client.noop()


@pytest.mark.parametrize(
    "connect", [call for name, call in list(globals().items()) if name.startswith("connect_")]
)
def test_a_refused_connection_has_sent_nothing(connect, refusing):
    assert failure_within(error_of(connect, refusing)) is Failure.NOT_SENT


@pytest.mark.parametrize("connect", [connect_psycopg, connect_psycopg2])
@pytest.mark.parametrize(
    ("statement", "failure"),
    [
        ("select pg_terminate_backend(pg_backend_pid())", Failure.BROKEN),
        ("set statement_timeout = 10; select pg_sleep(30)", Failure.BROKEN),
        ("do $$ begin raise deadlock_detected; end $$", Failure.NONE),
        ("select 1 / 0", Failure.NONE),
    ],
)
def test_the_errors_of_postgresql(server, connect, statement, failure):
    with closing(connect(server("postgresql").port)) as connection:
        assert failure_within(error_of(connection.cursor().execute, statement)) is failure


def test_the_errors_of_mysql(server):
    with connect_pymysql(server("mysql").port) as connection:
        execute = connection.cursor().execute
        assert failure_within(error_of(execute, "select no_column")) is Failure.NONE
        assert failure_within(error_of(execute, "kill connection_id()")) is Failure.BROKEN
        assert failure_within(error_of(execute, "select 1")) is Failure.BROKEN


# --- other protocols ---


@pytest.mark.parametrize(
    ("connect", "text", "failure"),
    [
        (connect_smtplib, b"421 try later\r\n", Failure.NOT_SENT),
        (connect_smtplib, b"220 hello\r\n", Failure.BROKEN),
        (connect_redis, b"", Failure.BROKEN),
    ],
)
def test_a_server_that_hangs_up(connect, text, failure):
    with greeting(text) as port:
        assert failure_within(error_of(connect, port)) is failure


def test_a_silent_ssh_server_has_got_no_request(silent):
    assert failure_within(error_of(connect_paramiko, silent)) is Failure.NOT_SENT


@pytest.mark.parametrize(
    ("code", "failure"),
    [
        ("UNAVAILABLE", Failure.BROKEN),
        ("DEADLINE_EXCEEDED", Failure.BROKEN),
        ("NOT_FOUND", Failure.NONE),
    ],
)
def test_the_codes_of_grpc(code, failure):
    grpc = library("grpc")
    handler = grpc.unary_unary_rpc_method_handler(
        lambda _, context: context.abort(grpc.StatusCode[code], "no")
    )
    with ThreadPoolExecutor(1) as pool:
        server = grpc.server(pool, [grpc.method_handlers_generic_handler("test", {"ask": handler})])
        address = f"{HOST}:{server.add_insecure_port(f'{HOST}:0')}"
        server.start()
        with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
            error = error_of(channel.unary_unary("/test/ask"), b"")
        server.stop(None).wait()
    assert failure_within(error) is failure


def test_a_bad_input_is_no_failure_of_a_service():
    duplicate = library("pymongo.errors").DuplicateKeyError("duplicate", 11000)
    for error in (duplicate, error_of(tarfile.open, None, "r", io.BytesIO(b"damaged"))):
        assert (failure_within(error), statuses_within(error)) == (Failure.NONE, set())
