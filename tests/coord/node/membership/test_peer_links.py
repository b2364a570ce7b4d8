"""What a member tells of its connections to the others."""

from coord.node.membership.peer_links import WINDOW_MS, PeerLinks
from coord.protocol.requests import PeerStatus
from coord.transport.node_transport import PeerLink
from coord.transport.tcp_counts import TcpCounts


def _links(*links: PeerLink) -> PeerLinks:
    """Return what node 1 knows, with one link for each of the nodes from 2 on."""
    made = PeerLinks()
    made.read = lambda: dict(enumerate(links, 2))
    return made


def _up(sent: int = 0, again: int = 0) -> PeerLink:
    return PeerLink(True, 9_000.4, "", TcpCounts(sent, again, 0.25))


def test_each_other_member_is_described() -> None:
    links = _links(_up(), PeerLink(False, 7_000, "connection refused", TcpCounts()))
    assert links.describe((3, 2, 4), {2: 50_000, 3: 40_000}, 50_300) == (
        PeerStatus(2, 300, True, 9_000, "", 0.25),
        PeerStatus(3, 10_300, False, 7_000, "connection refused"),
        PeerStatus(4),
    )


def _share(links: PeerLinks, now_ms: float) -> float:
    return links.describe((2,), {}, now_ms)[0].resent_share


def test_the_share_of_packets_sent_again_is_that_of_the_last_half_minute() -> None:
    links = _links(_up(1_000, 0))
    links.sample(0)
    links.read = lambda: {2: _up(1_200, 40)}
    assert _share(links, 1_000) == 0.2
    links.sample(2_000)
    links.sample(WINDOW_MS + 2_000)
    assert _share(links, WINDOW_MS + 2_000) == 0, "nothing was sent since"


def test_a_few_packets_sent_again_mean_nothing() -> None:
    links = _links(_up())
    links.sample(0)
    links.read = lambda: {2: _up(6, 4)}
    assert _share(links, 1_000) == 0


def test_another_address_starts_new_counts() -> None:
    links = _links(_up(1_000, 500))
    links.sample(0)
    links.read = lambda: {2: _up(10, 9)}
    assert _share(links, 1_000) == 0
