"""A message that takes much longer than the heartbeat timeout arrives, between any transports."""

import os
import time
from contextlib import ExitStack, closing
from itertools import product

import pytest

from coord.transport.base import LinkEvent, SendResult
from coord.transport.settings import LinkSettings
from tests.contracts.conftest import DIALERS, NODES
from tests.transport.slow_link import slow_link
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.integration

ANY_PORT = "tcp://127.0.0.1:0"
BYTES_PER_S = 250_000  # 2 Mbit/s
LARGE = os.urandom(1_000_000)
# A client's time to live is four timeouts, which is still less than the message takes.
SETTINGS = LinkSettings(heartbeat_ms=100, heartbeat_timeout_ms=900)


def _node(stack, transport):
    opened = NODES[transport](ANY_PORT, ANY_PORT, peer_settings=SETTINGS, client_settings=SETTINGS)
    return stack.enter_context(closing(opened))


def _after_a_heartbeat(turn):
    until_s = time.monotonic() + 3 * SETTINGS.heartbeat_ms / 1000
    while time.monotonic() < until_s:
        yield turn()


def _between_client_and_node(stack, near, far, is_upload):
    node = _node(stack, far)
    link = stack.enter_context(slow_link(node.listener.address, BYTES_PER_S))
    channel = stack.enter_context(closing(DIALERS[near](SETTINGS))).dial(link.address)
    events = []

    def turn():
        node.poller.wait(0)
        events.extend(channel.link_events())
        assert LinkEvent.DOWN not in events, (near, far, is_upload, channel.fault)

    while not events:
        yield turn()
    yield from _after_a_heartbeat(turn)
    assert channel.send(LARGE if is_upload else b"ask")
    while not (arrived := node.listener.receive(1, 1)):
        yield turn()
    ((route, request),) = arrived
    assert node.listener.send(route, b"done" if is_upload else LARGE) is SendResult.SENT
    while not (answers := channel.receive(1)):
        yield turn()
    assert LARGE in (request, *answers)


def _between_peers(stack, near, far):
    sender = _node(stack, near)
    receiver = _node(stack, far)
    link = stack.enter_context(slow_link(receiver.peers.address, BYTES_PER_S))
    sender.peers.set_peers({2: link.address})

    def turn():
        sender.poller.wait(0)
        receiver.poller.wait(0)
        assert link.connection_count <= 1, (near, far)

    while not sender.peers.are_up[2]:
        yield turn()
    yield from _after_a_heartbeat(turn)
    assert sender.peers.send(2, LARGE)
    while not (arrived := receiver.peers.receive(1)):
        yield turn()
    assert arrived == [LARGE]


def test_a_megabyte_crosses_two_megabits_in_every_direction():
    with ExitStack() as stack:
        transfers = []
        for near, far in product(NODES, repeat=2):
            transfers.append(_between_client_and_node(stack, near, far, is_upload=True))
            transfers.append(_between_client_and_node(stack, near, far, is_upload=False))
            transfers.append(_between_peers(stack, near, far))
        pacer = _node(stack, "native").poller
        end_s = time.monotonic() + TIMEOUT_S
        # All at once, because each mostly waits.
        while transfers := [each for each in transfers if next(each, "done") != "done"]:
            assert time.monotonic() < end_s
            pacer.wait(10)
