"""What a node says of its machine: how fast room goes, how slow its disk is."""

from typing import Any

from coord.monitoring.histogram import Histogram, doubling
from coord.node.membership.host_stats import HostStats
from coord.protocol.member_warnings import machine_warnings
from coord.protocol.requests import MachineStatus, Put
from simulation.cluster.harness.feed import Feed

MINUTE_MS = 60_000


def test_shrinking_disk_space_is_reported_only_after_five_minutes() -> None:
    host_stats = HostStats()
    for minute in range(5):
        host_stats.sample(minute * MINUTE_MS, 10_000_000 - 600_000 * minute)
    assert host_stats.shrinks_bytes_s(4 * MINUTE_MS) == 0
    host_stats.sample(5 * MINUTE_MS, 7_000_000)
    assert host_stats.shrinks_bytes_s(5 * MINUTE_MS) == 10_000


def test_recovered_disk_space_is_not_a_trend() -> None:
    host_stats = HostStats()
    host_stats.sample(0, 1_000)
    host_stats.sample(6 * MINUTE_MS, 2_000)
    assert host_stats.shrinks_bytes_s(6 * MINUTE_MS) == 0


def _host_stats() -> tuple[HostStats, Histogram]:
    host_stats = HostStats()
    host_stats.syncs = Histogram(doubling(0.001, 14))
    return host_stats, host_stats.syncs


def test_sync_time_reflects_typical_recent_writes() -> None:
    host_stats, syncs = _host_stats()
    assert host_stats.sync_ms() == 0
    host_stats.sample(0, 0)
    for _ in range(100):
        syncs.observe(0.2)
    assert host_stats.sync_ms() == 256
    host_stats.sample(5_000, 0)
    assert host_stats.sync_ms() == 256
    host_stats.sample(11_000, 0)
    syncs.observe(0.003)
    syncs.observe(0.003)
    syncs.observe(0.9)
    assert host_stats.sync_ms() == 4


def test_a_disk_that_becomes_slow_is_noticed_in_ten_seconds_and_no_longer_than_it_is() -> None:
    host_stats, syncs = _host_stats()
    told: list[str] = []
    host_stats.report = lambda event, _fields: told.append(event)
    slow = []
    for second in range(60):
        host_stats.sample(1_000 * second, 0)
        # Thousands of fast writes before must not hide a few slow ones.
        for took_s in (0.5, 0.5) if 20 <= second < 40 else (0.001,) * 500:
            syncs.observe(took_s)
        slow.append(host_stats.slow_since_ms is not None)
    assert 20 < slow.index(True) <= 31
    assert 40 < len(slow) - slow[::-1].index(True) <= 51
    assert told == ["disk is slow", "disk is fast again"]


def test_a_disk_that_completes_no_write_is_slow() -> None:
    host_stats, _ = _host_stats()
    host_stats.syncing_ms = lambda: 3_000.0
    host_stats.sample(1_000, 0)
    assert host_stats.sync_ms() == 3_000
    assert host_stats.slow_since_ms == 1_000


def _grown(megabytes: list[int]) -> MachineStatus:
    """Return the status after so many megabytes of keys were added in each minute."""
    host_stats, feed, value = HostStats(), Feed(), bytes(1_000_000)
    for minute, count in enumerate(megabytes):
        feed.many(*[Put(b"%d/%d" % (minute, number), value) for number in range(count)])
        host_stats.record_store(feed.store, minute * MINUTE_MS)
    return host_stats.describe(len(megabytes) * MINUTE_MS)


def test_keys_that_grow_steadily_are_a_trend_and_a_burst_is_not() -> None:
    assert round(_grown([6] * 8).keys_grow_bytes_s, -3) == 100_000
    burst = _grown([0, 0, 0, 50, 0, 0, 0, 0])
    assert (burst.keys_grow_bytes_s, burst.unpacked_keys) == (0, 50)
    assert burst.store_bytes // 1_000_000 == 50


def test_memory_shortage_is_predicted() -> None:
    def told(data_mib: int, **more: Any) -> str:
        machine = MachineStatus(
            memory_bytes=800 << 20, data_bytes=data_mib << 20, data_limit_bytes=1500 << 20, **more
        )
        return " ".join(machine_warnings(machine, 0.0))

    assert told(300, keys_grow_bytes_s=1_000) == ""
    assert "1,200 MiB more, enough for 3 h" in told(300, keys_grow_bytes_s=100_000)
    assert "holds 1,300 MiB of data, and the members' memory allows 1,500 MiB" in told(1300)
    assert "--unpacked-keys (900,000 keys" in told(1300, unpacked_keys=900_000)
    assert "only 50 MiB are left" in told(300, memory_left_bytes=50 << 20)
    assert told(1500, memory_alarm=1).startswith("refuses writes that need more memory. ")


def test_a_wait_for_the_processor_is_remembered_for_a_minute() -> None:
    host_stats = HostStats()
    host_stats.cpu_wait_ms = iter([1.0] + [2_401.0] * 30).__next__
    shares = []
    for now_ms in range(0, 90_000, 3_000):
        host_stats.sample(now_ms, 0)
        shares.append(host_stats.describe(now_ms).cpu_wait_share)
    assert (shares[1], shares[15], shares[25]) == (0.8, 0.8, 0.0)
