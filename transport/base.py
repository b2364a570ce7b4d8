"""The interfaces of the message transport.

A message may be dropped, delayed or (between peers) reordered by reconnects; it is never altered,
never split and never delivered twice by the transport itself. The transport never retries. Every
queue is bounded; if it is full, the send reports that, and the caller decides what to do.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Protocol


class TransportError(Exception):
    """The transport was misused or could not be set up (invalid address, port in use)."""


class SendResult(Enum):
    """The result of sending a message to a client."""

    SENT = "sent"  #: queued
    BUSY = "busy"  #: the receiver's queue is full; nothing was queued
    GONE = "gone"  #: the connection no longer exists


class LinkEvent(Enum):
    """Events of a client's connection."""

    UP = "up"  #: connected, and the other side speaks this protocol; sends can succeed from now on
    DOWN = "down"  #: disconnected; messages in transit in both directions may be lost


class PeerState(Enum):
    """What the connections tell about a peer."""

    UP = "up"  #: connected; its process may still be frozen
    DOWN = "down"  #: not connected, for any other reason than the next
    GONE = "gone"  #: the connections of both directions have ended, and new ones are refused


@dataclass(frozen=True, slots=True)
class Refusal:
    """A refused message or connection, as one log entry.

    Exactly one of `route` and `remote` may be empty. A client route that is set can still be
    answered.
    """

    port: str
    """"peer" or "client": which of the node's ports it came to."""
    reason: str
    route: bytes = b""
    """The client connection, if it uses this protocol."""
    remote: str = ""
    """The sender's address, if known."""
    unreported: int = 0
    """Number of similar refusals since the last report that were not reported separately."""


OnRefused = Callable[[Refusal], None]
"""Called for each refusal on the receiving thread; must not raise or block."""


def ignore_refusal(_refusal: Refusal) -> None:
    """Ignore a refusal."""


class PeerTransport(Protocol):
    """One node's one-way messages to and from its peers."""

    def send(self, to: int, payload: bytes) -> bool:
        """Queue one message to a peer; never blocks. False: dropped (queue full, unknown peer)."""
        ...

    def receive(self, max_messages: int) -> list[bytes]:
        """Return up to `max_messages` received messages; never blocks."""
        ...

    def set_peers(self, addresses: dict[int, str]) -> None:
        """Connect to exactly these peers (node id to address); others are disconnected."""
        ...

    def state_of(self, peer: int) -> PeerState:
        """Return the state of a peer; never blocks. An unknown peer is DOWN.

        GONE is a hint. It can be missing, as when a machine loses power. It can be wrong, as when
        a proxy that carries both directions restarts.
        """
        ...

    def close(self) -> None:
        """Drop everything queued and release the addresses."""
        ...


class ClientListener(Protocol):
    """The node's side of client connections.

    The messages of a connection arrive in order and without gaps. When it ends, the last messages
    may be lost. After reconnecting, a client has another route.
    """

    def receive(self, max_messages: int, max_bytes: int) -> list[tuple[bytes, bytes]]:
        """Return received (route, payload) pairs; never blocks."""
        ...

    def send(self, route: bytes, payload: bytes) -> SendResult:
        """Queue one message to a connected client; never blocks."""
        ...

    def remote(self, route: bytes) -> str:
        """Return the address of a connection's client; empty if it is gone."""
        ...

    def identity(self, route: bytes) -> str:
        """Return the common name in a connection's verified certificate; empty without one."""
        ...

    def flush(self) -> None:
        """Send queued messages now, before the caller starts longer work."""
        ...

    def close(self) -> None:
        """Stop listening; queued messages are still sent for a short time."""
        ...


class ClientChannel(Protocol):
    """A client's connection to one node; it reconnects automatically.

    Messages in transit are lost. For their order, see ClientListener. Sends fail until the first
    LinkEvent.UP.
    """

    def send(self, payload: bytes) -> bool:
        """Queue one message; never blocks. False: the queue is full, nothing was queued."""
        ...

    def receive(self, max_messages: int) -> list[bytes]:
        """Return received messages; never blocks."""
        ...

    def pending(self) -> bool:
        """Whether something can be received now. Check this after each send; see ZmqChannel."""
        ...

    def link_events(self) -> list[LinkEvent]:
        """Return the connection's events since the last call, in order; never blocks."""
        ...

    def close(self) -> None:
        """Close at once."""
        ...


class Dialer(Protocol):
    """Creates a client's connections."""

    def dial(self, address: str) -> ClientChannel:
        """Start connecting to a node; returns at once, and LinkEvent.UP follows when connected.

        Raises:
            TransportError: invalid address.
        """
        ...

    def close(self) -> None:
        """Close all connections and release shared resources."""
        ...
