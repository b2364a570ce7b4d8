"""The transport without sockets: a whole network in one process, for simulators and tests.

Time and random numbers are provided by the caller, so that a run depends only on its seed. Messages
between peers may be lost, duplicated, delayed or reordered. A client's connection keeps its order
and breaks as a whole. All queues have the same limits as in production.
"""

from collections.abc import Callable
from random import Random

from coord.transport.settings import LinkSettings
from simulation.transport.memory_clients import (
    ClientNetwork,
    MemoryChannel,
    MemoryDialer,
    MemoryListener,
)
from simulation.transport.memory_faults import FaultRates, Space, Timeline
from simulation.transport.memory_peers import MemoryPeers, PeerMesh

__all__ = [
    "FaultRates",
    "MemoryChannel",
    "MemoryDialer",
    "MemoryListener",
    "MemoryNetwork",
    "MemoryPeers",
    "Timeline",
]


def _ignore() -> None:
    """Do nothing; for owners without a thread to wake."""


class MemoryNetwork:
    """A simulated network of named hosts, with methods that inject faults.

    Args:
        timeline: the owner's virtual time; every delivery is an action scheduled on it.
        luck: the random number generator, which nothing else may use.
        weather: the initial fault rates.
        peer_settings: limits between nodes.
        client_settings: limits between clients and nodes, from the node's point of view.
    """

    def __init__(
        self,
        timeline: Timeline,
        luck: Random,
        weather: FaultRates | None = None,
        *,
        peer_settings: LinkSettings | None = None,
        client_settings: LinkSettings | None = None,
    ) -> None:
        self._space = Space(timeline, luck, weather or FaultRates())
        self._mesh = PeerMesh(self._space, peer_settings or LinkSettings())
        self._network = ClientNetwork(self._space, client_settings or LinkSettings())

    def peers(self, host: str, address: str, wake: Callable[[], None] = _ignore) -> MemoryPeers:
        """Open a node's transport to its peers. `wake` is called for each received message.

        Raises:
            TransportError: the address is in use.
        """
        return MemoryPeers(self._mesh, host, address, wake)

    def listener(
        self, host: str, address: str, wake: Callable[[], None] = _ignore
    ) -> MemoryListener:
        """Open a node's listener for clients. `wake` is called for each received message.

        Raises:
            TransportError: the address is in use.
        """
        return MemoryListener(self._network, host, address, wake)

    def dialer(self, host: str, wake: Callable[[], None] = _ignore) -> MemoryDialer:
        """Return the dialer for a client on `host`. `wake`: called for messages and link events."""
        return MemoryDialer(self._network, host, wake)

    def take_certificate(self, host: str) -> None:
        """Remove the certificate of clients on `host`, so that they have no user until a login."""
        self._network.uncertified.add(host)

    def set_weather(self, weather: FaultRates) -> None:
        """Change the fault rates for messages sent from now on."""
        self._space.weather = weather

    @property
    def last_arrival_ms(self) -> float:
        """When the slowest of the messages sent so far arrives, unless it is blocked."""
        return self._space.last_arrival_ms

    def throttle(self, host: str, bytes_per_ms: float) -> None:
        """Limit the bandwidth from all peers to a host, for new messages; 0: no limit."""
        self._mesh.bytes_per_ms[host] = bytes_per_ms

    def cut(self, source: str, target: str) -> None:
        """Block the direction from one host to another: peers' messages are lost, clients' wait."""
        self._space.cut(source, target)
        self._network.on_cut()

    def heal(self, source: str, target: str) -> None:
        """Unblock a direction; waiting messages of clients are delivered."""
        self._space.heal(source, target)
        self._network.on_heal()

    def is_cut(self, source: str, target: str) -> bool:
        """Whether the direction from one host to another is blocked."""
        return self._space.is_cut(source, target)

    def close_peer_link(self, source: str, target: str, for_ms: float, *, refuses: bool) -> None:
        """End the peer connection from one host to another, and let it return after `for_ms`.

        With `refuses`, new connections are refused meanwhile, as while a proxy restarts.
        """
        self._mesh.close_link(source, target, for_ms, refuses=refuses)

    def hide_exits(self) -> None:
        """Make ended processes silent, as after a power loss, instead of refusing connections."""
        self._mesh.reports_exits = False

    def break_links(self, one: str, other: str) -> None:
        """Break every client connection between two hosts; their channels reconnect."""
        self._network.break_links(one, other)
