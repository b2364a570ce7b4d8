"""Whole clusters on libzmq, alone and mixed with the native transport."""

import asyncio
import json
import os
import subprocess
import sys
from collections import defaultdict

import pytest
import zmq
from msgspec import msgpack

import coord
from coord.testing.local_cluster import started_cluster
from coord.transport.framing import CLIENT_HEADER
from simulation.chaos.cluster.campaign import Plan
from simulation.chaos.cluster.mixed import TRANSPORTS, MixedCampaign
from simulation.chaos.node_fleet import started_fleet
from tests.transport.slow_link import slow_link
from tests.violations import guaranteed
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.integration

# Runs in every process, and records which code has sent or received its messages.
WITNESS = """
import os, pathlib, zmq
from coord.transport.framing import MAGIC
from coord.transport.zmtp_connection import Connection

def record(owner, method, transport, is_message):
    original = getattr(owner, method)

    def recorded(self, *arguments, **options):
        if is_message(*arguments):
            pathlib.Path(__file__).with_name(f"{os.getpid()}.{transport}").touch()
            setattr(owner, method, original)
        return original(self, *arguments, **options)

    setattr(owner, method, recorded)

def watch():
    record(zmq.Socket, "send", "libzmq", lambda data, *_: bytes(data).startswith(MAGIC))
    record(Connection, "read", "native", lambda *_: True)

watch()
os.register_at_fork(after_in_child=watch)
"""


@pytest.fixture
def carriers(tmp_path, monkeypatch):
    """Return a function that tells, by process ID, which transports have carried messages."""
    folder = tmp_path / "witness"
    folder.mkdir()
    (folder / "sitecustomize.py").write_text(WITNESS)
    monkeypatch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)

    def read():
        found = defaultdict(set)
        for file in folder.glob("[0-9]*"):
            found[int(file.stem)].add(file.suffix[1:])
        return found

    return read


def test_the_demo_survives_its_kills_on_libzmq_alone(tmp_path, monkeypatch, carriers):
    corpus = tmp_path / "corpus"
    corpus.mkdir()
    for number in range(160):
        words = " ".join(f"word{number}_{place % 20} common" for place in range(4000))
        (corpus / f"{number}.txt").write_text(words)
    monkeypatch.setenv("COORD_TRANSPORT", "libzmq")
    command = [sys.executable, "-m", "coord.cli", "demo", "index", "--corpus", str(corpus)]
    ran = subprocess.run(
        [*command, "-w", "json", "--deadline", "90"], capture_output=True, timeout=110
    )
    summary = json.loads(ran.stdout)
    assert summary["complete"], ran.stderr.decode()
    assert summary["killed_node"]
    assert summary["killed_worker"]
    used = list(carriers().values())
    assert len(used) >= 6  # the demo itself, three members, and workers
    assert used == [{"libzmq"}] * len(used)


@guaranteed()
def test_a_mixed_cluster_loses_nothing_while_members_change_their_transport(
    tmp_path, monkeypatch, carriers
):
    monkeypatch.setenv("COORD_TRANSPORT", "libzmq")  # for the clients
    plan = Plan(seconds=5.0, writers=2, watchers=1, kill_every_s=2.0)
    with started_fleet(tmp_path, "n1", "n2", "n3", transports=TRANSPORTS) as fleet:
        first = {each.process.pid: {each.transport} for each in fleet.machines.values()}
        report = asyncio.run(MixedCampaign(plan, fleet, lambda line: None).run())
        fleet.await_voters(*fleet.machines)
        last = {each.process.pid: {each.transport} for each in fleet.machines.values()}
    assert report.violations == ()
    assert len(report.gaps_ms) == 2
    assert report.acknowledged > 0
    assert {"native"} in first.values()
    assert {"libzmq"} in first.values()
    assert last != first
    assert (first | last).items() <= carriers().items()


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    with started_cluster(tmp_path_factory.mktemp("member"), nodes=1) as cluster:
        yield cluster.endpoints


@pytest.mark.parametrize("transport", ["native", "libzmq"])
def test_a_client_with_a_watch_waits_for_a_large_answer(member, monkeypatch, transport):
    """The answers to its heartbeats wait behind the large one for longer than it allows silence."""
    value = os.urandom(1_000_000)
    with coord.connect(member) as client:
        client.put("large", value)
    monkeypatch.setenv("COORD_TRANSPORT", transport)
    with (
        slow_link(member, 200_000) as link,
        coord.connect(link.address, timeout=30) as client,
        client.watch("other"),
    ):
        assert client.get("large").kvs[0].value == value
        assert link.connection_count == 1


def test_a_plain_client_notices_a_reconnect_and_resumes_its_watch(member):
    """The steps of docs/reference/protocol.md."""
    with (
        slow_link(member, 1e9) as link,
        coord.connect(member) as client,
        zmq.Context() as context,
        context.socket(zmq.DEALER) as dealer,
        dealer.get_monitor_socket(zmq.EVENT_HANDSHAKE_SUCCEEDED) as monitor,
    ):
        dealer.linger = 0
        dealer.rcvtimeo = TIMEOUT_S * 1000
        monitor.rcvtimeo = TIMEOUT_S * 1000

        def send(*frame):
            dealer.send(CLIENT_HEADER + msgpack.encode(frame))

        def receive():
            return msgpack.decode(dealer.recv()[len(CLIENT_HEADER) :])

        dealer.connect(link.address)
        monitor.recv_multipart()
        send(4, 1, b"plain")
        _, _, revision = receive()
        send(6, 0, [1])
        assert receive()[:2] == [9, [1]]

        link.cut()
        monitor.recv_multipart()
        client.put("plain", "missed")
        send(6, 0, [1])
        send(1, 1)
        assert receive()[0] == 1  # HelloReply, without an event or a WatchProgress before it

        send(4, 1, b"plain", b"", revision + 1)
        assert receive()[0] == 6
        assert receive()[4][0][2][:2] == [b"plain", b"missed"]
        dealer.disable_monitor()
