"""A client listener for tests of the node's parts; it stores sent messages and can refuse them."""

from coord.protocol.codec import node_frames
from coord.protocol.frames import NodeFrame
from coord.transport.base import SendResult


class RecordingListener:
    """Implements coord.transport.base.ClientListener without a network."""

    def __init__(self) -> None:
        self.arrived: list[tuple[bytes, bytes]] = []
        """The result of the next receive()."""
        self.sent: list[tuple[bytes, NodeFrame]] = []
        """Sent frames, decoded, in order."""
        self.results: dict[bytes, SendResult] = {}
        """The result of send() for a route, SENT by default; other frames are not stored."""

        self.identities: dict[bytes, str] = {}
        """Names in the certificates of connections."""

    def receive(self, max_messages: int, max_bytes: int) -> list[tuple[bytes, bytes]]:
        """Return the contents of `arrived`."""
        arrived = self.arrived
        self.arrived = []
        return arrived

    def send(self, route: bytes, payload: bytes) -> SendResult:
        """Store the frame, or return the prepared result."""
        result = self.results.get(route, SendResult.SENT)
        if result is SendResult.SENT:
            self.sent.append((route, node_frames.decode(payload)))
        return result

    def remote(self, route: bytes) -> str:
        """Return the route as the address of its client."""
        return route.decode(errors="replace")

    def identity(self, route: bytes) -> str:
        """Return the name of a connection in `identities`."""
        return self.identities.get(route, "")

    def flush(self) -> None:
        """Nothing waits here."""

    def close(self) -> None:
        """Nothing to release."""

    def take(self, route: bytes) -> list[NodeFrame]:
        """Return and remove the frames sent to `route`."""
        taken = [frame for to, frame in self.sent if to == route]
        self.sent = [(to, frame) for to, frame in self.sent if to != route]
        return taken
