"""TLS on real nodes: switched on under load, renewed under load, and closed to strangers."""

import os
import signal
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest

import coord
from coord.auth.records import Access, Permission
from coord.certificates import issuer
from coord.certificates.folder import AUTHORITY, CertificateFolder
from coord.errors import Unavailable
from coord.testing.local_cluster import started_cluster
from simulation.chaos.node_fleet import NodeFleet, started_fleet
from simulation.cluster.actors.users import apply_change, user_ops, users_on
from tests.waiting import until

pytestmark = pytest.mark.integration
MEMBERS = ("n1", "n2", "n3")


class Load:
    """Writes without a pause, each with a deadline; any error ends it and fails the test."""

    def __init__(self, client: coord.Client) -> None:
        self._client = client
        self._is_over = threading.Event()
        self.written = 0

    def run(self) -> None:
        while not self._is_over.is_set():
            self._client.put("load", str(self.written))
            self.written += 1

    def await_more(self, writes: int = 20) -> None:
        """Wait until so many more were acknowledged."""
        goal = self.written + writes
        until(lambda: self.written >= goal, lambda: f"stuck at {self.written}")

    def end(self) -> None:
        self._is_over.set()


@contextmanager
def under_load(endpoints: str) -> Iterator[Load]:
    faults: list[BaseException] = []
    with coord.connect(endpoints, timeout=10) as client:
        load = Load(client)

        def run() -> None:
            try:
                load.run()
            except Exception as error:  # noqa: BLE001  told to the test below
                faults.append(error)

        thread = threading.Thread(target=run)
        thread.start()
        try:
            load.await_more()
            yield load
        finally:
            load.end()
            thread.join()
            assert faults == []
        assert client.get("load").kvs[0].value == str(load.written - 1).encode()


@pytest.mark.timeout(240)
@pytest.mark.usefixtures("as_ann")
def test_a_running_cluster_is_switched_over_member_by_member(
    tmp_path: Path, three_options: tuple[str, ...]
) -> None:
    both = (*three_options, "--allow-plain", "--peer-allow-plain")
    with started_fleet(tmp_path, *MEMBERS) as fleet, under_load(fleet.endpoints()) as load:
        for name in MEMBERS:
            fleet.stop(name)
            fleet.start(name, *both)
            fleet.await_voters(*MEMBERS)
            load.await_more()
        with coord.connect(fleet.endpoints()) as client:
            for name in MEMBERS:
                client.move_member(name, fleet.peer(name).replace("tcp://", "tls://"))
        load.await_more()
        fleet.scheme = "tls"
        fleet.await_voters(*MEMBERS)
        for name in MEMBERS:
            fleet.stop(name)
            fleet.start(name, *three_options)
            fleet.await_voters(*MEMBERS)
            load.await_more()
        told = {(fleet.peer(name), fleet.client(name)) for name in MEMBERS}
        with coord.connect(fleet.endpoints()) as client:
            until(
                lambda: {(one.peer, one.client) for one in client.members().members} == told,
                lambda: f"{client.members()}",
            )
        plain = fleet.client("n1").replace("tls://", "tcp://")
        with (
            coord.connect(plain, timeout=1.5) as client,
            pytest.raises(Unavailable, match="use tls:// instead"),
        ):
            client.get("load")


@pytest.mark.timeout(240)
@pytest.mark.usefixtures("as_ann")
def test_a_rolling_restart_with_users_fails_no_request(
    tmp_path: Path, three_options: tuple[str, ...]
) -> None:
    fleet = NodeFleet(tmp_path, three_options)
    fleet.scheme = "tls"
    try:
        fleet.found(*MEMBERS)
        fleet.await_voters(*MEMBERS)
        with coord.connect(fleet.endpoints()) as client:
            everything = Permission(Access.READWRITE, b"\0", b"\0")
            apply_change(client, users_on(0, *user_ops("ann", "anns", everything)))
            assert client.auth.status().enabled
        with under_load(fleet.endpoints()) as load:
            for name in MEMBERS:
                fleet.stop(name)
                fleet.start_again(name)
                fleet.await_voters(*MEMBERS)
                load.await_more()
    finally:
        fleet.end()


def test_members_that_cannot_meet_say_what_is_wrong_with_a_certificate(
    tmp_path: Path, certs: CertificateFolder, three_options: tuple[str, ...]
) -> None:
    elsewhere = issuer.issue_member(
        certs.read(AUTHORITY), "members", ["db1.example"], datetime.now(UTC), 9
    )
    certs.add("members", elsewhere, replace=True)
    fleet = NodeFleet(tmp_path, three_options)
    try:
        fleet.found("n1", "n2")
        reason = "certificate is not valid for '127.0.0.1'"
        until(lambda: reason in fleet.log("n1"), lambda: fleet.log("n1"))
    finally:
        fleet.end()


@pytest.mark.usefixtures("as_ann")
def test_a_new_member_joins_by_an_address_for_clients_and_three_options(
    tmp_path: Path, three_options: tuple[str, ...]
) -> None:
    fleet = NodeFleet(tmp_path, three_options)
    fleet.scheme = "tls"
    try:
        fleet.found("n1")
        fleet.await_voters("n1")
        fleet.join("n2", "n1")
        fleet.await_voters("n1", "n2")
    finally:
        fleet.end()


@pytest.mark.usefixtures("as_ann")
def test_certificates_are_replaced_under_load_without_an_error(
    tmp_path: Path, certs: CertificateFolder, three_options: tuple[str, ...]
) -> None:
    with (
        started_cluster(tmp_path, options=("--restart", *three_options)) as cluster,
        under_load(cluster.endpoints) as load,
    ):
        now = datetime.now(UTC)
        authority = certs.read(AUTHORITY)
        for name in ("members", "ann"):
            certs.replace_certificate(name, issuer.renew(authority, certs.read(name), now, 5))
        load.await_more()
        # Another authority and other keys, while both are believed; then the old one is left out.
        other = issuer.make_authority(now, 9)
        certs.replace_certificate(AUTHORITY, authority.certificate + other.certificate)
        fresh = issuer.issue_member(other, "members", ["127.0.0.1"], now, 5)
        certs.add("members", fresh, replace=True)
        certs.add("ann", issuer.issue_client(other, "ann", now, 5), replace=True)
        certs.replace_certificate(AUTHORITY, other.certificate)
        for _ in range(5):
            with coord.connect(cluster.endpoints) as client:
                client.put("new connection", "1")
        shown = {ssl.get_server_certificate(port_of(one)) for one in cluster.endpoints.split(",")}
        assert shown == {fresh.certificate.decode()}
        # Members that connect anew know each other by the new ones.
        follower = next(name for name in MEMBERS if name != cluster.leader)
        pid = cluster.pid(follower)
        assert pid is not None
        os.kill(pid, signal.SIGKILL)
        cluster.wait_until(lambda _: cluster.pid(follower) not in (None, pid))
        at = next(one["client"] for one in cluster.state["nodes"] if one["name"] == follower)
        with coord.connect(at, timeout=30) as client:
            client.get("load", endpoint=at)  # confirmed by a leader that it reached
        load.await_more()


def port_of(address: str) -> tuple[str, int]:
    host, _, port = address.removeprefix("tls://").rpartition(":")
    return host, int(port)
