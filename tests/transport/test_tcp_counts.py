"""What Linux counts for a connection."""

import socket
import sys

import pytest

from coord.transport.tcp_counts import TcpCounts, tcp_counts


@pytest.mark.skipif(sys.platform != "linux", reason="this machine does not count them")
def test_packets_of_a_tcp_connection_are_counted() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as near,
        server.accept()[0] as far,
    ):
        assert tcp_counts(near).sent == 0
        for _ in range(3):
            near.sendall(b"x")
            far.recv(1)
        counts = tcp_counts(near)
    assert counts.sent == 3
    assert counts.again == 0
    assert 0 < counts.round_trip_ms < 1_000


def test_a_local_socket_has_no_counts() -> None:
    near, far = socket.socketpair()
    with near, far:
        assert tcp_counts(near) == TcpCounts()
