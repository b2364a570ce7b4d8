"""What tests of running workers share."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from coord.testing.local import LocalCluster
from coord.workers.jobs.store import JobStore
from tests.forked_children import ForkServer

APP = "sample_app:app"


@pytest.fixture(scope="session")
def forking_popen() -> Iterator[type]:
    server = ForkServer()
    yield server.popen()
    server.close()


@pytest.fixture(autouse=True)
def forked_children(request: pytest.FixtureRequest, forking_popen: type) -> Iterator[None]:
    """Fork the children of workers, unless the test is about their start."""
    with pytest.MonkeyPatch.context() as patch:
        if sys.platform == "linux" and not request.node.get_closest_marker("real_start"):
            patch.setattr(subprocess, "Popen", forking_popen)
        yield


@pytest.fixture
def app(monkeypatch: pytest.MonkeyPatch) -> str:
    """Return the path of the sample jobs, importable by child processes."""
    here = Path(__file__).parent
    roots = (str(here / "worker"), str(here.parents[1]), os.environ.get("PYTHONPATH", ""))
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(root for root in roots if root))
    return APP


@pytest.fixture
def cluster() -> LocalCluster:
    """Return a store at hand, without nodes or time of its own."""
    return LocalCluster()


@pytest.fixture
def store(cluster: LocalCluster) -> JobStore:
    """Return its jobs."""
    return JobStore(cluster.client())
