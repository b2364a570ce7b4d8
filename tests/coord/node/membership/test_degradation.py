"""When a member considers itself unable to do some of its work, and when it is over."""

from coord.node.membership.degradation import DegradationDetector
from coord.node.peers import Degradation
from coord.node.settings import NodeSettings
from coord.protocol.ids import ClusterId, NodeId
from tests.coord.node.one_of_three import Leader

_NONE = Degradation(0)
_LOW, _FULL = Degradation.LOW_SPACE, Degradation.LOW_SPACE | Degradation.NO_SPACE
_TICK_MS = 20


def _degradation(reserve_bytes: int = 100) -> DegradationDetector:
    return DegradationDetector(
        NodeSettings(
            cluster=ClusterId(1),
            node=NodeId(1),
            name="n1",
            client_address="tcp://h:1",
            members={1: ("n1", "tcp://h:2")},
            disk_reserve_bytes=reserve_bytes,
        )
    )


def test_space_runs_low_then_out_and_each_ends_with_one_more_reserve() -> None:
    troubles = _degradation()
    told = []
    for free_bytes in (200, 199, 100, 99, 199, 200, 299, 300):
        troubles.check_space(free_bytes)
        told.append(troubles.now)
    assert told == [_NONE, _LOW, _LOW, _FULL, _FULL, _LOW, _LOW, _NONE]


def test_the_disk_is_full_until_the_log_has_its_reserve_file_back() -> None:
    troubles = _degradation()
    troubles.check_space(1000, has_used_log_reserve=True)
    assert troubles.now == _FULL
    assert troubles.has_disk_reserve  # workers can still store their results
    troubles.check_space(1000)
    assert troubles.now == _NONE


def test_a_lowered_reserve_grows_with_the_store_up_to_the_default():
    mib = 2**20
    for configured, store, needed in ((16, 20, 16), (16, 80, 40), (16, 900, 64), (99, 900, 99)):
        troubles = _degradation(configured * mib)
        troubles.check_space(needed * mib, store_bytes=store * mib)
        assert troubles.now == _LOW
        troubles.check_space(needed * mib - 1, store_bytes=store * mib)
        assert troubles.now == _FULL


def test_without_a_reserve_no_space_is_too_little() -> None:
    troubles = _degradation(0)
    troubles.check_space(0, store_bytes=1000)
    assert troubles.now == _NONE


def _write(troubles: DegradationDetector, sync_ms: int, for_ms: int, from_ms: int = 0) -> None:
    """Write without a pause, each write taking `sync_ms`."""
    for now_ms in range(from_ms, from_ms + for_ms, _TICK_MS):
        durable = now_ms // sync_ms
        troubles.check_writes(durable + 1, durable, now_ms)


def test_a_disk_with_long_writes_is_slow_until_it_was_fast_for_half_a_minute() -> None:
    troubles = _degradation()
    _write(troubles, 500, 5_000)
    assert troubles.now == Degradation.SLOW_DISK
    _write(troubles, 10, 25_000, 5_000)
    assert troubles.now == Degradation.SLOW_DISK
    _write(troubles, 10, 6_000, 30_000)
    assert troubles.now == _NONE


def test_a_write_that_never_ends_makes_a_disk_slow_within_two_seconds() -> None:
    troubles = _degradation()
    for now_ms in range(0, 2_000, _TICK_MS):
        troubles.check_writes(1, 0, now_ms)
    assert troubles.now == Degradation.SLOW_DISK


def test_one_long_write_or_a_pause_of_the_process_is_no_slow_disk() -> None:
    troubles = _degradation()
    _write(troubles, 700, 700)
    _write(troubles, 10, 1_000, 700)
    troubles.check_writes(1_000, 999, 2_000)
    troubles.check_writes(1_000, 999, 60_000)
    troubles.check_writes(1_000, 1_000, 60_020)
    assert troubles.now == _NONE


def test_disks_of_100_ms_are_not_slow() -> None:
    troubles = _degradation()
    _write(troubles, 100, 60_000)
    assert troubles.now == _NONE


def test_refused_connections_count_for_ten_seconds() -> None:
    troubles = _degradation()
    troubles.check_connections(True, 0.0)
    assert troubles.now == _NONE
    troubles.check_connections(False, 1_000.0)
    troubles.check_connections(True, 10_999.0)
    assert troubles.now == Degradation.CROWDED
    troubles.check_connections(True, 11_000.0)
    assert troubles.now == _NONE


def test_memory_is_low_below_a_tenth_and_until_a_fifth_is_left() -> None:
    troubles = DegradationDetector(Leader().settings)
    for left_bytes, is_low in [(-1, False), (150, False), (99, True), (150, True), (200, False)]:
        troubles.check_memory(1_000, left_bytes)
        assert (Degradation.LOW_MEMORY in troubles.now) is is_low
