"""A client's channel asks to be looked at whenever it has news that no descriptor tells of."""

import math
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from coord.transport.base import LinkEvent
from coord.transport.settings import LinkSettings
from coord.transport.zeromq_channel import ZmqDialer
from coord.transport.zmtp import NodeTransport, open_node_transport
from coord.transport.zmtp_channel import ZmtpChannel
from coord.transport.zmtp_poller import monotonic_ms
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.integration
ANY_PORT = "tcp://127.0.0.1:0"
NO_HEARTBEATS = LinkSettings(heartbeat_ms=600_000, heartbeat_timeout_ms=700_000)


def _serve_until(node: NodeTransport, holds: Callable[[], object]) -> None:
    end_s = time.monotonic() + TIMEOUT_S
    while not holds():
        assert time.monotonic() < end_s
        node.poller.wait(1)


def test_a_connection_that_comes_up_during_a_receive_is_due_at_once() -> None:
    with (
        closing(open_node_transport(ANY_PORT, ANY_PORT)) as node,
        closing(ZmtpChannel(node.listener.address, NO_HEARTBEATS)) as channel,
    ):
        _serve_until(node, lambda: channel.receive(1) or channel._outgoing.is_up)
        assert channel.due_ms <= monotonic_ms()
        assert channel.link_events() == [LinkEvent.UP]
        assert channel.due_ms > monotonic_ms()


@pytest.mark.parametrize("is_corked", [False, True])
def test_a_connection_that_a_write_finds_broken_is_due_at_once(
    tmp_path: Path, *, is_corked: bool
) -> None:
    # On a local socket, the first write after the other side's close fails.
    with (
        closing(open_node_transport(ANY_PORT, f"ipc://{tmp_path}/c")) as node,
        closing(ZmtpChannel(node.listener.address, NO_HEARTBEATS)) as channel,
    ):
        _serve_until(node, channel.link_events)
        node.listener.close()
        channel.cork(is_on=is_corked)
        assert channel.send(b"lost") is is_corked
        channel.cork(is_on=False)
        assert channel.due_ms <= monotonic_ms()
        assert channel.link_events() == [LinkEvent.DOWN]


def test_with_libzmq_whatever_is_unread_is_due_at_once() -> None:
    with (
        closing(open_node_transport(ANY_PORT, ANY_PORT)) as node,
        closing(ZmqDialer(NO_HEARTBEATS)) as dialer,
    ):
        channel = dialer.dial(node.listener.address)
        _serve_until(node, lambda: channel.due_ms == 0 and channel.link_events() == [LinkEvent.UP])
        assert channel.due_ms > 0

        assert channel.send(b"question")
        _serve_until(node, lambda: node.listener._listener.inbox)
        ((route, _),) = node.listener.receive(1, 100)
        node.listener.send(route, b"answer")
        _serve_until(node, channel.pending)  # which uses up the descriptor's signal
        assert channel.due_ms == 0
        assert channel.receive(2) == [b"answer"]
        assert channel.due_ms > 0
    assert channel.due_ms == math.inf
