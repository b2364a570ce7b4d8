"""Serves the health and metrics of a node over HTTP, on other threads than its loop."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from coord.errors import ERROR_TEXT, ErrorCode
from coord.monitoring.health import Check, check_pages, health_page
from coord.monitoring.server import HttpServer, Page, Query, Response, version_page
from coord.node.driver import Node
from coord.node.server.links import Links
from coord.node.server.metrics import Watched, node_metrics
from coord.node.server.round_trips import RoundTrips
from coord.process.clock import SystemClock
from coord.protocol.member_warnings import machine_warnings
from coord.transport.node_transport import NodeTransport
from coord.transport.settings import TlsFiles
from coord.version import VERSION
from coord.wal.threaded import ThreadedStorage

_TIMED_OUT = ERROR_TEXT[ErrorCode.TIMED_OUT]
_SPACE_ALARM = "NOSPACE"  # etcd's name for it


class NodeHttp:
    """The HTTP server of a node; it runs even before the node belongs to a cluster."""

    def __init__(self, address: str, tls: TlsFiles | None = None) -> None:
        """Start listening, and report the node as starting: live but not ready.

        Args:
            address: http://HOST:PORT or https://HOST:PORT.
            tls: for https.

        Raises:
            OSError: the address is taken.
            TransportError: the files for https cannot be used.
        """
        self.waits_for = "its data"
        """What a starting node is waiting for, for its health page."""
        self._server = HttpServer(address, self._starting_pages(), tls)

    def answer_for(
        self,
        node: Node,
        storage: ThreadedStorage,
        transport: NodeTransport,
        round_trips: RoundTrips,
        data_dir: Path,
        links: Links | None = None,
    ) -> None:
        """Report the state of a running node from now on."""
        node.probes.wake = transport.poller.wake
        watched = Watched(node, storage, transport, round_trips, data_dir, links)
        restart = _RollingRestart(node, transport)
        pages = health_pages(node, storage, {"peer_links": restart.missing_links})
        self._server.show({**pages, "/prestop": restart.prestop, "/metrics": node_metrics(watched)})

    def close(self) -> None:
        """Stop listening."""
        self._server.close()

    def _starting_pages(self) -> dict[str, Page]:
        def find_fault(_query: Query = frozendict()) -> str:
            return f"starting: waiting for {self.waits_for}"

        return {
            "/health": health_page(find_fault),
            **check_pages("/livez", {}),
            **check_pages("/readyz", {"started": find_fault}),
            "/version": version_page(VERSION),
        }


class _RollingRestart:
    """Tells whoever restarts the members one by one when to go on."""

    def __init__(self, node: Node, transport: NodeTransport) -> None:
        self._node = node
        self._peers = transport.peers
        self._connectivity = node.parts.directory.connectivity
        self._clock = SystemClock()
        self._was_linked = False

    def missing_links(self) -> str:
        """Once passed, this check always passes: a link that breaks later stops no member."""
        node = self._node
        leader = self._node.leader
        if self._was_linked or not leader:  # without a leader, another check fails
            return ""
        unlinked = self._connectivity.unlinked(
            node.core.membership, leader, self._connected(), self._clock.now_ms()
        )
        if unlinked:
            return f"no connection to {', '.join(map(node.parts.directory.name_of, unlinked))}"
        self._was_linked = True
        return ""

    def prestop(self, _query: Query) -> Response | None:
        """Answers once this member may be stopped."""
        now_ms = self._clock.now_ms()
        self._connectivity.request_stop(now_ms)
        if self._connectivity.may_stop(self._node.core.membership, self._connected(), now_ms):
            return Response("ok\n")
        return None

    def _connected(self) -> set[int]:
        return {peer for peer, is_up in self._peers.are_up.items() if is_up}


def health_pages(
    node: Node, storage: ThreadedStorage, readiness: Mapping[str, Check] = frozendict()
) -> dict[str, Page]:
    """Return /health, /livez, /readyz and /version, as etcd has them; `readiness` adds checks."""

    def find_fault(query: Mapping[str, Sequence[str]]) -> str:
        if node.parts.directory.space_alarm and _SPACE_ALARM not in query.get("exclude", ()):
            return f"ALARM {_SPACE_ALARM}"
        serializable = query.get("serializable", [""])[0] == "true"
        if not serializable and not node.leader:
            return "RAFT NO LEADER"
        if not serializable and node.is_spared:
            return f"RANGE ERROR:{find_warning() or 'it does not keep up with the leader'}"
        why = read(linearizable=not serializable)
        return f"RANGE ERROR:{why}" if why else ""

    def read(*, linearizable: bool) -> str:
        return "" if node.probes.ask(linearizable=linearizable) else _TIMED_OUT

    def find_warning() -> str:
        host_stats = node.parts.host_stats
        machine = host_stats.describe(SystemClock().now_ms())
        warnings = machine_warnings(machine, host_stats.sync_ms())
        return "; ".join(f"{node.parts.settings.name} {text}" for text in warnings)

    def is_learner() -> bool:
        return node.parts.settings.node in node.core.membership.learners

    live = {"serializable_read": lambda: read(linearizable=False)}
    ready = {
        "data_corruption": lambda: "the disk failed or is damaged" if storage.has_failed else "",
        **live,
        "linearizable_read": lambda: read(linearizable=True),
        "non_learner": lambda: "not supported for learner" if is_learner() else "",
        **readiness,
    }
    return {
        "/health": health_page(find_fault, find_warning),
        **check_pages("/livez", live),
        **check_pages("/readyz", ready),
        "/version": version_page(VERSION),
    }
