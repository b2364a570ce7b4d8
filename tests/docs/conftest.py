"""The application that the examples of the docs presume."""

import os
import sys
from collections.abc import Iterator
from types import ModuleType
from typing import Any

import pytest

from coord.testing.local_cluster import started_cluster
from coord.workers import App
from tests.docs.stubs import job
from tests.forked_programs import pytest_runtest_setup, pytest_runtest_teardown  # noqa: F401


@pytest.fixture
def shop(monkeypatch) -> Any:
    """The module `shop.jobs`, which many pages import."""
    app = App()

    async def report(month: str) -> str:
        return "written"

    functions = {
        "send": lambda to: 17,
        "push": lambda text: None,
        "report": report,
        "scan": lambda folder: ["a", "bc"],
        "parse": lambda path: len(path),
        "merge": lambda counts: sum(counts),
        "publish": lambda: None,
    }
    module = ModuleType("shop.jobs")
    vars(module).update({name: job(app, name, f) for name, f in functions.items()}, app=app)
    for name in ("shop", "shop.jobs", "shop.mail", "shop.reports"):
        monkeypatch.setitem(sys.modules, name, module)
    return module


@pytest.fixture(autouse=True)
def kits_as_users_have_them() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("coord.process.under_test.checks_failures", True)
        yield


@pytest.fixture
def isolated(tmp_path, monkeypatch) -> None:
    """Keep commands away from the files, the settings and the embedded store of the user."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))  # -A adds the current folder
    for variable in [each for each in os.environ if each.startswith("COORD_")]:
        monkeypatch.delenv(variable)
    monkeypatch.setenv("COORD_ENDPOINTS", "required")


@pytest.fixture
def own_cluster(isolated, tmp_path, monkeypatch):
    """Send commands to a new cluster of one member."""
    with started_cluster(tmp_path, nodes=1) as cluster:
        monkeypatch.setenv("COORD_ENDPOINTS", cluster.endpoints)
        yield cluster
