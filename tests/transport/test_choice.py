"""COORD_TRANSPORT chooses the transport of a process."""

import subprocess
import sys
from contextlib import closing

import pytest

import coord
from coord.transport.base import TransportError
from coord.transport.choice import chosen_transport, open_dialer, open_node_transport
from coord.transport.settings import LinkSettings
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.integration

ANY_PORT = "tcp://127.0.0.1:0"


@pytest.mark.parametrize(
    ("written", "prefix"),
    [("", "Zmtp"), ("native", "Zmtp"), ("libzmq", "Zmq"), (" LibZMQ\n", "Zmq")],
)
def test_clients_and_nodes_follow_the_variable(monkeypatch, written, prefix):
    monkeypatch.setenv("COORD_TRANSPORT", written)
    with (
        closing(open_dialer(LinkSettings())) as dialer,
        closing(open_node_transport(ANY_PORT, ANY_PORT)) as node,
    ):
        names = [type(part).__name__ for part in (dialer, node.peers, node.listener)]
    assert names == [f"{prefix}Dialer", f"{prefix}Peers", "ZmtpListener"]
    assert (node.listener.descriptors_per_connection > 1) == (prefix == "Zmq")


def test_without_epoll_and_kqueue_only_libzmq_is_possible(monkeypatch):
    monkeypatch.setattr("coord.transport.choice.is_possible", lambda: False)
    monkeypatch.delenv("COORD_TRANSPORT", raising=False)
    assert chosen_transport() == "libzmq"
    monkeypatch.setenv("COORD_TRANSPORT", "native")
    with pytest.raises(TransportError, match="needs epoll or kqueue"):
        chosen_transport()


@pytest.mark.parametrize(
    ("written", "address", "reason"),
    [
        ("zmq", "tcp://127.0.0.1:1", "invalid COORD_TRANSPORT 'zmq'; allowed: native or libzmq"),
        ("libzmq", "tls://127.0.0.1:1", "libzmq has no TLS"),
    ],
)
def test_a_program_is_told_what_cannot_be_done(monkeypatch, written, address, reason):
    monkeypatch.setenv("COORD_TRANSPORT", written)
    with pytest.raises(coord.Misuse, match=reason), coord.connect(address) as client:
        client.get("key")


def test_the_default_transport_does_not_import_pyzmq(monkeypatch):
    monkeypatch.delenv("COORD_TRANSPORT", raising=False)
    script = f"""
import sys, coord.node.serve
from coord.client.channel import new_dialer
from coord.transport.choice import open_node_transport
node = open_node_transport({ANY_PORT!r}, {ANY_PORT!r})
channel = new_dialer().dial(node.listener.address)
while not channel.link_events():
    node.poller.wait(1)
print("zmq" in sys.modules)
"""
    assert subprocess.check_output([sys.executable, "-c", script], timeout=TIMEOUT_S) == b"False\n"
