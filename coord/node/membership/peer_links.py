"""What this member knows of its connections to the others: losses, and since when they stand.

coord.node.serve provides the source. A simulated node has no real connections, and knows only when
it has heard whom.
"""

from collections import deque
from collections.abc import Callable, Collection, Mapping

from coord.protocol.member_warnings import LOSS_SHARE
from coord.protocol.requests import PeerStatus
from coord.transport.node_transport import PeerLink
from coord.transport.tcp_counts import TcpCounts

WINDOW_MS = 30_000.0
_SAMPLE_MS = 1_000.0
_RECENT_SAMPLES = 4
_AGAIN_MIN = 5  # with fewer packets sent again, their share tells nothing


class PeerLinks:
    """The connections to the other members; updated by the loop about once a second."""

    def __init__(self) -> None:
        self.read: Callable[[], Mapping[int, PeerLink]] = dict
        """Returns the connections by node."""
        self.lossy: frozenset[int] = frozenset()
        """The members to which packets were lost in the last seconds."""
        self._samples: deque[tuple[float, dict[int, TcpCounts]]] = deque()

    def sample(self, now_ms: float) -> None:
        """Take a sample of the counts, if it is time."""
        if self._samples and now_ms - self._samples[-1][0] < _SAMPLE_MS:
            return
        counts = {node: link.counts for node, link in self.read().items()}
        recent = (
            self._samples[-min(len(self._samples), _RECENT_SAMPLES)][1] if self._samples else {}
        )
        self.lossy = frozenset(
            node for node, now in counts.items() if _share(recent.get(node, now), now) >= LOSS_SHARE
        )
        self._samples.append((now_ms, counts))
        while now_ms - self._samples[0][0] > WINDOW_MS:
            self._samples.popleft()

    def resent_share(self, node: int, now: TcpCounts) -> float:
        """Return which share of the packets to a member was sent again in WINDOW_MS."""
        before = next((counts[node] for _, counts in self._samples if node in counts), now)
        return _share(before, now)

    def describe(
        self, members: Collection[int], spoke_ms: Mapping[int, float], now_ms: float
    ) -> tuple[PeerStatus, ...]:
        """Return the state of the connection to each of the other members.

        Args:
            members: their nodes.
            spoke_ms: when each was last heard.
            now_ms: the time now.
        """
        links = self.read()
        statuses = []
        for node in sorted(members):
            silent_ms = round(now_ms - spoke_ms[node]) if node in spoke_ms else -1
            link = links.get(node)
            if link is None:
                statuses.append(PeerStatus(node, silent_ms))
                continue
            counts = link.counts
            statuses.append(
                PeerStatus(
                    node=node,
                    silent_ms=silent_ms,
                    connected=link.is_up,
                    since_ms=round(link.since_ms),
                    fault=link.fault,
                    round_trip_ms=round(counts.round_trip_ms, 3),
                    resent_share=round(self.resent_share(node, counts), 3),
                )
            )
        return tuple(statuses)


def _share(before: TcpCounts, now: TcpCounts) -> float:
    sent = now.sent - before.sent
    again = now.again - before.again
    # Another address starts new counts.
    return min(1.0, again / sent) if again >= _AGAIN_MIN and sent > 0 else 0.0
