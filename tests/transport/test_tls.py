"""TLS between a node and its clients, and between members: what works as without."""

import gc
import os
import select
import socket as network
import ssl
import time
from dataclasses import replace

import zmq

from coord.transport.base import LinkEvent, SendResult
from coord.transport.zmtp_connection import Connection
from coord.transport.zmtp_wire import GREETING, ready
from tests.contracts.conftest import Taken
from tests.transport.certificates import Authority
from tests.transport.tls_net import SETTINGS, Net
from tests.waiting import TIMEOUT_S


def test_a_client_is_known_by_the_name_in_its_certificate(net: Net, authority: Authority) -> None:
    node = net.node(authority.member())
    channel = net.dial(node.listener.address, authority.client("alice"))
    route = net.route(node, channel)
    assert node.listener.identity(route) == "alice"
    assert node.listener.identity(b"nobody") == ""
    assert node.listener.send(route, b"welcome") is SendResult.SENT
    net.settle(channel.pending)
    assert channel.receive(9) == [b"welcome"]
    assert channel.fault == ""


def test_where_no_certificate_is_asked_for_nobody_has_a_name(
    net: Net, authority: Authority
) -> None:
    node = net.node(replace(authority.member(), ca_file=""))
    channel = net.dial(node.listener.address, authority.client("alice"))
    assert node.listener.identity(net.route(node, channel)) == ""


def test_eight_mebibytes_go_either_way(net: Net, authority: Authority) -> None:
    node = net.node(authority.member())
    channel = net.dial(node.listener.address, authority.client())
    route = net.route(node, channel)
    long = os.urandom(8 << 20)
    assert channel.send(long)
    asked: Taken[tuple[bytes, bytes]] = Taken()
    net.settle(lambda: not channel.pending() and asked.take(node.listener.receive(9, 1)) != [])
    assert asked == [(route, long)]
    assert node.listener.send(route, long) is SendResult.SENT
    net.settle(channel.pending)
    assert channel.receive(9) == [long]


def test_members_talk_to_each_other(net: Net, authority: Authority) -> None:
    one, two = net.node(authority.member("one")), net.node(authority.member("two"))
    one.peers.set_peers({2: two.peers.address})
    net.settle(lambda: one.peers.send(2, b"vote"))
    net.settle(lambda: two.peers.receive(9) == [b"vote"])
    assert net.refusals == []


def test_members_that_admit_nobody_without_tls_call_nobody_without_it(
    net: Net, authority: Authority
) -> None:
    one, two = net.node(authority.member("one")), net.node(authority.member("two"))
    one.peers.set_peers({2: two.peers.address.replace("tls://", "tcp://")})
    net.settle(lambda: one.peers.send(2, b"vote"))
    net.settle(lambda: two.peers.receive(9) == [b"vote"])
    assert net.refusals == []


def test_a_port_that_admits_both_kinds_tells_them_apart(net: Net, authority: Authority) -> None:
    node = net.node(replace(authority.member(), admits_plain=True))
    plain_address = node.listener.address.replace("tls://", "tcp://")
    secure = net.dial(node.listener.address, authority.client("alice"))
    plain = net.dial(plain_address)
    assert node.listener.identity(net.route(node, secure)) == "alice"
    route = net.route(node, plain)
    assert node.listener.identity(route) == ""
    long = os.urandom(1 << 20)
    assert node.listener.send(route, long) is SendResult.SENT
    net.settle(plain.pending)
    assert plain.receive(9) == [long]
    old = net.node(None, "tcp")
    old.peers.set_peers({1: node.peers.address.replace("tls://", "tcp://")})
    net.settle(lambda: old.peers.send(1, b"vote"))
    net.settle(lambda: node.peers.receive(9) == [b"vote"])
    assert net.refusals == []


def test_two_hundred_clients_come_at_once(net: Net, authority: Authority) -> None:
    patient = replace(SETTINGS, handshake_ms=60_000)
    node = net.node(authority.member(), settings=patient)
    files = authority.client()
    channels = [net.dial(node.listener.address, files, patient) for _ in range(200)]
    waiting = set(channels)

    def all_are_up() -> bool:
        waiting.difference_update(one for one in list(waiting) if LinkEvent.UP in one.link_events())
        return not waiting

    net.settle(all_are_up, 3 * TIMEOUT_S)
    for number, channel in enumerate(channels):
        assert channel.send(b"%d" % number)
    asked: Taken[tuple[bytes, bytes]] = Taken()
    net.settle(lambda: len(asked.take(node.listener.receive(99, 9999))) == len(channels))
    for route, payload in asked:
        assert node.listener.send(route, payload) is SendResult.SENT
    net.settle(lambda: all(one.pending() for one in channels))
    assert [one.receive(9) for one in channels] == [[b"%d" % n] for n in range(len(channels))]


def test_waiting_for_a_handshake_does_not_spin(net: Net, authority: Authority) -> None:
    with network.create_server(("127.0.0.1", 0)) as mute:
        channel = net.dial(f"tls://127.0.0.1:{mute.getsockname()[1]}", authority.client())
        net.settle(lambda: channel.link_events() == [] and _has_arrived(mute))
        caller, _ = mute.accept()
        with caller:
            caller.settimeout(TIMEOUT_S)
            net.settle(lambda: channel.link_events() == [] and _has_arrived(caller))
            assert select.select(channel.filenos(), [], [], 0.1) == ([], [], [])
    node = net.node(authority.member())
    host, _, port = node.listener.address.removeprefix("tls://").rpartition(":")
    with network.create_connection((host, int(port))) as silent:
        net.settle(lambda: node.listener._listener._connections != {})
        silent.sendall(b"\x16")
        node.poller.wait(50)
        turns, end_s = 0, time.monotonic() + 0.1
        while time.monotonic() < end_s:
            node.poller.wait(50)
            turns += 1
        assert turns < 10


def test_unfinished_handshake_is_closed_and_blocks_nobody(net: Net, authority: Authority) -> None:
    node = net.node(authority.member(), settings=replace(SETTINGS, handshake_ms=300))
    host, _, port = node.listener.address.removeprefix("tls://").rpartition(":")
    slow = [network.create_connection((host, int(port))) for _ in range(20)]
    for number, one in enumerate(slow):
        one.sendall(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"[:number])
    net.route(node, net.dial(node.listener.address, authority.client()))
    net.settle(lambda: len(node.listener._listener._connections) == 1)
    assert net.refusals[0].reason == "used another protocol, or sent nothing in time"
    for one in slow:
        one.close()


def test_disconnect_during_a_handshake_is_cleaned_up_immediately(
    net: Net, authority: Authority
) -> None:
    node = net.node(authority.member(), settings=replace(SETTINGS, handshake_ms=60_000))
    host, _, port = node.listener.address.removeprefix("tls://").rpartition(":")
    with network.create_connection((host, int(port)), timeout=TIMEOUT_S) as half:
        half.sendall(b"\x16\x03\x01\x02\x00\x01")
        half.shutdown(network.SHUT_WR)
        net.settle(lambda: net.refusals != [])
        assert net.refusals[0].reason == "disconnected before using the protocol"
        assert half.recv(1) == b""


def test_a_slow_line_gets_a_long_message_through_on_one_connection(
    net: Net, authority: Authority
) -> None:
    files = authority.member()
    settings = replace(SETTINGS, heartbeat_ms=100, heartbeat_timeout_ms=500)
    node = net.node(files, settings=settings)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(files.cert_file, files.key_file)
    with network.socket() as listening:
        listening.setsockopt(network.SOL_SOCKET, network.SO_RCVBUF, 16 * 1024)
        listening.bind(("127.0.0.1", 0))
        listening.listen()
        listening.setblocking(False)
        node.peers.set_peers({2: f"tls://127.0.0.1:{listening.getsockname()[1]}"})
        net.settle(lambda: _has_arrived(listening))
        taken, _ = listening.accept()
    with context.wrap_socket(taken, server_side=True, do_handshake_on_connect=False) as slow:
        slow.setblocking(False)
        net.settle(lambda: _is_shaken(slow))
        slow.sendall(GREETING + ready(b"PULL"))
        payload = os.urandom(800_000)
        net.settle(lambda: node.peers.send(2, payload))
        connection = node.peers._links[2]._connection
        received = bytearray()
        began_s = time.monotonic()
        while payload[-8:] not in received:
            assert time.monotonic() - began_s < TIMEOUT_S
            end_s = time.monotonic() + 0.025
            while time.monotonic() < end_s:  # 12 KiB at a time: far longer than silence is borne
                node.poller.wait(5)
            try:
                received += slow.recv(12 * 1024)
            except ssl.SSLWantReadError:
                continue
        assert time.monotonic() - began_s > 2 * settings.heartbeat_timeout_ms / 1000
        assert node.peers._links[2]._connection is connection


def test_closed_connections_are_freed_without_the_cyclic_collector(
    net: Net, authority: Authority
) -> None:
    node = net.node(authority.member())
    files = authority.client()

    def come_and_go() -> None:
        channel = net.dial(node.listener.address, files)
        net.route(node, channel)
        channel.close()
        net.settle(lambda: node.listener._listener._connections == {})

    come_and_go()
    gc.collect()
    gc.disable()
    try:
        before = _alive()
        for _ in range(3):
            come_and_go()
        assert _alive().keys() <= before.keys()
    finally:
        gc.enable()


def test_a_zeromq_library_that_knows_no_tls_outlives_being_turned_away(
    net: Net, authority: Authority
) -> None:
    node = net.node(authority.member())
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    dealer = context.socket(zmq.DEALER)
    dealer.linger = 0
    dealer.connect(node.listener.address.replace("tls://", "tcp://"))
    net.settle(lambda: net.refusals != [])
    assert "did not use TLS" in net.refusals[0].reason
    dealer.close()
    context.term()


def _alive() -> dict[int, object]:
    return {id(one): one for one in gc.get_objects() if type(one) in (Connection, ssl.SSLObject)}


def _has_arrived(stream: network.socket) -> bool:
    return select.select([stream], [], [], 0)[0] != []


def _is_shaken(stream: ssl.SSLSocket) -> bool:
    try:
        stream.do_handshake()
    except ssl.SSLWantReadError:
        return False
    return True
