"""What a node says of its machine: how fast room goes, how slow its disk is."""

from coord.monitoring.histogram import Histogram, doubling
from coord.node.membership.vitals import Vitals

MINUTE_MS = 60_000


def test_room_that_goes_is_told_after_five_minutes_and_not_before() -> None:
    vitals = Vitals()
    for minute in range(5):
        vitals.note(minute * MINUTE_MS, 10_000_000 - 600_000 * minute)
    assert vitals.shrinks_bytes_s(4 * MINUTE_MS) == 0
    vitals.note(5 * MINUTE_MS, 7_000_000)
    assert vitals.shrinks_bytes_s(5 * MINUTE_MS) == 10_000


def test_room_that_comes_back_is_no_trend() -> None:
    vitals = Vitals()
    vitals.note(0, 1_000)
    vitals.note(6 * MINUTE_MS, 2_000)
    assert vitals.shrinks_bytes_s(6 * MINUTE_MS) == 0


def _vitals() -> tuple[Vitals, Histogram]:
    vitals = Vitals()
    vitals.syncs = Histogram(doubling(0.001, 14))
    return vitals, vitals.syncs


def test_the_usual_write_is_told_and_only_lately() -> None:
    vitals, syncs = _vitals()
    assert vitals.sync_ms() == 0
    vitals.note(0, 0)
    for _ in range(100):
        syncs.observe(0.2)
    assert vitals.sync_ms() == 256
    vitals.note(5_000, 0)
    assert vitals.sync_ms() == 256
    vitals.note(11_000, 0)
    syncs.observe(0.003)
    syncs.observe(0.003)
    syncs.observe(0.9)
    assert vitals.sync_ms() == 4


def test_a_disk_that_becomes_slow_is_noticed_in_ten_seconds_and_no_longer_than_it_is() -> None:
    vitals, syncs = _vitals()
    told: list[str] = []
    vitals.report = lambda event, _fields: told.append(event)
    slow = []
    for second in range(60):
        vitals.note(1_000 * second, 0)
        # Thousands of fast writes before must not hide a few slow ones.
        for took_s in (0.5, 0.5) if 20 <= second < 40 else (0.001,) * 500:
            syncs.observe(took_s)
        slow.append(vitals.slow_since_ms is not None)
    assert 20 < slow.index(True) <= 31
    assert 40 < len(slow) - slow[::-1].index(True) <= 51
    assert told == ["disk is slow", "disk is fast again"]


def test_a_disk_that_completes_no_write_is_slow() -> None:
    vitals, _ = _vitals()
    vitals.syncing_ms = lambda: 3_000.0
    vitals.note(1_000, 0)
    assert vitals.sync_ms() == 3_000
    assert vitals.slow_since_ms == 1_000
