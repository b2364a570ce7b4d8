"""A node keeps its limits of memory and descriptors on both transports, whatever callers do."""

import os
import socket
from contextlib import ExitStack, closing

import psutil
import pytest

from coord.transport.framing import CLIENT_HEADER, PEER_HEADER
from coord.transport.settings import LinkSettings
from coord.transport.zmtp_wire import GREETING, message_head, ready
from simulation.cluster.harness.listening_node import ListeningNode

pytestmark = pytest.mark.integration

MIB = 1024 * 1024
PORTS = {"listener": (b"DEALER", CLIENT_HEADER), "peers": (b"PUSH", PEER_HEADER)}


@pytest.fixture(params=["native", "libzmq"])
def node(request, monkeypatch):
    monkeypatch.setenv("COORD_TRANSPORT", request.param)
    made = ListeningNode(LinkSettings(handshake_ms=60_000))
    with closing(made.transport):
        yield made


class Sender:
    """A raw connection that sends numbered messages without ever blocking."""

    def __init__(self, node, port, count, size_bytes):
        number = int(getattr(node.transport, port).address.rpartition(":")[2])
        self.stream = socket.create_connection(("127.0.0.1", number))
        self.stream.setblocking(False)
        kind, header = PORTS[port]
        head = message_head(len(header) + size_bytes) + header
        self._messages = (head + (b"%d" % n).ljust(size_bytes) for n in range(count))
        self._unsent = GREETING + ready(kind)
        self._answer = b""
        self.sent_bytes = 0

    def send(self):
        """Send until the node makes this sender wait."""
        try:
            while self._unsent or self._take_next():
                sent_bytes = self.stream.send(self._unsent)
                self._unsent = self._unsent[sent_bytes:]
                self.sent_bytes += sent_bytes
        except BlockingIOError:
            pass

    def _take_next(self):
        while b"READY" not in self._answer:
            self._answer += (received := self.stream.recv(200))
            assert received, "it was disconnected"
        self._unsent = next(self._messages, b"")
        return self._unsent

    def close(self):
        self.stream.close()


def received(node, port):
    return [payload for _, payload in node.received] if port == "listener" else node.from_peers


@pytest.mark.parametrize("port", PORTS)
def test_senders_wait_for_a_node_that_takes_nothing_and_lose_nothing(node, port):
    count, size_bytes = 100, 500_000
    with ExitStack() as stack:
        senders = [
            stack.enter_context(closing(Sender(node, port, count, size_bytes))) for _ in range(4)
        ]
        counted = getattr(node.transport, port)

        def send():
            for sender in senders:
                sender.send()

        idle_turns = 0
        while idle_turns < 100 or counted.traffic[0] < MIB:
            before = counted.traffic[0]
            send()
            node.transport.poller.wait(1)
            idle_turns = idle_turns + 1 if counted.traffic[0] == before else 0
        assert counted.traffic[0] < 10 * MIB  # 4 MiB, and what is incomplete
        assert all(sender.sent_bytes < count * size_bytes // 2 for sender in senders)

        numbers = []

        def has_all():
            send()
            numbers.extend(int(payload[:9]) for payload in received(node, port))
            node.received.clear()
            node.from_peers.clear()
            return len(numbers) == len(senders) * count

        node.settle(has_all)
    assert sorted(numbers) == sorted([*range(count)] * len(senders))
    assert node.refusals == []


def test_callers_beyond_the_limit_of_files_wait_and_are_served_later(node):
    files_max, count = 160, 180
    node.transport.limit_files(files_max)
    process = psutil.Process(os.getpid())
    with ExitStack() as stack:
        senders = {
            port: [stack.enter_context(closing(Sender(node, port, 1, 9))) for _ in range(callers)]
            for port, callers in (("listener", count), ("peers", 20))
        }
        before = process.num_fds()

        def is_full():
            for sender in (*senders["listener"], *senders["peers"]):
                sender.send()
            assert process.num_fds() - before <= files_max
            is_served = len(node.received) == node.transport.listener.connection_count > 0
            return is_served and len(node.from_peers) == 16 and not node.transport.listener.accepts

        node.settle(is_full)
        assert "file descriptors exhausted" in node.refusals[0].reason
        for sender in senders["listener"][:-1]:
            sender.close()
        node.received.clear()
        last = senders["listener"][-1]
        address = "{}:{}".format(*last.stream.getsockname())
        remote = node.transport.listener.remote
        node.settle(lambda: last.send() or address in [remote(route) for route, _ in node.received])
