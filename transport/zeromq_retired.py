"""Names of the first releases that coord no longer uses; `old_names` redirects to them."""

import zmq

from coord.transport.addresses import parse
from coord.transport.base import LinkEvent, TransportError
from coord.transport.settings import LinkSettings
from coord.transport.zeromq_monitor import Monitor
from coord.transport.zeromq_socket import NO_TLS, Context, Socket, new_socket, set_heartbeats


def new_dealer(context: Context, settings: LinkSettings) -> Socket:
    """Return a DEALER socket that reconnects by itself."""
    dealer = new_socket(context, zmq.DEALER, settings, settings.unread_messages)
    dealer.setsockopt(zmq.IPV6, 1)
    dealer.setsockopt(zmq.IMMEDIATE, 1)
    dealer.setsockopt(zmq.RECONNECT_IVL, settings.reconnect_ms)
    dealer.setsockopt(zmq.RECONNECT_IVL_MAX, settings.reconnect_ms_max)
    dealer.setsockopt(zmq.CONNECT_TIMEOUT, settings.handshake_ms)
    if not settings.unread_messages:
        set_heartbeats(dealer, settings.heartbeat_ms, settings.heartbeat_timeout_ms)
    return dealer


def connect(joined: Socket, address: str) -> None:
    """Start connecting to `address`; TransportError if it is invalid."""
    if parse(address).is_tls:
        raise TransportError(f"cannot connect to {address!r}: {NO_TLS}")
    try:
        joined.connect(address)
    except (zmq.ZMQError, UnicodeError) as error:
        raise TransportError(f"cannot connect to {address!r}: {error}") from error


class LinkMonitor:
    """Tracks whether a socket is connected."""

    def __init__(self, watched: Socket) -> None:
        self._monitor = Monitor(watched, zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED)
        self._is_up = False
        self.fileno = self._monitor.fileno

    def take(self) -> list[LinkEvent]:
        """Return what changed since the last call, in order."""
        changes = []
        for event, _ in self._monitor.take():
            is_up = event == zmq.EVENT_HANDSHAKE_SUCCEEDED
            if is_up != self._is_up:
                self._is_up = is_up
                changes.append(LinkEvent.UP if is_up else LinkEvent.DOWN)
        return changes

    def close(self) -> None:
        """Stop; to be called before the socket closes."""
        self._monitor.close()
