"""How a doctor asks members: clocks by what the question took, progress by a second look."""

import asyncio
from typing import Any

from coord.doctor.cluster_facts import ClockReading, find_cluster_facts
from coord.doctor.members import Member
from coord.errors import ErrorCode, Refused, error_from
from coord.protocol.requests import HashReply, MembersReply, StatusReply
from coord.testing.local import in_loop, settle
from coord.workers.testing.hand_timer import HandTimer
from simulation.jobs.harness.samples import status


class _Cluster:
    """A client whose members answer as they are told to; each question takes 100 ms."""

    def __init__(self, timer: HandTimer, *looks: tuple[StatusReply, ...]) -> None:
        self.timer = timer
        self.looks = list(looks)
        self.hashed: list[int] = []

    def now(self) -> dict[str, StatusReply]:
        return {f"c{each.node}": each for each in self.looks[0]}

    async def statuses(self, **_: Any) -> dict[str, StatusReply]:
        self.looks.pop(0)
        return self.now()

    async def status(self, endpoint: str | None = None, **_: Any) -> StatusReply:
        self.timer.advance(100)
        return self.now()[endpoint or "c1"]

    async def members(self, **_: Any) -> MembersReply:
        raise error_from(ErrorCode.NO_LEADER)

    async def hash_state(self, endpoint: str | None = None, **asked: Any) -> HashReply:
        self.hashed.append(asked["revision"])
        if endpoint == "c3":
            raise Refused("compacted", ErrorCode.COMPACTED)
        return HashReply(7, 50, b"x", 0 if endpoint == "c2" else asked["revision"])


def _seen(cluster: _Cluster) -> tuple[Member, ...]:
    return tuple(Member(endpoint, each) for endpoint, each in cluster.now().items())


@in_loop
async def test_clock_is_compared_at_the_midpoint_of_the_request() -> None:
    timer = HandTimer()
    now = timer.now_unix_ms()
    cluster = _Cluster(timer, (status(1, unix_ms=now + 5_050), status(2)))
    facts = await find_cluster_facts(cluster, _seen(cluster), timer)
    assert facts.clocks == {"n1": ClockReading(5_000, 50)}
    assert facts.listed == facts.later == ()


@in_loop
async def test_members_are_compared_at_a_revision_all_have_and_only_with_their_like() -> None:
    timer = HandTimer()
    cluster = _Cluster(timer, (status(1), status(2), status(3, revision=40), status(4, cluster=9)))
    facts = await find_cluster_facts(cluster, _seen(cluster), timer)
    assert cluster.hashed == [40, 40, 40]
    assert list(facts.hashes) == ["n1"], "an older version is not"
    assert list(facts.unhashed) == ["n3"], "nor is one without that revision"


@in_loop
async def test_very_many_keys_are_compared_on_demand_only() -> None:
    timer = HandTimer()
    cluster = _Cluster(timer, (status(1, keys=3_000_000), status(2)))
    assert (await find_cluster_facts(cluster, _seen(cluster), timer)).keys_not_compared == 3_000_000
    assert cluster.hashed == []
    facts = await find_cluster_facts(cluster, _seen(cluster), timer, compare_all=True)
    assert facts.keys_not_compared == 0
    assert len(cluster.hashed) == 2


@in_loop
async def test_lagging_member_is_rechecked_and_a_stalled_one_twice() -> None:
    timer = HandTimer()
    behind = (status(1), status(2, applied_index=60))
    cluster = _Cluster(timer, behind, behind, (status(1), status(2, applied_index=99)))
    finding = asyncio.create_task(find_cluster_facts(cluster, _seen(cluster), timer))
    await settle()
    timer.advance(1_000)
    await settle()
    assert not finding.done()
    timer.advance(4_000)
    later = (await finding).later
    assert [each.status.applied_index for each in later if each.status] == [100, 99]
