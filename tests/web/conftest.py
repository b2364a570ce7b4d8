"""A node and databases for the integrations. Without the group `web-tests`, these are skipped."""

import importlib.util
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from coord.testing.local_cluster import started_cluster, stop
from tests.databases import Database, is_installed, started_database
from tests.forked_programs import pytest_runtest_setup, pytest_runtest_teardown  # noqa: F401
from tests.web.outbox_shop import Shop

HERE = Path(__file__).parent
IS_INSTALLED = all(map(importlib.util.find_spec, ("django", "litestar", "sentry_sdk")))
collect_ignore_glob = ["django_site/*"] if IS_INSTALLED else ["*"]
collect_ignore = [] if importlib.util.find_spec("wagtail") else ["services"]  # see `make test-all`


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with started_cluster(tmp_path_factory.mktemp("web"), nodes=1) as cluster:
        yield cluster.endpoints


@pytest.fixture(scope="session")
def server() -> Iterator[Callable[[str], Database]]:
    """Return a function that starts a database of a kind once, or skips the test."""
    started: dict[str, Database] = {}
    with ExitStack() as stack:

        def get(kind: str) -> Database:
            if not is_installed(kind):
                pytest.skip(f"needs {kind}")
            if kind not in started:
                started[kind] = stack.enter_context(started_database(kind))
            return started[kind]

        yield get


@pytest.fixture
def shop(request, server, endpoints, tmp_path):
    (tmp_path / "db").touch()
    made = Shop(
        f"sqlite:///{tmp_path}/db" if request.param == "sqlite" else server(request.param).url,
        endpoints,
    )
    with made.app:
        yield made


@pytest.fixture
def environment(endpoints: str, tmp_path: Path) -> dict[str, str]:
    """For programs of this folder; SCRATCH is a folder, and its name their space."""
    path = os.pathsep.join((str(HERE), str(HERE.parents[1]), os.environ.get("PYTHONPATH", "")))
    return {
        **os.environ,
        "COORD_ENDPOINTS": endpoints,
        "PYTHONPATH": path,
        "SCRATCH": str(tmp_path),
    }


@pytest.fixture
def start(
    environment: dict[str, str], tmp_path: Path
) -> Iterator[Callable[..., subprocess.Popen[bytes]]]:
    """Return a function that starts Python; all output goes to the file `log`."""
    with ExitStack() as stack:

        def python(*arguments: str, cwd: Path = tmp_path, **more: str) -> subprocess.Popen[bytes]:
            with (tmp_path / "log").open("ab") as log:
                process = subprocess.Popen(
                    [sys.executable, *arguments],
                    env=environment | more,
                    stdout=log,
                    stderr=log,
                    cwd=cwd,
                )
            stack.callback(stop, process)
            return process

        yield python


@pytest.fixture
def manage(start, tmp_path):
    """Return a function that runs a command of the Django project beside this file."""

    def run(*arguments, **more):
        code = start(str(HERE / "django_site/manage.py"), *arguments, **more).wait(300)
        assert code == 0, (tmp_path / "log").read_text()

    return run
