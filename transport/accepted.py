"""What a listening port needs of an accepted connection, whichever code speaks ZMTP on it."""

import socket as network
from typing import Protocol

from coord.transport.send_buffers import Sending
from coord.transport.traffic import Traffic
from coord.transport.zmtp_wire import Event


class Accepted(Sending, Protocol):
    """An accepted connection. `zmtp_connection.Connection` documents each member."""

    fileno: int
    is_ready: bool
    remote: str
    route: bytes

    @property
    def is_full(self) -> bool:
        """Whether no further message can be queued."""
        ...

    @property
    def held_bytes(self) -> int:
        """Size of the incomplete message; it changes only in `read`."""
        ...

    @property
    def identity(self) -> str:
        """The name in the other side's certificate; empty without one."""
        ...

    @property
    def is_shaking(self) -> bool:
        """Whether a TLS handshake is in progress."""
        ...

    def queue(self, header: bytes, payload: bytes) -> None:
        """Queue a message."""
        ...

    def flush(self) -> None:
        """Send as much as possible, or raise ConnectionEnded."""
        ...

    def read(self, now_ms: float) -> tuple[list[Event], bool]:
        """Return completed messages and whether to continue reading, or raise ConnectionEnded."""
        ...

    def is_silent(self, now_ms: float, handshake_ms: int) -> bool:
        """Whether the other side has been silent for too long."""
        ...

    def close(self) -> None:
        """Close immediately."""
        ...


class Reader(Protocol):
    """The port, for a connection that has messages although its own socket may have no data."""

    def read_now(self, connection: Accepted) -> None:
        """Call `read` if there is room for messages, and otherwise later."""
        ...

    def read_later(self, connection: Accepted) -> None:
        """Call `read` before the next wait, or when there is room."""
        ...


class Engine(Protocol):
    """Speaks ZMTP on the connections of one port, instead of coord's own code."""

    descriptors_per_connection: int

    def open(self, stream: network.socket, traffic: Traffic, reader: Reader) -> Accepted:
        """Take over an accepted socket.

        Raises:
            OSError: a resource is exhausted; the caller must close `stream`.
        """
        ...

    def close(self) -> None:
        """Release everything, after all connections were closed."""
        ...
