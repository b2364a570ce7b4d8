"""The same requests to etcd and to a gateway: answers must be equal but for what names a server.

`python -m tests.coord.gateway.beside_etcd --requests 100000` is the long run. It prints the first
differences, each with its request, and ends with 1 if there is any.
"""

import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import attrs
import click
import grpc

from coord.testing.local_cluster import started_cluster
from tests.coord.gateway.api import Api
from tests.coord.gateway.random_requests import RandomRequests
from tests.coord.gateway.servers import running_etcd, running_gateway
from tests.waiting import TIMEOUT_S

SHOWN_MAX = 10
STATE_FAULTS = {
    "INVALID_ARGUMENT etcdserver: key not found",
    "NOT_FOUND etcdserver: requested lease not found",
    "OUT_OF_RANGE etcdserver: mvcc: required revision has been compacted",
    "OUT_OF_RANGE etcdserver: mvcc: required revision is a future revision",
}
"""What the state of the store may forbid: of several in one transaction, each tells another."""


@attrs.frozen
class Difference:
    """A request that two servers answered differently."""

    number: int
    request: str
    etcd: str
    coord: str

    def __str__(self) -> str:
        return f"--- {self.number}: {self.request}\netcd:  {self.etcd}\ncoord: {self.coord}"


def answer(api: Api, service: str, method: str, request: Any) -> tuple[str, int]:
    """Return a server's answer as text, without what names the server, and its revision."""
    try:
        response = getattr(getattr(api, service), method)(request, timeout=TIMEOUT_S)
    except grpc.RpcError as error:
        return f"{error.code().name} {error.details()}", 0
    header = response.header
    assert header.cluster_id
    assert header.member_id
    assert header.raft_term
    header.cluster_id = header.member_id = header.raft_term = 0
    if method == "LeaseTimeToLive":
        response.TTL = min(response.TTL, 1)  # the clock's to tell
        response.keys.sort()  # etcd keeps no order
    if method == "LeaseLeases":
        response.leases.sort(key=lambda lease: lease.ID)  # etcd keeps no order among equal ends
    return " ".join(str(response).split()), header.revision


def differences(etcd: Api, coord: Api, seed: int, count: int) -> Iterator[Difference]:
    """Ask both the same `count` requests."""
    requests = RandomRequests(seed)
    for number in range(count):
        service, method, request = requests.next()
        theirs, revision = answer(etcd, service, method, request)
        ours, _ = answer(coord, service, method, request)
        requests.heard(revision)
        if theirs != ours and not (method == "Txn" and {theirs, ours} <= STATE_FAULTS):
            yield Difference(number, f"{method} {' '.join(str(request).split())}", theirs, ours)


@click.command()
@click.option("--requests", type=click.IntRange(1), default=100_000, show_default=True)
@click.option("--seed", type=int, default=1, show_default=True)
def main(requests: int, seed: int) -> None:
    """Ask etcd and coord the same random requests."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as name:
        folder = Path(name)
        with (
            running_etcd(folder) as etcd_address,
            started_cluster(folder, nodes=1) as cluster,
            running_gateway(cluster, folder) as coord_address,
            Api(etcd_address) as etcd,
            Api(coord_address) as coord,
        ):
            found = 0
            for difference in differences(etcd, coord, seed, requests):
                click.echo(difference)
                found += 1
                if found == SHOWN_MAX:
                    break
    click.echo(f"seed {seed}: {requests} requests, {found} differences")
    sys.exit(1 if found else 0)


if __name__ == "__main__":
    main()
