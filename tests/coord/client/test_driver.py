"""The driver reads the news of a channel that no descriptor tells of, without any other timer."""

import asyncio
import math

import pytest

from coord.client.client import Client
from coord.client.sans_io.core import ClientCore
from coord.transport.base import LinkEvent
from simulation.cluster.harness.instant_node import InstantChannel, InstantNode
from tests.coord.client.with_node import run


@pytest.mark.parametrize("call", ["receive", "send", "uncork"])
def test_disconnect_detected_during_a_channel_call_is_processed(
    call: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def script(client: Client, node: InstantNode) -> None:
        await client.put("first")
        (channel,) = node.channels
        is_read = asyncio.Event()

        def notice(during: str) -> None:
            if during == call and not is_read.is_set():
                channel.due_ms = 0.0

        def receive(max_messages: int) -> list[bytes]:
            notice("receive")
            return InstantChannel.receive(channel, max_messages)

        def send(payload: bytes) -> bool:
            if call == "receive" or is_read.is_set():
                return InstantChannel.send(channel, payload)
            notice("send")
            return call == "uncork"  # it was only queued

        def link_events() -> list[LinkEvent]:
            if channel.due_ms:
                return []
            channel.due_ms = math.inf
            is_read.set()
            return [LinkEvent.DOWN, LinkEvent.UP]

        def cork(*, is_on: bool) -> None:
            notice("cork" if is_on else "uncork")

        for method in (receive, send, link_events, cork):
            monkeypatch.setattr(channel, method.__name__, method)
        monkeypatch.setattr(ClientCore, "has_claim_due", lambda *_: call == "uncork")
        await client.put("second")
        await asyncio.wait_for(is_read.wait(), 30)

    run(script, timeout_ms=30_000)
