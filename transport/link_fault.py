"""Tracks why an outgoing connection fails, for error messages."""

import os
from collections.abc import Callable

from coord.transport.zmtp_connection import ConnectionEnded

# The operating system accepted the connection, but the process did not respond. Diagnostics look
# for this constant in a client's error.
ACCEPTED_ONLY = "connected, but no answer"


class LinkFault:
    """The latest reason. A name can have several addresses with different errors."""

    def __init__(self, on_told: Callable[[str], None]) -> None:
        """Start without a reason.

        Args:
            on_told: called with a new reason given or caused by the other side.
        """
        self._on_remote_fault = on_told
        self.text = ""
        """The reason, to follow "cannot connect: "; empty while connected."""
        self._local_failures = 0  # consecutive attempts without a reason from the other side

    def record(self, reason: ConnectionEnded | str, addresses: int) -> None:
        """Record the reason of a failed attempt.

        `addresses` is the number of addresses that the name resolves to. A reason from the other
        side is more useful than a local error, so it is kept until all have failed locally.
        """
        is_remote = isinstance(reason, ConnectionEnded) and reason.is_remote
        self._local_failures = 0 if is_remote else self._local_failures + 1
        previous_text = self.text
        if is_remote or not previous_text or self._local_failures >= addresses:
            self.text = _describe(reason)
        if is_remote and self.text != previous_text:
            self._on_remote_fault(self.text)

    def clear(self) -> None:
        """Clear the reason after connecting."""
        self.text = ""
        self._local_failures = 0


def _describe(reason: ConnectionEnded | str) -> str:
    if isinstance(reason, str):
        return reason
    cause = reason.__cause__
    if isinstance(cause, OSError) and cause.errno:
        return os.strerror(cause.errno).lower()
    return str(reason) or "the other side closed the connection"
