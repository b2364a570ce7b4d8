"""An idle member wakes once for each heartbeat, and is late for nothing."""

from coord.protocol.limits import ELECTION_TICKS, HEARTBEAT_TICKS, TICK_MS
from coord.protocol.requests import LeaseGrant
from coord.raft.messages import Heartbeat
from coord.simulation.cluster.harness.lone_node import LoneNode
from tests.coord.node.one_of_three import Follower


def sleep(lone: LoneNode) -> float:
    """Let the node sleep for as long as it wants, and a little more as poll() does."""
    slept_ms = lone.node.next_wake_ms() - lone.clock.now_ms() + 1
    lone.clock.advance(slept_ms)
    lone.settle()
    return slept_ms


def test_an_idle_leader_wakes_only_for_heartbeats() -> None:
    lone = LoneNode()
    assert [sleep(lone) for _ in range(30)][10:] == [HEARTBEAT_TICKS * TICK_MS] * 20


def test_a_lease_ends_within_a_tick_although_the_leader_sleeps() -> None:
    lone = LoneNode()
    for ttl_ms in range(10_000, 10_100, 25):
        lone.write(LeaseGrant(ttl_ms))
        lived_ms = 0.0
        while lone.node.store.lease_count and lived_ms < 2 * ttl_ms:
            lived_ms += sleep(lone)
        assert ttl_ms <= lived_ms <= ttl_ms + TICK_MS + 1


def test_an_idle_follower_campaigns_neither_earlier_nor_later() -> None:
    follower = Follower()
    node, clock = follower.node, follower.clock
    for _ in range(5):
        clock.advance(HEARTBEAT_TICKS * TICK_MS)
        follower.hear(Heartbeat(7, 1, 2, 1, 0, 0))
    heard_ms, wakes = clock.now_ms(), 0
    while node.leader and wakes < ELECTION_TICKS:
        clock.advance(node.next_wake_ms() - clock.now_ms())
        node.turn()
        wakes += 1
    assert (clock.now_ms() - heard_ms, wakes) == (ELECTION_TICKS * TICK_MS, 5)
