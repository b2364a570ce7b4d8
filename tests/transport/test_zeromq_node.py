"""What a node with libzmq must add to the library, beyond the contracts of all transports."""

import os
import resource
import select
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from types import SimpleNamespace

import pytest
import zmq

from coord.transport.base import LinkEvent, SendResult, TransportError
from coord.transport.framing import CLIENT_HEADER
from coord.transport.link_fault import ACCEPTED_ONLY
from coord.transport.settings import LinkSettings, TlsFiles
from coord.transport.zeromq_channel import ZmqDialer
from coord.transport.zeromq_node import open_node_transport
from coord.transport.zmtp_wire import GREETING, ready
from simulation.cluster.harness.listening_node import ListeningNode
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.integration

ANY_PORT = "tcp://127.0.0.1:0"
SETTINGS = LinkSettings(receive_bytes_max=1000, reconnect_ms=10, reconnect_ms_max=20)
HELLO = GREETING + ready(b"DEALER")


@pytest.fixture
def node(monkeypatch):
    monkeypatch.setenv("COORD_TRANSPORT", "libzmq")
    made = ListeningNode(SETTINGS)
    yield made
    made.transport.close()


@pytest.fixture
def dealer(node):
    context = zmq.Context()
    opened = []

    def connect(**options):
        opened.append(context.socket(zmq.DEALER))
        for name, value in options.items():
            setattr(opened[-1], name, value)
        opened[-1].connect(node.transport.listener.address)
        return opened[-1]

    yield connect
    context.destroy(linger=0)


def _route_of(node, send):
    node.received.clear()
    send(CLIENT_HEADER + b"hi")
    node.settle(lambda: node.received)
    return node.received[0][0]


def _raw_route(node, stream):
    _shake_hands(node, stream)
    return _route_of(node, lambda message: stream.sendall(b"\x00\x06" + message))


def _shake_hands(node, stream):
    stream.sendall(HELLO)
    answer = bytearray()

    def is_answered():
        if select.select([stream], [], [], 0)[0]:
            answer.extend(stream.recv(200))
        return b"READY" in answer

    node.settle(is_answered)


def _has_ended(stream):
    stream.setblocking(False)
    try:
        return stream.recv(1 << 20) == b""
    except BlockingIOError:
        return False
    except ConnectionResetError:
        return True


def test_a_client_that_reuses_a_routing_id_does_not_inherit_the_route(node, dealer):
    listener = node.transport.listener
    first = dealer(routing_id=b"me")
    old_route = _route_of(node, first.send)
    first.close(0)
    node.settle(lambda: listener.connection_count == 0)
    assert listener.remote(old_route) == ""
    second = dealer(routing_id=b"me")
    new_route = _route_of(node, second.send)
    assert new_route != old_route
    assert listener.send(old_route, b"private") is SendResult.GONE
    assert listener.send(new_route, b"yours") is SendResult.SENT
    node.settle(lambda: second.poll(0))
    assert second.recv() == CLIENT_HEADER + b"yours"


def test_a_client_has_its_address_and_is_counted(node):
    listener = node.transport.listener
    with node.raw() as stream:
        route = _raw_route(node, stream)
        assert listener.remote(route) == "{}:{}".format(*stream.getsockname())
        assert listener.send(route, b"abc") is SendResult.SENT
        assert (listener.connection_count, listener.traffic[0]) == (1, len(HELLO) + 8)
    node.settle(lambda: listener.connection_count == 0)
    assert node.refusals == []


@pytest.mark.parametrize(
    ("parts", "reason"),
    [
        ([b"GET /"], "not a message of this protocol"),
        ([CLIENT_HEADER, b"more"], "message of 2 parts"),
        ([CLIENT_HEADER + bytes(1001)], "larger than 1000"),
    ],
)
def test_an_invalid_message_is_refused_and_can_be_answered(node, dealer, parts, reason):
    client = dealer()
    client.send_multipart(parts)
    route = _route_of(node, client.send)
    (refusal,) = node.refusals
    assert reason in refusal.reason
    assert refusal.route == route


@pytest.mark.parametrize("sent", [b"GET / HTTP/1.1\r\n\r\n" * 9, GREETING + ready(b"PUB")])
def test_a_stranger_is_disconnected_and_reported(node, sent):
    with node.raw() as stream:
        stream.sendall(sent)
        node.settle(lambda: _has_ended(stream) and node.refusals)
    assert "another protocol" in node.refusals[0].reason
    assert node.received == []


def test_unsent_bytes_are_limited_and_a_client_that_never_reads_is_disconnected(node, monkeypatch):
    listener = node.transport.listener
    listener.limit_unsent(2_000_000)
    large = bytes(1_000_000)
    with node.raw() as stream:
        route = _raw_route(node, stream)
        results = [listener.send(route, large) for _ in range(100)]
        assert 2 <= results.count(SendResult.SENT) < 30  # the system's buffers take some
        assert listener.send(route, b"small") is SendResult.SENT
        node.settle(lambda: _has_ended(stream) or listener.send(route, large) is SendResult.SENT)
        assert listener.connection_count == 1
        monkeypatch.setattr("coord.transport.send_buffers._STALLED_MS", 0)
        node.settle(lambda: listener.send(route, large) is SendResult.GONE)
    assert "not reading its responses" in node.refusals[0].reason


@pytest.mark.parametrize(("port", "kind"), [("listener", b"DEALER"), ("peers", b"PUSH")])
def test_a_busy_node_survives_a_sender_that_dies_with_a_backlog_and_a_heartbeat(port, kind):
    # In a process of its own, because libzmq would abort it.
    script = f"""
import select, socket, struct
from coord.transport.framing import CLIENT_HEADER, PEER_HEADER
from coord.transport.zeromq_node import open_node_transport
from coord.transport.zmtp_wire import GREETING, ping, ready

node = open_node_transport({ANY_PORT!r}, {ANY_PORT!r})
node.poller.wait(0)
address = ("127.0.0.1", int(node.{port}.address.rpartition(":")[2]))

def connect():
    stream = socket.create_connection(address)
    stream.sendall(GREETING + ready({kind!r}))
    answer = b""
    while b"READY" not in answer:
        node.poller.wait(1)
        if select.select([stream], [], [], 0)[0]:
            answer += stream.recv(200)
    return stream

header = {"CLIENT_HEADER" if port == "listener" else "PEER_HEADER"}
dying = connect()
dying.sendall((bytes([0, len(header)]) + header) * 100 + ping(0))
connect().close()  # after this handshake, libzmq's thread has seen the messages
dying.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
dying.close()
connect().close()  # and now it has seen the reset
received = []
while len(received) < 100:
    node.poller.wait(5)
    received += node.{port}.receive({"100, 1000" if port == "listener" else "100"})
node.close()
"""
    subprocess.run([sys.executable, "-c", script], timeout=TIMEOUT_S, check=True)


def test_a_message_with_endless_parts_ends_its_connection(node):
    with node.raw() as stream:
        _shake_hands(node, stream)

        def is_cut():
            with suppress(OSError):
                stream.sendall((b"\x01\xff" + bytes(255)) * 50)
            return node.refusals

        node.settle(is_cut)
        node.settle(lambda: _has_ended(stream))
    assert "without completing a message" in node.refusals[0].reason


def test_without_abstract_names_the_relay_leaves_no_file(node, dealer, monkeypatch):
    monkeypatch.setattr("coord.transport.zeromq_incoming.sys", SimpleNamespace(platform="darwin"))
    with tempfile.TemporaryDirectory() as folder:
        monkeypatch.setattr(tempfile, "tempdir", folder)
        assert _route_of(node, dealer().send)
        assert os.listdir(folder) == []


@pytest.mark.parametrize("free_count", [1, 2])
def test_a_lack_of_descriptors_pauses_accepting(node, free_count):
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with node.raw(), ExitStack() as restore:
        free = [os.dup(0) for _ in range(free_count)]
        for descriptor in free:
            os.close(descriptor)
        restore.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        resource.setrlimit(resource.RLIMIT_NOFILE, (free[-1] + 1, limits[1]))
        node.settle(lambda: not node.transport.listener.accepts)
    assert "file descriptors exhausted" in node.refusals[0].reason
    with node.raw() as stream:
        assert _raw_route(node, stream)


def test_the_last_messages_of_a_closed_connection_arrive(node):
    with node.raw() as stream:
        _shake_hands(node, stream)
        stream.sendall((b"\x00\x04" + CLIENT_HEADER) * 1000)
    node.settle(lambda: len(node.received) == 1000)
    node.settle(lambda: node.transport.listener.connection_count == 0)


@pytest.mark.parametrize(
    ("peer", "client", "tls"),
    [
        ("tls://127.0.0.1:0", ANY_PORT, None),
        (ANY_PORT, "tls://127.0.0.1:0", None),
        (ANY_PORT, ANY_PORT, TlsFiles(ca_file="ca.crt")),  # which would secure outgoing links
    ],
)
def test_a_node_refuses_tls(peer, client, tls):
    with pytest.raises(TransportError, match="libzmq has no TLS"):
        open_node_transport(peer, client, peer_settings=LinkSettings(tls=tls))


def test_a_peer_with_tls_is_refused_and_the_others_are_connected(node):
    peers = node.transport.peers
    with pytest.raises(TransportError, match="libzmq has no TLS"):
        peers.set_peers({2: "tls://127.0.0.1:1", 3: peers.address})
    node.settle(lambda: peers.are_up == {3: True})


def test_a_client_tries_every_address_of_a_name(node, monkeypatch):
    port = int(node.transport.listener.address.rpartition(":")[2])
    with socket.socket() as unused, closing(ZmqDialer(SETTINGS)) as dialer:
        unused.bind(("127.0.0.1", 0))
        found = [(socket.AF_INET, unused.getsockname()), (socket.AF_INET, ("127.0.0.1", port))]
        monkeypatch.setattr("coord.transport.zmtp_outgoing.Lookup._ask", lambda *_: found)
        channel = dialer.dial(f"tcp://localhost:{port}")
        node.settle(lambda: channel.link_events() == [LinkEvent.UP])


def test_a_client_says_why_it_is_down_and_keeps_trying_after_a_protocol_error(node):
    def events_at(transport, channel):
        transport.poller.wait(1)
        return channel.link_events()

    with closing(ZmqDialer(replace(SETTINGS, handshake_ms=300))) as dialer:
        with socket.socket() as mute:
            mute.bind(("127.0.0.1", 0))
            address = f"tcp://127.0.0.1:{mute.getsockname()[1]}"
            channel = dialer.dial(address)
            node.settle(lambda: channel.link_events() or "refused" in channel.fault)
            mute.listen()
            node.settle(lambda: channel.link_events() or ACCEPTED_ONLY in channel.fault)
        with closing(open_node_transport(address, ANY_PORT)) as wrong:
            until(lambda: events_at(wrong, channel) or "handshake failed" in channel.fault)
        with closing(open_node_transport(ANY_PORT, address)) as right:
            until(lambda: events_at(right, channel) == [LinkEvent.UP])
            assert channel.fault == ""
