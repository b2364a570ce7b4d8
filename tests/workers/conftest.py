"""What tests of running workers share."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from coord.testing.local import LocalCluster
from coord.workers.jobs.store import JobStore
from simulation.jobs.earlier_schedules import as_stored_earlier
from tests.forked_programs import pytest_runtest_setup, pytest_runtest_teardown  # noqa: F401

APP = "sample_app:app"


@pytest.fixture
def app(monkeypatch: pytest.MonkeyPatch) -> str:
    """Return the path of the sample jobs, importable by child processes."""
    here = Path(__file__).parent
    roots = (str(here / "worker"), str(here.parents[1]), os.environ.get("PYTHONPATH", ""))
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(root for root in roots if root))
    return APP


@pytest.fixture
def earlier_schedules() -> Iterator[None]:
    """Accept schedules that count jobs without partitions, as earlier releases did."""
    with as_stored_earlier():
        yield


@pytest.fixture
def cluster() -> LocalCluster:
    """Return a store at hand, without nodes or time of its own."""
    return LocalCluster()


@pytest.fixture
def store(cluster: LocalCluster) -> JobStore:
    """Return its jobs."""
    return JobStore(cluster.client())
