"""One world per implementation of the transport, with the same few handles."""

import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Protocol, TypeVar

import pytest

from coord.transport import zeromq_node, zmtp
from coord.transport.base import ClientListener, Dialer, PeerTransport
from coord.transport.node_transport import NodeTransport
from coord.transport.settings import LinkSettings
from coord.transport.zeromq_channel import ZmqDialer
from coord.transport.zmtp_channel import ZmtpDialer
from simulation.cluster.schedule import Schedule
from simulation.transport.memory import MemoryNetwork
from tests.transport.certificates import Authority
from tests.waiting import TIMEOUT_S

T = TypeVar("T")

NODES = {"native": zmtp.open_node_transport, "libzmq": zeromq_node.open_node_transport}
DIALERS = {"native": ZmtpDialer, "libzmq": ZmqDialer}

SETTINGS = LinkSettings(
    queue_messages=8,
    receive_bytes_max=200_000,
    send_bytes_max=200_000,
    heartbeat_ms=100,
    heartbeat_timeout_ms=500,
    reconnect_ms=10,
    reconnect_ms_max=50,
)


class Taken(list[T]):
    """What has been received so far."""

    def take(self, batch: list[T]) -> "Taken[T]":
        """Add a batch and return everything."""
        self.extend(batch)
        return self


class World(Protocol):
    """What the contract suite needs of an implementation."""

    def open_node(self, name: str) -> tuple[PeerTransport, ClientListener]: ...
    def close_node(self, name: str) -> None: ...
    def peer_address(self, name: str) -> str: ...
    def client_address(self, name: str) -> str: ...
    def dialer(self) -> Dialer: ...
    def slow_dialer(self) -> Dialer:
        """Return one whose channels take in no more than a few messages unasked."""
        ...

    def settle(self, reached: Callable[[], bool]) -> None:
        """Let time pass until `reached`, or fail."""
        ...


class MemoryWorld:
    """All in one thread, on virtual time."""

    def __init__(self) -> None:
        self._schedule = Schedule(seed=1)
        self._network = MemoryNetwork(
            self._schedule, Random(1), peer_settings=SETTINGS, client_settings=SETTINGS
        )
        self._nodes: dict[str, tuple[PeerTransport, ClientListener]] = {}

    def open_node(self, name: str) -> tuple[PeerTransport, ClientListener]:
        peers = self._network.peers(name, self.peer_address(name))
        listener = self._network.listener(name, self.client_address(name))
        self._nodes[name] = peers, listener
        return peers, listener

    def close_node(self, name: str) -> None:
        for part in self._nodes.pop(name):
            part.close()

    def peer_address(self, name: str) -> str:
        return f"{name}/peer"

    def client_address(self, name: str) -> str:
        return f"{name}/client"

    def dialer(self) -> Dialer:
        return self._network.dialer("laptop")

    def slow_dialer(self) -> Dialer:
        return self.dialer()

    def settle(self, reached: Callable[[], bool]) -> None:
        end_ms = self._schedule.now_ms + 1000 * TIMEOUT_S
        while not reached():
            assert self._schedule.now_ms < end_ms, "not reached"
            self._schedule.step(self._schedule.now_ms + 1.0)

    def close(self) -> None:
        pass


class SocketWorld:
    """Real sockets, on local paths so that no port can be taken by somebody else."""

    def __init__(
        self, folder: Path, first: str, others: str, settings: LinkSettings = SETTINGS
    ) -> None:
        """Use one transport for the node "one", and one for the other nodes and the clients."""
        self._folder = folder
        self._first = first
        self._others = others
        self._make_dialer = DIALERS[others]
        self._settings = settings
        self._nodes: dict[str, NodeTransport] = {}
        self._dialers: list[Dialer] = []

    def open_node(self, name: str) -> tuple[PeerTransport, ClientListener]:
        opened = NODES[self._first if name == "one" else self._others](
            self.peer_address(name),
            self.client_address(name),
            peer_settings=self._settings,
            client_settings=self._settings,
        )
        self._nodes[name] = opened
        return opened.peers, opened.listener

    def close_node(self, name: str) -> None:
        self._nodes.pop(name).close()

    def peer_address(self, name: str) -> str:
        return f"ipc://{self._folder}/{name}-peer"

    def client_address(self, name: str) -> str:
        return f"ipc://{self._folder}/{name}-client"

    def dialer(self) -> Dialer:
        self._dialers.append(self._make_dialer(self._settings))
        return self._dialers[-1]

    def slow_dialer(self) -> Dialer:
        self._dialers.append(self._make_dialer(replace(self._settings, unread_messages=8)))
        return self._dialers[-1]

    def settle(self, reached: Callable[[], bool]) -> None:
        end_s = time.monotonic() + TIMEOUT_S
        while not reached():
            assert time.monotonic() < end_s, "not reached"
            for node in self._nodes.values():
                node.poller.wait(1)

    def close(self) -> None:
        for dialer in self._dialers:
            dialer.close()
        for name in list(self._nodes):
            self.close_node(name)


class TcpWorld(SocketWorld):
    """Real sockets on a local address that nobody else uses."""

    def __init__(self, folder: Path, transport: str, scheme: str) -> None:
        self._scheme = scheme
        self._host = ".".join(map(str, (127, *Random(str(folder)).choices(range(1, 255), k=3))))
        self._ports: dict[str, int] = {}
        files = Authority(folder).member(hosts=[self._host]) if scheme == "tls" else None
        super().__init__(folder, transport, transport, replace(SETTINGS, tls=files))

    def peer_address(self, name: str) -> str:
        return self._address(f"{name}-peer")

    def client_address(self, name: str) -> str:
        return self._address(f"{name}-client")

    def _address(self, name: str) -> str:
        port = self._ports.setdefault(name, 7_000 + len(self._ports))
        return f"{self._scheme}://{self._host}:{port}"


WORLDS = {
    "memory": lambda _folder: MemoryWorld(),
    "native": lambda folder: SocketWorld(folder, "native", "native"),
    "native-tls": lambda folder: TcpWorld(folder, "native", "tls"),
    "libzmq": lambda folder: SocketWorld(folder, "libzmq", "libzmq"),
    "libzmq-tcp": lambda folder: TcpWorld(folder, "libzmq", "tcp"),
    "native-among-libzmq": lambda folder: SocketWorld(folder, "native", "libzmq"),
    "libzmq-among-native": lambda folder: SocketWorld(folder, "libzmq", "native"),
}


@pytest.fixture(params=WORLDS)
def world(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[World]:
    made = WORLDS[request.param](tmp_path)
    yield made
    made.close()
