"""An idle member wakes only for heartbeats and checks, and is late for nothing."""

from itertools import pairwise

import pytest

from coord.protocol.frames import PROTOCOL_VERSION, Hello, WatchCreate
from coord.protocol.limits import ELECTION_TICKS, HEARTBEAT_TICKS, TICK_MS
from coord.protocol.requests import LeaseGrant, Put
from coord.raft.messages import Heartbeat
from simulation.cluster.harness.lone_node import LoneNode
from tests.coord.node.one_of_three import Follower, Leader


def sleep(lone: LoneNode, late_ms: float = 1) -> float:
    """Let the node sleep for as long as it wants, and a little more as poll() does."""
    slept_ms = lone.node.next_wake_ms() - lone.clock.now_ms() + late_ms
    lone.clock.advance(slept_ms)
    lone.settle()
    return slept_ms


def rested() -> LoneNode:
    lone = LoneNode()
    for _ in range(10):
        sleep(lone, 0)
    return lone


def test_a_member_without_peers_wakes_only_to_check_its_disk() -> None:
    lone, checks = rested(), []
    lone.storage.check = lambda *_: checks.append(lone.clock.now_ms())  # type: ignore[method-assign]
    assert [sleep(lone, 0) for _ in range(20)] == [1000] * 20
    assert len(checks) == 20


def test_an_idle_leader_with_peers_wakes_for_each_heartbeat() -> None:
    leader, slept_ms = Leader(), []
    node, clock = leader.node, leader.clock
    for _ in range(20):
        slept_ms.append(node.next_wake_ms() - clock.now_ms())
        clock.advance(slept_ms[-1])
        leader.settle()
    assert node.serves
    assert max(slept_ms) == HEARTBEAT_TICKS * TICK_MS


def test_a_greeting_does_not_keep_a_member_awake() -> None:
    lone = rested()
    lone.clock.advance(300)
    assert lone.ask(Hello(PROTOCOL_VERSION))
    assert not lone.node.expects_more
    assert sleep(lone, 0) == 700


def test_a_greeting_brings_no_slow_tick_forward_but_takes_one_along_that_is_due() -> None:
    lone, looks = rested(), []
    lone.node.parts.memory.check_members = lambda own, now_ms: looks.append(now_ms)  # type: ignore[method-assign]
    began_ms = lone.clock.now_ms()
    for pause_ms in (300, 300, 430):
        lone.clock.advance(pause_ms)
        assert lone.ask(Hello(PROTOCOL_VERSION))
    assert looks == [began_ms + 1030]


def test_a_write_is_followed_by_the_checks_of_a_slow_tick_before_a_long_sleep() -> None:
    lone = rested()
    lone.write(Put(b"k"))
    awake_ms = 0.0
    while (slept_ms := sleep(lone)) <= HEARTBEAT_TICKS * TICK_MS + 1 and awake_ms < 1000:
        awake_ms += slept_ms
    assert 5 * TICK_MS <= awake_ms <= 10 * TICK_MS


def test_a_sleeping_member_sends_progress_every_second() -> None:
    lone = rested()
    lone.clock.advance(300)
    lone.ask(WatchCreate(1, b"k", progress=True))
    sent_ms = []
    for _ in range(20):
        sleep(lone, 0)
        if lone.clients.take(b"route"):
            sent_ms.append(lone.clock.now_ms())
    assert {later - earlier for earlier, later in pairwise(sent_ms)} == {1000}
    assert sleep(lone, 0) == 1000  # the check of the disk has no wake-up of its own


def test_a_member_that_cannot_accept_connections_does_not_sleep_long() -> None:
    lone = rested()
    lone.node.accepts = lambda: False
    sleep(lone)
    assert sleep(lone) <= HEARTBEAT_TICKS * TICK_MS + 1


@pytest.mark.parametrize("ttl_ms", [1_000, 2_000, 5_000, 10_000])
def test_a_pause_during_a_sleep_leaves_a_lease_most_of_its_time(ttl_ms: int) -> None:
    lone = rested()
    lone.write(LeaseGrant(ttl_ms))
    granted_ms = lone.clock.now_ms()
    while lone.clock.now_ms() < granted_ms + 100:
        sleep(lone)
    lone.clock.advance(60_000)
    lone.write(Put(b"k"))
    store = lone.node.store
    assert (store.next_deadline_ms() or 0) - store.time_ms > 0.6 * ttl_ms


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
