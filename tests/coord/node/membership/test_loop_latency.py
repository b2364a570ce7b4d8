"""The longest turn of late."""

from coord.node.membership.loop_latency import LoopLatency


def test_the_longest_turn_is_remembered_for_a_minute_and_forgotten_after_two() -> None:
    turns = LoopLatency()
    turns.record(5.0, 1_000.0)
    turns.record(90.0, 2_000.0)
    turns.record(7.0, 3_000.0)
    assert turns.longest_ms == 90.0
    turns.record(8.0, 62_000.0)
    assert turns.longest_ms == 90.0
    turns.record(6.0, 123_000.0)
    assert turns.longest_ms == 8.0


def test_after_a_long_silence_nothing_old_counts() -> None:
    turns = LoopLatency()
    turns.record(90.0, 1_000.0)
    turns.record(1.0, 500_000.0)
    assert turns.longest_ms == 1.0
