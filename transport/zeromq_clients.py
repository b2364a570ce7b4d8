"""The node's side of client connections with libzmq: a ROUTER socket."""

import os
from collections import deque
from itertools import count

import zmq

from coord.transport.base import OnRefused, Refusal, SendResult
from coord.transport.framing import CLIENT_HEADER, Channel, FramingError, size_fault
from coord.transport.send_buffers import LARGE_BYTES, STALLED, SendBuffers
from coord.transport.settings import LinkSettings
from coord.transport.zeromq_port import Incoming, ZmqPort
from coord.transport.zeromq_socket import NOBLOCK, Context, new_context
from coord.transport.zmtp_poller import Poller, monotonic_ms

_CLOSE_LINGER_MS = 200  # time for a stopping node to send its last answers
_ROUTE_RANDOM_BYTES = 4
_MORE = NOBLOCK | int(zmq.SNDMORE)


class _Client:
    """A connection that has sent a message, and the large messages that wait for it."""

    __slots__ = ("_large", "_sent_bytes", "connection", "queued_bytes", "route", "routing_id")

    def __init__(self, connection: Incoming, routing_id: bytes, route: bytes) -> None:
        self.connection = connection
        self.routing_id = routing_id
        self.route = route
        self.queued_bytes = 0
        self._sent_bytes = 0
        self._large: deque[tuple[zmq.MessageTracker, int]] = deque()

    @property
    def sent_bytes(self) -> int:
        self._forget_sent()
        return self._sent_bytes

    @property
    def unsent(self) -> int:
        self._forget_sent()
        return len(self._large)

    def track(self, tracker: zmq.MessageTracker, size_bytes: int) -> None:
        self._forget_sent()
        self._large.append((tracker, size_bytes))
        self.queued_bytes += size_bytes

    def _forget_sent(self) -> None:
        while self._large and self._large[0][0].done:
            self._sent_bytes += self._large.popleft()[1]


class ZmqListener:
    """ClientPort over libzmq. For one thread, the one that waits on the poller.

    A route is not libzmq's routing ID. A client can choose that ID, and would inherit the login
    and the watches of an earlier connection that had the same one.
    """

    def __init__(
        self, address: str, settings: LinkSettings, poller: Poller, on_refused: OnRefused
    ) -> None:
        """Listen on `address`, with an I/O thread of its own.

        Raises:
            TransportError: the address is in use, invalid or not supported; nothing is left open.
        """
        self._context: Context = new_context()
        try:
            self._port = ZmqPort(
                self._context, zmq.ROUTER, address, Channel.CLIENT, settings, poller, on_refused
            )
        except Exception:
            self._context.destroy()
            raise
        self._port.on_ended = self._forget
        self._router = self._port.socket
        self._router.setsockopt(zmq.ROUTER_MANDATORY, 1)  # or it would drop messages silently
        self._on_refused = on_refused
        self._send_bytes_max = settings.send_bytes_max
        self._send_buffers: SendBuffers[_Client] = SendBuffers()
        self._by_connection: dict[Incoming, dict[bytes, _Client]] = {}
        self._by_route: dict[bytes, _Client] = {}
        # Random, so that no route of this process is one from before a restart.
        self._route_prefix = os.urandom(_ROUTE_RANDOM_BYTES)
        self._route_numbers = count()
        self.address = self._port.address

    @property
    def connection_count(self) -> int:
        """Clients connected now."""
        return len(self._port.connections)

    @property
    def traffic(self) -> tuple[int, int]:
        """Bytes of the messages received from clients and sent to them."""
        return self._port.traffic.received_bytes, self._port.traffic.sent_bytes

    @property
    def accepts(self) -> bool:
        """Whether new clients are accepted."""
        return len(self._port.connections) < self._port.connections_max

    def limit_connections(self, most: int) -> None:
        """Disconnect new clients while so many are connected."""
        self._port.connections_max = most

    def limit_unsent(self, most_bytes: int) -> None:
        """Send no large messages while so much waits for all clients together."""
        self._send_buffers.bytes_max = most_bytes

    def receive(self, max_messages: int, max_bytes: int) -> list[tuple[bytes, bytes]]:
        """Return received (route, payload) pairs, until one of the limits is reached."""
        arrived: list[tuple[bytes, bytes]] = []
        self._port.collect()
        for _ in range(max_messages):
            if max_bytes <= 0 or (arrival := self._port.take()) is None:
                break
            connection, routing_id, payload, fault = arrival
            max_bytes -= len(payload)
            route = self._route_of(connection, routing_id)
            if fault:
                self._on_refused(Refusal(port="client", reason=fault, route=route))
            else:
                arrived.append((route, payload))
        return arrived

    def send(self, route: bytes, payload: bytes) -> SendResult:
        """Queue one message to a connected client; never blocks.

        Raises:
            FramingError: the payload is larger than the settings allow; nothing was queued.
        """
        if len(payload) > self._send_bytes_max:
            raise FramingError(size_fault(len(payload), self._send_bytes_max))
        if self._router.closed:
            return SendResult.GONE
        self._port.follow()  # the routing ID may belong to another connection by now
        client = self._by_route.get(route)
        if client is None:
            return SendResult.GONE
        is_large = len(payload) >= LARGE_BYTES
        if is_large and not self._send_buffers.admit(client, len(payload), monotonic_ms()):
            for stalled in self._send_buffers.stalled(monotonic_ms()):
                self._port.end(stalled.connection, STALLED)
            return SendResult.BUSY
        try:
            self._router.send(client.routing_id, _MORE)
        except zmq.Again:
            return SendResult.BUSY
        except zmq.ZMQError as error:
            if error.errno != zmq.EHOSTUNREACH:
                raise
            del self._by_connection[client.connection][client.routing_id]
            self._remove(client)
            return SendResult.GONE
        message = CLIENT_HEADER + payload
        if is_large:
            frame = zmq.Frame(message, copy=False, track=True)
            client.track(zmq.MessageTracker(frame), len(message))
            self._router.send(frame, NOBLOCK, copy=False)
        else:
            self._router.send(message, NOBLOCK)
        self._port.traffic.sent_bytes += len(message)
        return SendResult.SENT

    def remote(self, route: bytes) -> str:
        """Return the address of a connection's client; empty if it is gone."""
        client = self._by_route.get(route)
        return "" if client is None else client.connection.remote

    def identity(self, route: bytes) -> str:
        """Return no name, because there are no certificates without TLS."""
        return ""

    def flush(self) -> None:
        """Do nothing: libzmq's thread sends at once."""

    def close(self) -> None:
        """Stop listening; queued messages are still sent for a fifth of a second."""
        self._port.close(_CLOSE_LINGER_MS)
        self._context.term()
        self._by_connection.clear()
        self._by_route.clear()

    def _route_of(self, connection: Incoming | None, routing_id: bytes) -> bytes:
        """Return the route of a message. One from an ended connection gets a route that is gone."""
        if connection is None:
            return self._new_route()
        # Not by the connection alone: a late message of its descriptor's previous user comes here.
        clients = self._by_connection.setdefault(connection, {})
        client = clients.get(routing_id)
        if client is None:
            client = _Client(connection, routing_id, self._new_route())
            clients[routing_id] = client
            self._by_route[client.route] = client
        return client.route

    def _new_route(self) -> bytes:
        return self._route_prefix + next(self._route_numbers).to_bytes(6, "big")

    def _forget(self, connection: Incoming) -> None:
        for client in self._by_connection.pop(connection, {}).values():
            self._remove(client)

    def _remove(self, client: _Client) -> None:
        del self._by_route[client.route]
        self._send_buffers.discard(client)
