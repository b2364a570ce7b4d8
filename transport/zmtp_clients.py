"""The node's side of client connections, like a ZeroMQ ROUTER with a route per connection.

Invalid messages are reported to the node with their route, so that it can answer them. The
connection stays open.
"""

from coord.transport.accepted import Accepted, Engine
from coord.transport.base import OnRefused, Refusal, SendResult
from coord.transport.framing import Channel, FramingError, size_fault
from coord.transport.settings import LinkSettings
from coord.transport.zmtp_listener import Listener
from coord.transport.zmtp_poller import Poller

_CLOSE_LINGER_MS = 200.0  # time for a stopping node to send its last answers


class ZmtpListener:
    """ClientListener over ZMTP. For one thread, the one that waits on the poller."""

    def __init__(
        self,
        address: str,
        settings: LinkSettings,
        poller: Poller,
        on_refused: OnRefused,
        engine: Engine | None = None,
    ) -> None:
        """Listen on `address`; for `engine`, see Listener.

        Raises:
            TransportError: the address is in use or invalid; nothing is left open.
        """
        self._listener = Listener(
            address=address,
            channel=Channel.CLIENT,
            kind=b"ROUTER",
            welcome=b"DEALER",
            settings=settings,
            poller=poller,
            on_refused=on_refused,
            engine=engine,
        )
        self._listener.on_unfit = self._refuse
        self._on_refused = on_refused
        self._send_bytes_max = settings.send_bytes_max
        self.address = self._listener.address
        self.descriptors_per_connection = self._listener.descriptors_per_connection
        self.refused_count = 0

    @property
    def connection_count(self) -> int:
        """Clients connected now."""
        return len(self._listener.routes)

    @property
    def traffic(self) -> tuple[int, int]:
        """Bytes received from clients and sent to them."""
        return self._listener.traffic.received_bytes, self._listener.traffic.sent_bytes

    @property
    def accepts(self) -> bool:
        """Whether new clients are accepted, and do not wait for resources."""
        return self._listener.accepts

    def limit_connections(self, most: int) -> None:
        """Let new clients wait while so many are connected."""
        self._listener.connections_max = most

    def limit_unsent(self, most_bytes: int) -> None:
        """Send no large messages while so much waits for all clients together."""
        self._listener.send_buffers.bytes_max = most_bytes

    def receive(self, max_messages: int, max_bytes: int) -> list[tuple[bytes, bytes]]:
        """Return received (route, payload) pairs; never blocks.

        Args:
            max_messages: maximum number of pairs.
            max_bytes: stop when the payloads have reached this size.

        Returns:
            Pairs in order of arrival.
        """
        arrived: list[tuple[bytes, bytes]] = []
        listener = self._listener
        while listener.inbox and len(arrived) < max_messages and max_bytes > 0:
            taken = listener.take()
            max_bytes -= len(taken[1])
            arrived.append(taken)
        return arrived

    def send(self, route: bytes, payload: bytes) -> SendResult:
        """Queue one message to a connected client; never blocks. It leaves with flush().

        Raises:
            FramingError: the payload is larger than the settings allow; nothing was queued.
        """
        if len(payload) > self._send_bytes_max:
            raise FramingError(size_fault(len(payload), self._send_bytes_max))
        connection = self._listener.routes.get(route)
        if connection is None:
            return SendResult.GONE
        return SendResult.SENT if self._listener.queue(connection, payload) else SendResult.BUSY

    def remote(self, route: bytes) -> str:
        """Return the address of a connection's client; empty if it is gone."""
        connection = self._listener.routes.get(route)
        return "" if connection is None else connection.remote

    def identity(self, route: bytes) -> str:
        """Return the common name in a connection's verified certificate; empty without one."""
        connection = self._listener.routes.get(route)
        return "" if connection is None else connection.identity

    def flush(self) -> None:
        """Send what was queued; the poller's next wait does so too."""
        self._listener.flush()

    def close(self) -> None:
        """Stop listening; queued messages are still sent for a fifth of a second."""
        self._listener.close(_CLOSE_LINGER_MS)

    def _refuse(self, connection: Accepted, fault: str) -> None:
        self.refused_count += 1
        self._on_refused(Refusal(port="client", reason=fault, route=connection.route))
