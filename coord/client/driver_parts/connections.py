"""A client's connections to nodes, and their registration with its event loop."""

import asyncio
import time
from collections.abc import Callable

from coord.client.channel import LoopChannel, LoopDialer
from coord.client.driver_parts.binding import Binding
from coord.client.driver_parts.timers import delay_s
from coord.client.sans_io.packets import NEVER_MS


class Connections:
    """Opens and closes channels, and calls `drain` with the address of one that may have news.

    Invariants: the loop watches the descriptors of exactly the open channels. Each open channel has
    at most one timer, and a closed one has none.

    Attributes:
        channels: the open channels, by address.
    """

    def __init__(self, binding: Binding, drain: Callable[[str], None]) -> None:
        self._binding = binding
        self._drain = drain
        self._dialer: LoopDialer | None = None
        self._tending: dict[str, tuple[float, asyncio.TimerHandle]] = {}
        self.channels: dict[str, LoopChannel] = {}

    def start(self, dialer: LoopDialer) -> None:
        """Open channels with this dialer, until `close`."""
        self._dialer = dialer

    def close(self) -> None:
        """Close all channels and the dialer."""
        for address in list(self.channels):
            self.close_channel(address)
        if self._dialer is not None:
            self._dialer.close()
            self._dialer = None

    def open(self, address: str) -> None:
        """Start connecting; raise TransportError if the address is invalid."""
        assert self._dialer is not None
        channel = self._dialer.dial(address)
        self.channels[address] = channel
        loop = self._binding.loop
        for descriptor in channel.filenos():
            loop.add_reader(descriptor, self._drain, address)
        # Events before the descriptors were registered were not signalled.
        loop.call_soon(self._drain, address)

    def close_channel(self, address: str) -> None:
        """Drop a connection."""
        channel = self.channels.pop(address, None)
        if channel is not None:
            for descriptor in channel.filenos():
                self._binding.loop.remove_reader(descriptor)
            channel.close()
            self._cancel_tending(address)

    def send(self, address: str, payload: bytes) -> bool:
        """Queue one message; return False if that is not possible now."""
        channel = self.channels.get(address)
        if channel is None:
            return False
        if not channel.send(payload):
            self.tend_in_time(address, channel)
            return False
        if channel.signals_once and channel.pending():
            self._binding.loop.call_soon(self._drain, address)
        return True

    def tend_in_time(self, address: str, channel: LoopChannel) -> None:
        """Follow `due_ms` after a call that may have found news; see `LoopChannel`."""
        tending = self._tending.get(address)
        if tending is not None:
            if channel.due_ms >= tending[0]:
                return
            self._cancel_tending(address)
        if self.channels.get(address) is channel and channel.due_ms < NEVER_MS:
            in_s = delay_s(channel.due_ms - 1000.0 * time.monotonic())
            timer = self._binding.loop.call_later(in_s, self._tend, address)
            self._tending[address] = (channel.due_ms, timer)

    def _cancel_tending(self, address: str) -> None:
        tending = self._tending.pop(address, None)
        if tending is not None:
            tending[1].cancel()

    def _tend(self, address: str) -> None:
        self._tending.pop(address, None)
        self._drain(address)
