"""Servers of etcd's API on this machine: etcd itself, and a gateway beside a cluster of coord."""

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import grpc

from coord.testing.local_cluster import LocalProcesses, free_base_port, stop
from tests.coord.gateway.api import Api
from tests.waiting import TIMEOUT_S


def has_etcd() -> bool:
    """Whether this machine has etcd's server and command line."""
    return bool(shutil.which("etcd") and shutil.which("etcdctl"))


def wait_until_served(address: str, credentials: Any = None) -> None:
    """Return once a server of gRPC listens at `address`."""
    with Api(address, credentials) as api:
        grpc.channel_ready_future(api.channel).result(TIMEOUT_S)


@contextlib.contextmanager
def running_etcd(folder: Path) -> Iterator[str]:
    """Run one member of etcd; gives its address."""
    base = free_base_port(1) + 10
    client, peer = f"http://127.0.0.1:{base + 1}", f"http://127.0.0.1:{base + 2}"
    command = [
        *("etcd", "--name", "m1", "--data-dir", str(folder / "etcd")),
        *("--listen-client-urls", client, "--advertise-client-urls", client),
        *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
        *("--initial-cluster", f"m1={peer}", "--log-level", "error"),
    ]
    with (folder / "etcd.log").open("ab") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
    address = client.removeprefix("http://")
    try:
        wait_until_served(address)
        yield address
    finally:
        stop(process)


@contextlib.contextmanager
def running_gateway(
    cluster: LocalProcesses, folder: Path, options: Iterable[str] = (), credentials: Any = None
) -> Iterator[str]:
    """Run a gateway beside a cluster's first member; gives its address."""
    address = f"127.0.0.1:{free_base_port(1) + 11}"
    command = [
        *(sys.executable, "-m", "coord.cli", "gateway", "--listen-etcd", address),
        *("--endpoints", cluster.endpoints, *options),
    ]
    with (folder / "gateway.log").open("ab") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ)
    try:
        wait_until_served(address, credentials)
        yield address
    finally:
        stop(process)
