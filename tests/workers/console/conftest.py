"""A console on a cluster with one real node. Each test has its own space."""

import itertools
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

import attrs
import msgspec
import pytest

from coord import aio
from coord.testing.local_cluster import started_cluster
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from tests.workers.console.chromium import Page, chromium
from tests.workers.console.served import Served, serving

ADDRESS = "http://127.0.0.1:7480"
_spaces = itertools.count(1)


class Browser:
    """Sends requests as the console's pages do, and accesses the jobs without the console."""

    def __init__(self, http: Any, space: str, sessions: Any) -> None:
        self.http = http
        self.space = space
        self.sessions = sessions
        self.headers = {"x-coord-token": http.get("/api/session").json()["token"]}

    @property
    def jobs(self) -> JobStore:
        """The job store, for use in `call`."""
        store = self.sessions.anonymous.jobs
        assert isinstance(store, JobStore)
        return store

    @property
    def token(self) -> str:
        """The session token in the cookie."""
        return str(self.http.cookies.get("coord-console-7480", ""))

    def call(self, work: Callable[[], Awaitable[Any]]) -> Any:
        """Run a coroutine function on the event loop of the console."""
        return self.http.portal.call(work)

    def get(self, path: str, status: int = 200) -> Any:
        """Send a GET request and return the JSON response."""
        reply = self.http.get(path, headers=self.headers)
        assert reply.status_code == status, reply.text
        return reply.json()

    def post(self, path: str, status: int = 200, **body: Any) -> Any:
        """Send a POST request and return the JSON response."""
        reply = self.http.post(path, json=body, headers=self.headers)
        assert reply.status_code == status, reply.text
        return reply.json()


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Start a node and return its client address."""
    folder: Path = tmp_path_factory.mktemp("console")
    with started_cluster(folder, nodes=1) as cluster:
        yield cluster.endpoints


@contextmanager
def browse(
    opened: Callable[..., AbstractAsyncContextManager[JobStore]], space: str, app: Any = None
) -> Iterator[Browser]:
    """Run a console in this process, and yield a browser for it. `opened` is as for Sessions."""
    pytest.importorskip("starlette")
    pytest.importorskip("httpx")
    with warnings.catch_warnings():  # about httpx
        warnings.simplefilter("ignore")
        from starlette.testclient import TestClient

    from coord.workers.console.application import console_application
    from coord.workers.console.sessions import Sessions

    sessions = Sessions(opened)
    with (
        TestClient(console_application(sessions, app=app), base_url=ADDRESS) as http,
        http.portal.wrap_async_context_manager(sessions),
    ):
        http.event_hooks["response"].append(check_described)
        yield Browser(http, space, sessions)


def check_described(reply: Any) -> None:
    """Check that a successful answer of an operation is as OpenAPI describes it."""
    from starlette.routing import compile_path

    from coord.workers.console.responses import ShownPlan
    from coord.workers.console.routes import OPERATIONS

    if reply.status_code != 200 or reply.headers.get("content-type") != "application/json":
        return
    asked = reply.request
    if asked.url.params.get("preview") == "true":
        msgspec.json.decode(reply.read(), type=ShownPlan)
        return
    for each in sorted(OPERATIONS, key=lambda each: each.path.count("{")):
        pattern = compile_path(f"/api/v1{each.path}")[0]
        if each.method == asked.method and pattern.match(asked.url.path):
            described = msgspec.json.decode(reply.read(), type=each.types["return"])
            assert not list(find_undescribed(reply.json(), described)), each.name
            return


def find_undescribed(data: Any, described: Any) -> Iterator[str]:
    """Yield the names of the fields that JSON data has lost by being decoded to its type."""
    if isinstance(described, msgspec.Struct) and isinstance(data, dict):
        values = msgspec.structs.astuple(described)
        tag_field = described.__struct_config__.tag_field
        described = dict(zip(described.__struct_encode_fields__, values, strict=True))
        described[tag_field] = None
    elif attrs.has(type(described)):
        described = attrs.asdict(described, recurse=False)
    if isinstance(data, dict):
        described = {str(getattr(key, "value", key)): value for key, value in described.items()}
        yield from data.keys() - described.keys()
        for name in data.keys() & described.keys():
            yield from find_undescribed(data[name], described[name])
    elif isinstance(data, list) and isinstance(described, list | tuple):
        for element, described_element in zip(data, described, strict=True):
            yield from find_undescribed(element, described_element)


@pytest.fixture
def browser(endpoints: str) -> Iterator[Browser]:
    """Return a browser with its own console."""
    space = f"console-{next(_spaces)}/"

    with browse(reaching(endpoints, space), space) as found:
        yield found


def reaching(endpoints: str, space: str) -> Callable[..., AbstractAsyncContextManager[JobStore]]:
    """Return a function that opens the job store of a space, as Sessions needs it."""

    @asynccontextmanager
    async def opened(user: str, password: str, token: str | None = None) -> AsyncIterator[JobStore]:
        at = aio.connect(endpoints, timeout=20, user=user, password=password, token=token)
        async with at as client:
            yield JobStore(client, Places(space.encode()))

    return opened


@pytest.fixture(scope="session")
def window(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Page]:
    """Return a browser window that all tests share."""
    pytest.importorskip("httpx")
    with chromium(tmp_path_factory.mktemp("browser")) as opened:
        opened.resize(1280, 900)
        yield opened


@pytest.fixture
def page(window: Page) -> Iterator[Page]:
    """Return the window, empty and without logged errors."""
    yield window
    window.run("try { sessionStorage.clear() } catch {}")  # drafts; a blank page has none
    window.open("about:blank")  # a page left open would go on asking its stopped console
    window.complaints()


@pytest.fixture
def served(endpoints: str, tmp_path: Path) -> Iterator[Served]:
    """Run a console in its own process."""
    with serving(endpoints, tmp_path) as found:
        yield found
