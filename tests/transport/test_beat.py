"""Periodic work shares wake-ups, and is never later than its period."""

from coord.transport.beat import next_beat_ms


def test_timers_that_start_at_different_times_fire_together():
    assert {next_beat_ms(now_ms, 1000) for now_ms in (7000, 7000.1, 7500, 7999.9)} == {8000}


def test_a_longer_period_shares_the_beat():
    assert [next_beat_ms(8300, period_ms) for period_ms in (2000, 10_000)] == [10_000, 10_000]
