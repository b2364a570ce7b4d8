"""Ends the connections of a gateway when an authority is removed from the trusted ones."""

import asyncio
from collections.abc import Callable
from typing import NoReturn

from coord.transport.tls_context import FOLLOW_MS, TlsContext


class TrustedConnections:
    """The open connections, each with the state of the authorities at its beginning."""

    def __init__(self, tls: TlsContext) -> None:
        self._tls = tls
        self._withdrawals: dict[asyncio.Transport, int] = {}

    def accept(self) -> Callable[[asyncio.Transport], None]:
        """Call this before a handshake; it returns what takes the connection after it."""
        self._tls.current()
        before = self._tls.withdrawals
        return lambda transport: self._withdrawals.update({transport: before})

    async def follow(self) -> NoReturn:
        """End those that began before a removal; clients that are still trusted connect again."""
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(FOLLOW_MS / 1000)
            withdrawals = self._tls.follow(1000 * loop.time())
            for transport, before in list(self._withdrawals.items()):
                if transport.is_closing():
                    del self._withdrawals[transport]
                elif before != withdrawals:
                    transport.abort()
