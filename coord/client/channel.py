"""Client connections that an event loop can wait on."""

from typing import Protocol

from coord.errors import Misuse
from coord.protocol import limits
from coord.transport.base import ClientChannel, TransportError
from coord.transport.choice import open_dialer
from coord.transport.settings import LinkSettings, TlsFiles
lazy from coord.transport.zmtp import raise_file_limit


class LoopChannel(ClientChannel, Protocol):
    """A connection to one node with descriptors for an event loop.

    A call can find news, such as a broken connection, of which no descriptor tells afterwards. The
    channel is then due at once, so `due_ms` must be read after `receive`, after a `send` that
    failed, and after the cork is taken off.
    """

    signals_once: bool
    """Whether a successful send can use up a message's signal, so `pending` must follow it."""

    @property
    def due_ms(self) -> float:
        """When `link_events` must be called next even without a signal, in monotonic ms."""
        ...

    @property
    def fault(self) -> str:
        """Why it is not connected, if known; else empty."""
        ...

    @property
    def is_transferring(self) -> bool:
        """Whether answers wait behind a large message. If that stalls, the connection ends."""
        ...

    def cork(self, *, is_on: bool) -> None:
        """While it is on, messages may be held back, so that the node receives them together."""
        ...

    def filenos(self) -> tuple[int, ...]:
        """Return the descriptors that become readable."""
        ...


class LoopDialer(Protocol):
    """Makes such connections."""

    def dial(self, address: str) -> LoopChannel:
        """Start connecting; TransportError if the address is invalid."""
        ...

    def close(self) -> None:
        """Close every connection."""
        ...


def new_dialer(tls: TlsFiles | None = None) -> LoopDialer:
    """Return the transport of a client.

    Args:
        tls: certificates for tls:// addresses.

    Raises:
        Misuse: COORD_TRANSPORT is invalid.
    """
    try:
        return open_dialer(_link_settings(tls))
    except TransportError as error:
        raise Misuse(str(error)) from error


def allow_many_connections() -> None:
    """Raise this process's limit of open files, for a program with thousands of clients."""
    raise_file_limit()


def _link_settings(tls: TlsFiles | None) -> LinkSettings:
    """Return limits that allow the largest frames in both directions."""
    return LinkSettings(
        heartbeat_ms=1_000,  # together with the greetings and claims of an idle client
        queue_messages=limits.CLIENT_QUEUE_MESSAGES,
        receive_bytes_max=2 * limits.REPLY_BYTES_MAX,
        send_bytes_max=limits.FRAME_BYTES_MAX,
        tls=tls,
    )
