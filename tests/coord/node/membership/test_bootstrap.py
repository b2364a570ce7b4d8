"""Who comes to a cluster, and who must wait or is turned away, over a network in memory."""

from collections.abc import Mapping
from typing import Any

import pytest

from coord.node.membership.bootstrap import ASK_THE_LEADER, Bootstrap, JoinOptions
from coord.node.peers import Introduce, JoinDecision, JoinReply, peer_frames
from coord.process.clock import ManualClock
from coord.protocol.levels import FEATURE_LEVEL
from coord.raft.messages import Heartbeat, Member
from coord.wal.origin import Origin

FIRST = {"n1": "a1", "n2": "a2", "n3": "a3"}


class Street:
    """Newcomers at their addresses, and every message they send."""

    def __init__(self) -> None:
        self.clock = ManualClock(1_000.0)
        self.houses: dict[str, _Peers] = {}
        self.arrivals: dict[str, Bootstrap] = {}
        self.reports: list[str] = []
        self.numbers = iter(range(100, 200))

    def come(self, name: str, first: Mapping[str, str] = FIRST, **told: Any) -> Bootstrap:
        """Let somebody with a new folder come; a second time under a name means a lost disk."""
        address = first.get(name, f"a-{name}")
        newcomer = JoinOptions(
            name=name,
            address=address,
            token="t",
            first_members=first,
            join=told.pop("join", ()),
            listen_ms=told.pop("listen_ms", 0.0),
            unix_ms=told.pop("unix_ms", 0),
            starts_from_clock=told.pop("starts_from_clock", False),
        )
        origin = Origin(next(self.numbers), name, "t", **told)
        peers = self.houses[address] = _Peers(self)
        self.arrivals[name] = Bootstrap(
            newcomer, origin, peers, self.clock, lambda low, high: 7_000,
            lambda event, fields: self.reports.append(f"{event} {dict(fields)}"),
        )  # fmt: skip
        return self.arrivals[name]

    def pass_ms(self, duration_ms: int) -> None:
        for _ in range(duration_ms // 10):
            self.clock.advance(10.0)
            for bootstrap in self.arrivals.values():
                if bootstrap.origin is None:
                    bootstrap.turn()

    def say(self, address: str, frame: Any) -> None:
        self.houses[address].inbox.append(peer_frames.encode(frame))


class _Peers:
    def __init__(self, street: Street) -> None:
        self.inbox: list[bytes] = []
        self.street = street
        self.addresses: dict[int, str] = {}

    def set_peers(self, addresses: dict[int, str]) -> None:
        self.addresses = addresses

    def send(self, to: int, payload: bytes) -> bool:
        house = self.street.houses.get(self.addresses[to])
        if house is not None:
            house.inbox.append(payload)
        return house is not None

    def receive(self, most: int) -> list[bytes]:
        taken, self.inbox = self.inbox[:most], self.inbox[most:]
        return taken

    def close(self) -> None:
        pass


def reply(to: int, verdict: JoinDecision, detail: str = "", **more: Any) -> JoinReply:
    return JoinReply(9, to, 1, 3, verdict, detail, **more)


def test_the_first_member_by_name_makes_the_cluster_once_all_are_there() -> None:
    street = Street()
    founder, other = street.come("n1"), street.come("n2")
    street.pass_ms(20_000)
    assert founder.origin is None
    assert other.origin is None
    assert any("n3 at a3" in line for line in street.reports)
    street.come("n3")
    street.pass_ms(2_000)
    assert founder.origin is not None
    assert founder.origin.is_founder
    assert founder.origin.cluster == 7_000
    assert [member.name for member in founder.origin.members] == ["n1", "n2", "n3"]
    assert other.origin is None  # until the founder, a node by now, answers its knock


def test_followers_replace_the_reason_of_the_leader_only_once_that_is_old() -> None:
    street = Street()
    newcomer = street.come("n4", {}, join=("a1",))
    street.say("a-n4", reply(100, JoinDecision.WAIT, "too many learners"))
    for shown in ("too many learners", ASK_THE_LEADER):
        street.say("a-n4", reply(100, JoinDecision.WAIT, ASK_THE_LEADER))
        street.pass_ms(4_000)
        assert newcomer.waits_for == shown


def test_a_lone_first_member_waits_for_nobody() -> None:
    founder = Street().come("n1", {"n1": "a1"})
    assert founder.origin is not None


def test_node_with_different_initial_members_is_reported() -> None:
    street = Street()
    street.come("n1", {"n1": "a1", "n2": "a2"})
    street.come("n2", {"n1": "a1", "n2": "a2", "n3": "a3"})
    street.pass_ms(5_000)
    assert street.arrivals["n1"].origin is None
    assert any(
        "n2, which has different initial members (n1, n2, n3)" in line for line in street.reports
    )


def test_members_restored_from_different_snapshots_make_no_cluster() -> None:
    street = Street()
    street.come("n1", {"n1": "a1", "n2": "a2"}, seed="one")
    street.come("n2", {"n1": "a1", "n2": "a2"}, seed="two")
    street.pass_ms(5_000)
    assert street.arrivals["n1"].origin is None
    assert any("restored from another snapshot" in line for line in street.reports)


def test_stale_join_request_from_an_admitted_member_is_ignored() -> None:
    street = Street()
    two = {"n1": "a1", "n2": "a2"}
    street.come("n1", two)
    street.come("n2", two)
    street.arrivals["n2"].turn()
    late = list(street.houses["a1"].inbox)
    del street.arrivals["n2"]
    founder = street.come("n1", two)  # its disk was replaced
    street.houses["a1"].inbox += late
    street.pass_ms(5_000)
    assert founder.origin is None


def test_welcome_reply_completes_the_join() -> None:
    street = Street()
    bootstrap = street.come("n2")
    members = (Member(5, "n1", "a1"), Member(100, "n2", "a2"))
    street.say("a2", reply(99, JoinDecision.REFUSED, "for whoever was here before"))
    street.pass_ms(100)
    assert not bootstrap.refusal
    street.say("a2", reply(100, JoinDecision.WELCOME, members=members))
    street.pass_ms(100)
    assert bootstrap.origin is not None
    assert (bootstrap.origin.cluster, bootstrap.origin.is_founder) == (9, False)
    assert bootstrap.origin.members == members


def test_a_refusal_says_what_helps() -> None:
    street = Street()
    bootstrap = street.come("n2")
    street.say("a2", reply(100, JoinDecision.REFUSED, "coord member replace n2"))
    street.pass_ms(100)
    assert bootstrap.refusal == "coord member replace n2"


def test_doubted_join_becomes_a_refusal_unless_a_wait_reply_follows() -> None:
    street = Street()
    bootstrap = street.come("n2")
    street.say("a2", reply(100, JoinDecision.DOUBTED, "a member already"))
    street.pass_ms(2_000)
    assert not bootstrap.refusal
    street.say("a2", reply(100, JoinDecision.WAIT))
    street.pass_ms(5_000)
    assert not bootstrap.refusal
    street.say("a2", reply(100, JoinDecision.DOUBTED, "a member already"))
    street.pass_ms(3_100)
    assert bootstrap.refusal == "a member already"


def test_older_members_are_distinguished_from_silent_ones() -> None:
    street = Street()
    bootstrap = street.come("n2")
    street.say("a2", Heartbeat(9, 2, 1, 3, 0, 0))
    street.say("a2", Introduce(9, 2, 1, 3, "n1", "c1"))
    street.pass_ms(3_100)
    assert "runs an older version" in bootstrap.refusal


def test_moved_member_is_contacted_at_its_announced_address() -> None:
    street = Street()
    bootstrap = street.come("n2")
    street.houses["moved"] = _Peers(street)
    street.say("a2", Introduce(9, 2, 1, 3, "n1", "c1", "moved", FEATURE_LEVEL))
    street.pass_ms(3_100)
    assert not bootstrap.refusal
    assert street.houses["moved"].inbox


def test_joiner_discovers_unconfigured_members() -> None:
    street = Street()
    bootstrap = street.come("n4", {}, join=("a1",))
    street.houses["a2"] = _Peers(street)
    street.say("a-n4", reply(100, JoinDecision.WAIT, members=(Member(2, "n2", "a2"),)))
    street.pass_ms(200)
    assert bootstrap.origin is None
    assert street.houses["a2"].inbox


def test_sole_initial_member_first_listens_for_an_existing_cluster() -> None:
    street = Street()
    street.houses["a2"] = _Peers(street)
    bootstrap = street.come("n1", {"n1": "a1"}, listen_ms=2_000.0)
    street.pass_ms(1_500)
    assert bootstrap.origin is None
    street.say("a1", Introduce(9, 1, 5, 3, "n2", "c2", "a2", FEATURE_LEVEL))
    street.pass_ms(5_000)
    assert bootstrap.origin is None
    assert street.houses["a2"].inbox  # it knocks where the other says it is
    street.say("a1", reply(100, JoinDecision.REFUSED, "coord member replace n1"))
    street.pass_ms(100)
    assert bootstrap.refusal == "coord member replace n1"


def test_sole_initial_member_bootstraps_if_no_peer_contacts_it() -> None:
    street = Street()
    bootstrap = street.come("n1", {"n1": "a1"}, listen_ms=2_000.0)
    street.pass_ms(2_200)
    assert bootstrap.origin is not None


@pytest.mark.parametrize("hearer", ["a1", "a3"])
def test_emptied_initial_members_create_no_second_cluster_after_growth(
    hearer: str,
) -> None:
    street = Street()
    founder, *_ = [street.come(name, listen_ms=2_000.0) for name in FIRST]
    street.pass_ms(1_500)
    street.say(hearer, Introduce(9, 1, 5, 3, "n4", "c4", "a4", FEATURE_LEVEL))
    street.pass_ms(20_000)
    assert founder.origin is None
    assert any("n4, a member of a running cluster" in line for line in street.reports)


def test_later_members_that_an_answer_lists_count_like_those_that_call() -> None:
    street = Street()
    founder, *_ = [street.come(name, listen_ms=2_000.0) for name in FIRST]
    street.say("a1", reply(100, JoinDecision.WAIT, members=(Member(5, "n4", "a4"),)))
    street.pass_ms(20_000)
    assert founder.origin is None


def test_a_first_member_that_has_called_does_not_count_once_it_is_empty_too() -> None:
    street = Street()
    founder = street.come("n1")
    street.say("a1", Introduce(9, 1, 5, 3, "n2", "c2", "a2", FEATURE_LEVEL))
    street.pass_ms(100)
    street.come("n2")
    street.come("n3")
    street.pass_ms(1_000)
    assert founder.origin is not None


def test_restored_members_make_their_cluster_even_if_a_later_member_still_runs() -> None:
    street = Street()
    founder, *_ = [street.come(name, seed="one", listen_ms=2_000.0) for name in FIRST]
    street.say("a1", Introduce(9, 1, 5, 3, "n4", "c4", "a4", FEATURE_LEVEL))
    street.pass_ms(1_000)
    assert founder.origin is not None


@pytest.mark.parametrize(("of_third", "agreed"), [(5, 9_000), (20_000, 20_000), (0, 0)])
def test_restored_members_agree_on_the_highest_revision(of_third: int, agreed: int) -> None:
    street = Street()
    founder = street.come("n1", seed="s", start_revision=5, unix_ms=2)
    other = street.come("n2", seed="s", start_revision=5, unix_ms=9)
    street.come("n3", seed="s", start_revision=of_third)
    street.pass_ms(2_000)
    street.say("a2", reply(101, JoinDecision.WELCOME, is_founder=True, start_revision=agreed))
    street.pass_ms(10)
    assert [each.origin and each.origin.start_revision for each in (founder, other)] == [agreed] * 2


@pytest.mark.parametrize("saved", [0, 2 * 10**12])
def test_new_members_and_those_restored_from_them_start_at_a_short_revision(saved: int) -> None:
    street = Street()
    options = {"seed": "s", "start_revision": saved} if saved else {"starts_from_clock": True}
    founder, *_ = [street.come(name, unix_ms=1_800_000_000_000, **options) for name in FIRST]
    street.pass_ms(2_000)
    assert founder.origin is not None
    assert founder.origin.start_revision == 7_554_880_000_000


@pytest.mark.parametrize("restored", ["n1", "n3"])
def test_the_only_restored_member_creates_the_cluster_and_expects_the_others(restored: str) -> None:
    street = Street()
    for name in FIRST:
        assert all(each.origin is None for each in street.arrivals.values())
        is_restored = name == restored
        street.come(name, seed="one" * is_restored, start_revision=5 * is_restored, unix_ms=9)
        street.pass_ms(2_000)
    (origin,) = (each.origin for each in street.arrivals.values() if each.origin)
    assert (origin.name, origin.seed, origin.start_revision) == (restored, "one", 9_000)
    assert {m.name: bool(m.node) for m in origin.members} == {n: n == restored for n in FIRST}


def test_two_restored_members_and_an_empty_one_create_no_cluster() -> None:
    street = Street()
    arrivals = [street.come("n1", seed="one"), street.come("n2", seed="one"), street.come("n3")]
    street.pass_ms(5_000)
    assert [each.origin for each in arrivals] == [None] * 3


@pytest.mark.parametrize(("last_can", "revision"), [(True, 7_554_880_001_800), (False, 0)])
def test_an_empty_cluster_starts_from_the_latest_clock_if_all_members_can(
    last_can: bool, revision: int
) -> None:
    street = Street()
    founder = street.come("n1", unix_ms=1_800_000_000_007, starts_from_clock=True)
    street.come("n2", unix_ms=1_800_000_000_009, starts_from_clock=True)
    street.come("n3", unix_ms=1_800_000_000_008, starts_from_clock=last_can)
    street.pass_ms(1_000)
    assert founder.origin is not None
    assert founder.origin.start_revision == revision
