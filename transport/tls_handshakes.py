"""Schedules the TLS handshakes of incoming connections.

A handshake needs a thousand times as much CPU time as a request. So their time per poller
iteration is limited, and the newest connections come first. After a restart, there may be more
connections than time. The oldest clients have then given up before their turn, so serving them in
order would complete no handshake at all.
"""

from collections.abc import Callable

from coord.transport.accepted import Accepted
from coord.transport.zmtp_poller import monotonic_ms

_ROUND_MS = 5.0  # at least one step is done, however long it takes
PATIENCE = 4
"""Factor by which a started TLS handshake may take longer than one without TLS.

With many connections, the computation takes time, and giving up would only repeat it.
"""


class Handshakes:
    """The connections whose handshake can continue; processed by the Poller."""

    def __init__(self, go_on: Callable[[Accepted, float], object]) -> None:
        """Create an empty schedule.

        Args:
            go_on: performs one step of a handshake, given the time.
        """
        self._step = go_on
        self._waiting: dict[Accepted, None] = {}

    @property
    def has_arrived(self) -> bool:
        """Whether any connection is waiting."""
        return bool(self._waiting)

    def __contains__(self, connection: Accepted) -> bool:
        """Whether a connection is waiting."""
        return connection in self._waiting

    def add(self, connection: Accepted) -> None:
        """Add a connection; one that is already waiting keeps its position."""
        self._waiting.setdefault(connection)

    def discard(self, connection: Accepted) -> None:
        """Remove a closed connection."""
        self._waiting.pop(connection, None)

    def flush(self) -> None:
        """Continue the newest handshakes, within the time limit."""
        if not self._waiting:
            return
        now_ms = monotonic_ms()
        until_ms = now_ms + _ROUND_MS
        while self._waiting and now_ms < until_ms:
            connection, _ = self._waiting.popitem()
            self._step(connection, now_ms)
            now_ms = monotonic_ms()

    def tend(self, _now_ms: float) -> None:
        """Do nothing: the port closes connections whose handshake takes too long."""
