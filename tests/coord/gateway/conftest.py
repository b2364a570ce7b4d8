"""Servers of etcd's API to test: a gateway, and etcd itself where this machine has it.

A test that takes `api` runs against both, so what it says of the gateway is also true of etcd.
"""

import itertools
from collections.abc import Iterator
from pathlib import Path

import pytest

from coord.testing.local_cluster import LocalProcesses, started_cluster
from tests.coord.gateway.api import Api
from tests.coord.gateway.servers import has_etcd, running_etcd, running_gateway
from tests.forked_programs import pytest_runtest_setup, pytest_runtest_teardown  # noqa: F401

_numbers = itertools.count()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalProcesses]:
    """Return a cluster of one member."""
    with started_cluster(tmp_path_factory.mktemp("cluster"), nodes=1) as running:
        yield running


@pytest.fixture(scope="module")
def gateway(cluster: LocalProcesses, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Return the address of a gateway."""
    with running_gateway(cluster, tmp_path_factory.mktemp("gateway")) as address:
        yield address


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Return the address of etcd."""
    if not has_etcd():
        pytest.skip("etcd is not installed")
    with running_etcd(tmp_path_factory.mktemp("etcd")) as address:
        yield address


@pytest.fixture
def fresh_etcd(tmp_path: Path) -> Iterator[str]:
    """Return the address of etcd without any key."""
    if not has_etcd():
        pytest.skip("etcd is not installed")
    with running_etcd(tmp_path) as address:
        yield address


@pytest.fixture
def fresh_gateway(tmp_path: Path) -> Iterator[str]:
    """Return the address of a gateway beside a cluster without any key."""
    with (
        started_cluster(tmp_path, nodes=1) as cluster,
        running_gateway(cluster, tmp_path) as address,
    ):
        yield address


@pytest.fixture(params=["gateway", pytest.param("etcd", marks=pytest.mark.integration)])
def address(request: pytest.FixtureRequest) -> str:
    """Return the address of a gateway, then that of etcd."""
    return str(request.getfixturevalue(request.param))


@pytest.fixture
def api(address: str) -> Iterator[Api]:
    """Return the services at `address`."""
    with Api(address) as api:
        yield api


@pytest.fixture
def name() -> bytes:
    """Return a prefix that no other test uses."""
    return b"test-%d/" % next(_numbers)
