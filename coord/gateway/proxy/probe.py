"""Greets one member regularly, on a connection that is never used for a client.

A greeting needs no login. Its reply names the leader and all members.
"""

import asyncio
import time
from contextlib import suppress
from typing import NoReturn

from coord.client.channel import LoopChannel, LoopDialer
from coord.errors import ProtocolError
from coord.protocol.codec import client_frames, node_frames
from coord.protocol.frames import PROTOCOL_VERSION, AnswerCredit, Hello, HelloReply
from coord.transport.base import LinkEvent

GREETING_S = 1.0
SILENCE_S = 3.0
_MESSAGES_PER_TURN = 16


class Probe:
    """The state of the member at one address."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._reply: HelloReply | None = None
        self._replied_s = 0.0
        self._greeted_s = 0.0
        self._uncredited_bytes = 0
        self.fault = ""
        """Why there is no connection, if known."""

    @property
    def reply(self) -> HelloReply | None:
        """The last reply; None if the member is disconnected or has fallen silent."""
        return self._reply if time.monotonic() - self._replied_s < SILENCE_S else None

    async def run(self, dialer: LoopDialer) -> NoReturn:
        """Keep `reply` up to date until cancelled.

        Raises:
            TransportError: the address or the certificates cannot be used.
        """
        loop = asyncio.get_running_loop()
        readable = asyncio.Event()
        channel = dialer.dial(self._address)
        descriptors = channel.filenos()
        for descriptor in descriptors:
            loop.add_reader(descriptor, readable.set)
        try:
            while True:
                readable.clear()
                self._exchange(channel)
                due_s = min(channel.due_ms / 1000, self._greeted_s + GREETING_S)
                with suppress(TimeoutError):
                    async with asyncio.timeout(0 if channel.pending() else _until(due_s)):
                        await readable.wait()
        finally:
            for descriptor in descriptors:
                loop.remove_reader(descriptor)
            channel.close()

    def _exchange(self, channel: LoopChannel) -> None:
        now_s = time.monotonic()
        events = channel.link_events()
        if events:
            self._reply = None
            self._uncredited_bytes = 0
        if LinkEvent.UP in events or now_s >= self._greeted_s + GREETING_S:
            self._greeted_s = now_s
            self._greet(channel)
        for payload in channel.receive(_MESSAGES_PER_TURN):
            self._uncredited_bytes += len(payload)
            try:
                frame = node_frames.decode(payload)
            except ProtocolError:
                continue  # the member then counts as silent
            if isinstance(frame, HelloReply):
                self._reply = frame
                self._replied_s = now_s
        self.fault = channel.fault

    def _greet(self, channel: LoopChannel) -> None:
        """Send a greeting. If it is lost, the next one replaces it."""
        # A member stops answering a client that never reports the bytes that it has processed.
        credit = self._uncredited_bytes
        if credit and channel.send(client_frames.encode(AnswerCredit(credit))):
            self._uncredited_bytes = 0
        channel.send(client_frames.encode(Hello(PROTOCOL_VERSION)))


def _until(due_s: float) -> float:
    """Return the seconds until a time, but at least the resolution of the loop's timers."""
    return max(due_s - time.monotonic(), 0.001)
