"""A client's channel asks to be looked at whenever it has news that no descriptor tells of."""

import time
from contextlib import closing

import pytest

from coord.transport.base import LinkEvent
from coord.transport.settings import LinkSettings
from coord.transport.zmtp import open_node_transport
from coord.transport.zmtp_channel import ZmtpChannel
from coord.transport.zmtp_poller import monotonic_ms

pytestmark = pytest.mark.integration
ANY_PORT = "tcp://127.0.0.1:0"
PATIENCE_S = 30.0
NO_HEARTBEATS = LinkSettings(heartbeat_ms=600_000, heartbeat_timeout_ms=700_000)


def test_a_connection_that_comes_up_during_a_receive_is_due_at_once() -> None:
    with (
        closing(open_node_transport(ANY_PORT, ANY_PORT)) as node,
        closing(ZmtpChannel(node.listener.address, NO_HEARTBEATS)) as channel,
    ):
        end_s = time.monotonic() + PATIENCE_S
        while not channel._outgoing.is_up and time.monotonic() < end_s:
            assert channel.receive(1) == []
            node.poller.wait(1)
        assert channel.due_ms <= monotonic_ms()
        assert channel.link_events() == [LinkEvent.UP]
        assert channel.due_ms > monotonic_ms()
