"""What a doctor makes of the network: who hears whom, and whom this machine reaches."""

from collections.abc import Collection, Iterator

import pytest
from msgspec.structs import replace

from coord.doctor.cluster_facts import ClusterFacts
from coord.doctor.cluster_findings import cluster_findings
from coord.doctor.members import Member
from coord.protocol.requests import MemberStatus, PeerStatus, StatusReply
from simulation.jobs.harness.samples import status

REFUSED = "request timed out: no node answers: c{0}: connection refused"
FROZEN = "request timed out: no node answers: c{0}: connected, but no answer within 1900 ms"


def _answers(
    count: int,
    *,
    deaf: Collection[tuple[int, int]] = (),
    dead: Collection[int] = (),
    away: Collection[int] = (),
    leaderless: Collection[int] = (),
    lossy: Collection[tuple[int, int]] = (),
    error: str = REFUSED,
) -> Iterator[Member]:
    """Yield the members as this machine sees them; the first leads.

    Args:
        count: how many there are.
        deaf: (a, b): for 12 seconds, a has not heard b.
        dead: nobody has heard them for 12 seconds.
        away: they run, but this machine does not reach them.
        leaderless: they know no leader.
        lossy: (a, b): a fifth of what a sends to b is lost.
        error: for members that do not answer.
    """
    voters = tuple(MemberStatus(n, f"n{n}", f"p{n}", f"c{n}", True) for n in range(1, count + 1))
    for node in range(1, count + 1):
        if node in dead or node in away:
            yield Member(f"c{node}", error=error.format(node))
            continue
        peers = [
            PeerStatus(
                other,
                12_000 if other in dead or (node, other) in deaf else 400,
                fault="connection refused" if other in dead else "",
                resent_share=0.2 if (node, other) in lossy else 0.0,
            )
            for other in range(1, count + 1)
            if other != node
        ]
        changes = {"leader": 0, "role": "follower"} if node in leaderless else {}
        reply: StatusReply = status(
            node, members=voters, peers=tuple(peers), standing_ms=60_000, **changes
        )
        yield Member(f"c{node}", reply)


def _told(members: Iterator[Member]) -> list[str]:
    found = cluster_findings(tuple(members), ClusterFacts())
    return [f"{each.severity.value} {each.about}: {each.text}" for each in found]


def _both(*pairs: tuple[int, int]) -> list[tuple[int, int]]:
    return [*pairs, *((other, one) for one, other in pairs)]


def test_a_member_cut_off_from_all_others_is_named_and_keeps_its_data() -> None:
    cut = _answers(3, deaf=_both((1, 3), (2, 3)), leaderless=[3])
    assert _told(cut) == [
        "error member n3: is cut off from n1 and n2 for 12 s; the cluster continues without it."
        " Keep the data, and check the network and firewalls between p3 and the others",
        "warning cluster: n3 is cut off; if one more member is lost, the cluster cannot accept"
        " writes",
    ]


def test_member_that_can_receive_but_not_send_is_cut_off() -> None:
    first, _ = _told(_answers(3, deaf=[(1, 3), (2, 3)]))
    assert (
        "n3: is cut off from n1 and n2 for 12 s, though still receiving messages from them; the"
        in first
    )


def test_two_of_five_cut_off_together_are_one_finding() -> None:
    across = [(a, b) for a in (1, 2, 3) for b in (4, 5)]
    first, second = _told(_answers(5, deaf=_both(*across), leaderless=[4, 5]))
    assert first.startswith("error members n4 and n5: are cut off from n1, n2 and n3 for 12 s;")
    assert second.startswith("warning cluster: n4 and n5 are cut off; if one more")


def test_broken_link_between_followers_is_reported_before_the_leader_stops() -> None:
    assert _told(_answers(3, deaf=_both((2, 3)))) == [
        "warning network: n2 and n3 have had no contact with each other for 12 s; if n1 stops,"
        " the cluster cannot accept writes. Check the network and firewalls between p2 and p3"
    ]


def test_among_five_a_broken_link_is_reported_though_any_one_may_still_stop() -> None:
    (told,) = _told(_answers(5, deaf=_both((2, 3))))
    assert "n2 and n3 have had no contact with each other" in told
    assert "stops" not in told


def test_one_way_link_is_reported() -> None:
    (told,) = _told(_answers(3, deaf=[(2, 3)]))
    assert told.startswith(
        "warning network: n2 has received nothing from n3 for 12 s, though n3 receives messages"
        " from n2"
    )


def test_a_leader_that_only_this_machine_cannot_reach_is_no_loss() -> None:
    assert _told(_answers(3, away=[1])) == [
        "warning member n1: this machine cannot reach it at c1: connection refused. n1 leads, and"
        " n2 and n3 hear it: check its client address and firewalls"
    ]


@pytest.mark.parametrize(("count", "away"), [(3, (1, 3)), (4, (1, 2)), (5, (1, 2, 3, 4))])
def test_members_reachable_by_peers_need_not_be_started(count: int, away: tuple[int, ...]) -> None:
    told = _told(_answers(count, away=away))
    assert [line for line in told if line.startswith("error")] == []
    assert [line.split(":")[0] for line in told[: len(away)]] == [
        f"warning member n{node}" for node in away
    ]
    assert "start" not in " ".join(told)


def test_a_member_that_takes_no_more_clients_needs_more_open_files() -> None:
    (told,) = _told(_answers(3, away=[2], error=FROZEN))
    assert "it is not accepting new clients, so raise its limit of open files" in told


def test_a_frozen_member_is_distinguished_from_one_that_does_not_run() -> None:
    first, second = _told(_answers(3, dead=[3], error=FROZEN))
    assert (
        "this is n3, last heard 12 s ago. Its machine accepts connections, but the process does"
        " not respond" in first
    )
    assert second.startswith("warning cluster: n3 does not answer; if one more member is lost")


def test_lost_majority_is_reported_with_the_missing_members() -> None:
    told = _told(_answers(3, dead=[1, 2], leaderless=[3]))
    assert (
        "error cluster: there has been no leader for 1 min: the cluster cannot serve writes or"
        " reads" in told
    )
    assert (
        "error cluster: 1 of 3 voters answer; 2 are needed: start n1 and n2, or fix the network"
        " if they are running" in told
    )
    assert "replace" not in " ".join(told)


def test_cluster_split_in_half_is_reported() -> None:
    across = _both((1, 3), (1, 4), (2, 3), (2, 4))
    told = _told(_answers(4, deaf=across, leaderless=[1, 2, 3, 4]))
    assert (
        "error members n3 and n4: are cut off from n1 and n2 for 12 s; there is no leader"
        in told[0]
    )
    assert any("2 of 4 voters answer; 3 are needed" in line for line in told)


def test_lost_packets_are_reported_with_the_links_and_their_share() -> None:
    assert _told(_answers(3, lossy=[(1, 2), (3, 1)])) == [
        "warning network: packets are lost between n1 and n2 (20%), n1 and n3 (20%): writes are"
        " delayed by retransmissions. Check cables, switches and their load"
    ]


def test_a_broken_link_is_not_also_a_lossy_one() -> None:
    assert len(_told(_answers(3, deaf=_both((2, 3)), lossy=[(2, 3)]))) == 1


def test_a_member_that_has_just_started_has_heard_nobody_yet() -> None:
    members = list(_answers(3))
    new = members[2].status
    assert new is not None
    silent = tuple(PeerStatus(peer.node) for peer in new.peers)
    members[2] = Member("c3", status(3, members=new.members, peers=silent, standing_ms=900))
    assert _told(iter(members)) == []


def test_a_member_without_a_link_to_the_leader_is_neither_stuck_nor_of_another_opinion() -> None:
    *others, third = _answers(3, deaf=_both((1, 3)), leaderless=[3])
    assert third.status is not None
    members = (*others, Member("c3", replace(third.status, applied_index=1)))
    (found,) = cluster_findings(members, ClusterFacts(later=members))
    assert found.text.startswith("n1 and n3 have had no contact with each other")


@pytest.mark.parametrize(("silent_ms", "said"), [(900, "does not answer"), (50, "n3 is running")])
def test_a_member_runs_only_if_it_was_heard_since_its_connection_broke(
    silent_ms: int, said: str
) -> None:
    def seen(member: Member) -> Member:
        if member.status is None:
            return member
        lost = PeerStatus(3, silent_ms, connected=False, since_ms=800)
        peers = tuple(lost if peer.node == 3 else peer for peer in member.status.peers)
        return Member(member.endpoint, replace(member.status, peers=peers))

    assert said in _told(map(seen, _answers(3, away=[3])))[0]
