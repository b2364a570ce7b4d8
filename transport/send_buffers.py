"""Limits the memory of the messages that wait to be sent, over all connections of a port."""

import sys
from typing import Protocol

LARGE_BYTES = 16 * 1024  # smaller messages, such as renewals and refusals, are always queued
STALLED = "it is not reading its responses, and other connections need the memory"
_STALLED_MS = 5_000.0


class Sending(Protocol):
    """The sending side of a connection."""

    @property
    def unsent(self) -> int:
        """Number of messages waiting to be sent."""
        ...

    @property
    def queued_bytes(self) -> int:
        """Total bytes ever queued."""
        ...

    @property
    def sent_bytes(self) -> int:
        """Total bytes handed to the system."""
        ...


class SendBuffers[Connection: Sending]:
    """The connections on which large messages may be waiting."""

    def __init__(self) -> None:
        self.bytes_max = sys.maxsize
        """With so much unsent, no further large message is queued."""
        self._bytes = 0  # at most so much is unsent
        self._progress: dict[Connection, tuple[int, float]] = {}  # bytes sent, and since when

    def admit(self, connection: Connection, size_bytes: int, now_ms: float) -> bool:
        """Count a large message, unless there is no room for it."""
        if self._bytes >= self.bytes_max:
            self._recount(now_ms)
            if self._bytes >= self.bytes_max:
                return False
        self._bytes += size_bytes
        self._progress.setdefault(connection, (connection.sent_bytes, now_ms))
        return True

    def stalled(self, now_ms: float) -> list[Connection]:
        """After a refusal, return the connections that have taken nothing for long."""
        return [
            connection
            for connection, (_, ms) in self._progress.items()
            if now_ms - ms >= _STALLED_MS
        ]

    def discard(self, connection: Connection) -> None:
        """Forget a connection that has ended."""
        self._progress.pop(connection, None)

    def _recount(self, now_ms: float) -> None:
        self._progress = {
            connection: (
                connection.sent_bytes,
                since_ms if connection.sent_bytes == sent_bytes else now_ms,
            )
            for connection, (sent_bytes, since_ms) in self._progress.items()
            if connection.unsent
        }
        self._bytes = sum(
            [connection.queued_bytes - connection.sent_bytes for connection in self._progress]
        )
