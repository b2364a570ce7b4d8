"""When the time to replay the log makes a snapshot due."""

import pytest

from coord.node.state.replay_time import ReplayTime

_MANY_KEYS = 5_000_000  # for which a busy member allows 25 s of replay


def _first_due_s(replay: ReplayTime, unpacked_keys: int, busy_ms: float) -> int | None:
    for second in range(1, 200):
        replay.spent_ms += busy_ms
        replay.tick(1000.0 * second)
        if replay.is_due(unpacked_keys):
            return second
    return None


@pytest.mark.parametrize(("limit_ms", "due_s"), [(1_000, 50), (0, None)])
def test_a_small_store_is_saved_when_the_limit_is_reached(limit_ms: int, due_s: int | None) -> None:
    assert _first_due_s(ReplayTime(limit_ms), 0, 20.0) == due_s


def test_a_busy_member_with_a_large_store_waits_until_it_has_time() -> None:
    assert _first_due_s(ReplayTime(1_000), _MANY_KEYS, 900.0) == 28
    assert (
        _first_due_s(ReplayTime(1_000), _MANY_KEYS, 500.0) == 50
    )  # it shares a processor with others
    after_a_burst = ReplayTime(1_000)
    after_a_burst.spent_ms = 5_000
    assert _first_due_s(after_a_burst, _MANY_KEYS, 0.0) == 7
    after_a_burst.restart()
    assert _first_due_s(after_a_burst, _MANY_KEYS, 0.0) is None


def test_snapshots_on_a_slow_disk_do_not_follow_each_other_without_pause() -> None:
    replay = ReplayTime(1_000)
    replay.tick(1_000.0)
    replay.restart()
    replay.spent_ms = 2_000
    replay.tick(61_000.0)
    replay.ended()
    replay.tick(120_000.0)
    assert not replay.is_due(0)
    replay.tick(121_000.0)
    assert replay.is_due(0)


def test_short_lulls_between_loads_start_no_snapshot() -> None:
    replay, due = ReplayTime(1_000), []
    for second, busy_ms in enumerate([0, 900, 900, 0, 0, 0, 900, 0, 0, 0, 0, 0], 1):
        replay.spent_ms += busy_ms
        replay.tick(1000.0 * second)
        due.append(replay.is_due(_MANY_KEYS))
    assert due == [False] * 11 + [True]


@pytest.mark.parametrize(("per_second", "is_due"), [(300, True), (30_000, False)])
def test_a_member_that_serves_many_reads_or_renewals_is_not_quiet(per_second, is_due) -> None:
    replay = ReplayTime(1_000)
    replay.spent_ms = 2_000
    for second in range(1, 20):
        replay.tick(1000.0 * second, per_second * second)
    assert replay.is_due(_MANY_KEYS) is is_due
