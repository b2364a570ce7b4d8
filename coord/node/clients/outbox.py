"""Sends answers to clients, and limits unprocessed answers per connection.

The answers to a client that sends requests but never reads would fill the memory. Therefore
unprocessed answers are limited per connection. Clients report what they have processed long before
the limit is reached. Requests beyond it are refused or dropped, and the client repeats them.

Watches have a separate limit (coord.node.clients.streams).
"""

from collections import Counter
from collections.abc import Iterable

from coord.protocol.requests import ErrorReply, Reply
from coord.transport.base import ClientListener, SendResult


class Outbox:
    """What this node answers to its clients."""

    def __init__(self, clients: ClientListener, window_bytes: int, routes_max: int) -> None:
        """Start with empty counters.

        Args:
            clients: the transport to the clients.
            window_bytes: maximum size of unprocessed answers per connection.
            routes_max: maximum number of counted connections; beyond it, the counter of the oldest
                is reset.
        """
        self._clients = clients
        self._window_bytes = window_bytes
        self._routes_max = routes_max
        self._untaken_bytes: dict[bytes, int] = {}
        self.refused: Counter[int] = Counter()
        """Number of requests answered with an error, by code."""

    def is_full(self, route: bytes) -> bool:
        """Whether this connection has reached its limit of unprocessed answers."""
        return self._untaken_bytes.get(route, 0) >= self._window_bytes

    def send(self, route: bytes, payload: bytes) -> None:
        """Queue an answer; it is dropped if the client is gone or its queue is full."""
        result = self._clients.send(route, payload)
        if result is SendResult.SENT:
            untaken = self._untaken_bytes
            if route in untaken:
                untaken[route] += len(payload)
                return
            if len(untaken) >= self._routes_max:
                # Closed connections are not reported here; the oldest ones are most likely closed.
                del untaken[next(iter(untaken))]
            untaken[route] = len(payload)
        elif result is SendResult.GONE:
            self._untaken_bytes.pop(route, None)

    def routes(self) -> list[bytes]:
        """Return the connections that were answered and may still be open."""
        return list(self._untaken_bytes)

    def refuse(self, route: bytes, payload: bytes, code: int) -> None:
        """Queue the refusal of a whole frame."""
        self.refused[code] += 1
        self.send(route, payload)

    def count_errors(self, replies: Iterable[Reply]) -> bool:
        """Count the refused operations of an answer; return whether there are any."""
        if ErrorReply not in map(type, replies):
            return False
        self.refused.update([reply.code for reply in replies if isinstance(reply, ErrorReply)])
        return True

    def credit(self, route: bytes, taken_bytes: int) -> None:
        """Note that the client has processed this many more bytes."""
        untaken_bytes = self._untaken_bytes.get(route)
        if untaken_bytes is not None:
            self._untaken_bytes[route] = max(0, untaken_bytes - taken_bytes)
