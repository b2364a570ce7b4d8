"""When the time to replay the log makes a snapshot due."""

import pytest

from coord.node.state.replay_time import ReplayTime
from coord.protocol.requests import Put
from simulation.cluster.harness.feed import Feed


def _first_due_s(replay: ReplayTime, feed: Feed, busy_ms: float) -> int | None:
    for second in range(1, 200):
        replay.spent_ms += busy_ms
        replay.tick(1000.0 * second)
        if replay.is_due(feed.store.footprint, is_packed=False):
            return second
    return None


@pytest.mark.parametrize(("limit_ms", "due_s"), [(1_000, 50), (0, None)])
def test_a_small_store_is_saved_when_the_limit_is_reached(limit_ms: int, due_s: int | None) -> None:
    assert _first_due_s(ReplayTime(limit_ms), Feed(), 20.0) == due_s


def test_a_busy_member_with_a_large_store_waits_until_it_has_time() -> None:
    feed, value = Feed(), bytes(1_000_000)
    feed.many(*[Put(b"%d" % number, value) for number in range(150)])  # a second to save
    assert _first_due_s(ReplayTime(1_000), feed, 900.0) == 28
    assert _first_due_s(ReplayTime(1_000), feed, 500.0) == 51  # it shares a processor with others
    after_a_burst = ReplayTime(1_000)
    after_a_burst.spent_ms = 5_000
    assert _first_due_s(after_a_burst, feed, 0.0) == 7
    after_a_burst.restart()
    assert _first_due_s(after_a_burst, feed, 0.0) is None


def test_snapshots_on_a_slow_disk_do_not_follow_each_other_without_pause() -> None:
    replay, footprint = ReplayTime(1_000), Feed().store.footprint
    replay.tick(1_000.0)
    replay.restart()
    replay.spent_ms = 2_000
    replay.tick(61_000.0)
    replay.ended()
    replay.tick(300_000.0)
    assert not replay.is_due(footprint, is_packed=False)
    replay.tick(301_000.0)
    assert replay.is_due(footprint, is_packed=False)


def test_short_lulls_between_loads_start_no_snapshot() -> None:
    feed, value = Feed(), bytes(100_000)
    feed.many(*[Put(b"%d" % number, value) for number in range(300)])
    replay, due = ReplayTime(1_000), []
    for second, busy_ms in enumerate([0, 900, 900, 0, 0, 0, 900, 0, 0, 0, 0, 0], 1):
        replay.spent_ms += busy_ms
        replay.tick(1000.0 * second)
        due.append(replay.is_due(feed.store.footprint, is_packed=False))
    assert due == [False] * 11 + [True]


@pytest.mark.parametrize(("per_second", "is_due"), [(300, True), (30_000, False)])
def test_a_member_that_serves_many_reads_or_renewals_is_not_quiet(per_second, is_due) -> None:
    feed, value = Feed(), bytes(100_000)
    feed.many(*[Put(b"%d" % number, value) for number in range(300)])
    replay = ReplayTime(1_000)
    replay.spent_ms = 2_000
    for second in range(1, 20):
        replay.tick(1000.0 * second, per_second * second)
    assert replay.is_due(feed.store.footprint, is_packed=False) is is_due
