"""Peers without sockets: messages can be lost, duplicated, delayed or reordered."""

from collections import deque
from collections.abc import Callable

from coord.transport.base import PeerState, TransportError
from coord.transport.framing import FramingError, size_fault
from coord.transport.settings import LinkSettings
from simulation.transport.memory_faults import Space


class PeerMesh:
    """The listeners by address, and the messages in transit."""

    def __init__(self, space: Space, settings: LinkSettings) -> None:
        self.space = space
        self.settings = settings
        self.bytes_per_ms: dict[str, float] = {}
        """The bandwidth towards a host; missing or 0: no limit."""
        self._busy_until_ms: dict[str, float] = {}
        self._bound: dict[str, MemoryPeers] = {}
        self.reports_exits = True
        """False: processes end as if their machines had lost power, so no address refuses."""
        self._last_host: dict[str, str] = {}  # by address
        self._closed: dict[tuple[str, str], tuple[float, bool]] = {}  # see `close_link`

    def bind(self, address: str, peers: MemoryPeers) -> None:
        """Assign an address.

        Raises:
            TransportError: it is in use.
        """
        if address in self._bound:
            raise TransportError(f"cannot listen on {address!r}: already in use")
        self._bound[address] = peers
        self._last_host[address] = peers.host

    def release(self, address: str) -> None:
        """Release an address."""
        self._bound.pop(address, None)
        for peers in self._bound.values() if self.reports_exits else ():
            peers.wake()  # as the end of a connection does

    def close_link(self, source: str, target: str, for_ms: float, *, refuses: bool) -> None:
        """End the connection from one host to another for a while; see MemoryNetwork."""
        self._closed[source, target] = (self.space.now_ms + for_ms, refuses)
        for peers in self._bound.values():
            if peers.host in (source, target):
                peers.wake()

    def _is_closed(self, source: str, target: str) -> bool:
        closure = self._closed.get((source, target))
        return closure is not None and self.space.now_ms < closure[0]

    def state_of(self, host: str, address: str) -> PeerState:
        """Return what the connections of a host tell about the peer at an address."""
        other = self._last_host.get(address)
        if other is None or self.space.is_cut(host, other) or self.space.is_cut(other, host):
            return PeerState.DOWN
        if address not in self._bound:
            return PeerState.GONE if self.reports_exits else PeerState.DOWN
        if not self._is_closed(host, other):
            return PeerState.UP
        _, refuses = self._closed[host, other]
        # As with sockets, it is unknown whose incoming connection has ended.
        senders = (source for source, target in self._closed if target == host)
        has_lost_incoming = any(self._is_closed(source, host) for source in senders)
        return PeerState.GONE if refuses and has_lost_incoming else PeerState.DOWN

    def transmit(self, sender: MemoryPeers, address: str, payload: bytes) -> bool:
        """Send one message, or lose it at the configured rate.

        Returns:
            Whether a real socket would have queued it.
        """
        receiver = self._bound.get(address)
        if receiver is None or self._is_closed(sender.host, receiver.host):
            return False
        if sender.under_way(address) + receiver.waiting >= self.settings.queue_messages:
            return False
        space = self.space
        if space.is_cut(sender.host, receiver.host) or space.happens(space.weather.loss):
            return True  # lost in transit: the sender does not notice
        queued_ms = 0.0
        if rate := self.bytes_per_ms.get(receiver.host):
            ahead_ms = max(0.0, self._busy_until_ms.get(receiver.host, 0.0) - space.now_ms)
            queued_ms = ahead_ms + len(payload) / rate
            self._busy_until_ms[receiver.host] = space.now_ms + queued_ms
        copies = 2 if space.happens(space.weather.duplicate) else 1
        for _ in range(copies):
            sender.count_sent(address)
            space.after(
                queued_ms + space.delay_ms(), lambda: self._arrive(sender, address, payload)
            )
        return True

    def _arrive(self, sender: MemoryPeers, address: str, payload: bytes) -> None:
        sender.count_arrived(address)
        receiver = self._bound.get(address)  # may be another process by now, or none
        if receiver is None or self._is_closed(sender.host, receiver.host):
            return
        if not self.space.is_cut(sender.host, receiver.host):
            receiver.take_in(payload)


class MemoryPeers:
    """PeerTransport of one node in memory."""

    def __init__(self, mesh: PeerMesh, host: str, address: str, wake: Callable[[], None]) -> None:
        """Listen on `address`.

        Raises:
            TransportError: it is taken.
        """
        self.host = host
        mesh.bind(address, self)
        self.address = address
        self._mesh = mesh
        self.wake = wake
        self._inbox: deque[bytes] = deque()
        self._addresses: dict[int, str] = {}
        self._under_way: dict[str, int] = {}
        self._closed = False

    def send(self, to: int, payload: bytes) -> bool:
        """Send one message to a peer. False: unknown, not listening, or too many in transit.

        Raises:
            FramingError: the payload is larger than the settings allow.
        """
        bytes_max = self._mesh.settings.send_bytes_max
        if len(payload) > bytes_max:
            raise FramingError(size_fault(len(payload), bytes_max))
        address = self._addresses.get(to)
        if address is None or self._closed:
            return False
        return self._mesh.transmit(self, address, payload)

    def receive(self, max_messages: int) -> list[bytes]:
        """Return up to `max_messages` received messages."""
        inbox = self._inbox
        if not inbox:
            return []
        return [inbox.popleft() for _ in range(min(max_messages, len(inbox)))]

    def set_peers(self, addresses: dict[int, str]) -> None:
        """Use exactly these peers."""
        self._addresses = dict(addresses)

    def state_of(self, peer: int) -> PeerState:
        """Return what the connections tell about a peer."""
        return self._mesh.state_of(self.host, self._addresses.get(peer, ""))

    def close(self) -> None:
        """Drop received messages and release the address; may be called again."""
        if not self._closed:
            self._closed = True
            self._inbox.clear()
            self._mesh.release(self.address)

    def take_in(self, payload: bytes) -> None:
        """Accept one message; if the inbox is full, it is dropped, as with a full socket."""
        if len(self._inbox) < self._mesh.settings.queue_messages:
            self._inbox.append(payload)
            self.wake()

    @property
    def waiting(self) -> int:
        """Delivered messages that were not received yet."""
        return len(self._inbox)

    def under_way(self, address: str) -> int:
        """Messages in transit to this address."""
        return self._under_way.get(address, 0)

    def count_sent(self, address: str) -> None:
        """Count a sent message."""
        self._under_way[address] = self._under_way.get(address, 0) + 1

    def count_arrived(self, address: str) -> None:
        """Count a delivered or lost message."""
        self._under_way[address] -= 1
