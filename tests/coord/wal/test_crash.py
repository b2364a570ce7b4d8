"""Crashes, full disks and failed syncs at every single call to the disk.

Each script is run once to count its calls; then again and again, with a crash or fault at each of
them and different luck for what survives. After each the directory is opened and compared with a
plainly kept log: what was acknowledged must be there, and what is there must have been written.
"""

import contextlib
import errno
from collections.abc import Callable
from random import Random

import pytest

from coord.wal.interfaces import SnapshotSaved
from simulation.cluster.harness.log_driver import LogDriver, raw_snapshot
from simulation.cluster.harness.logs import OWNER, entry, meta, reopen, write
from simulation.cluster.machines.disk import SimulatedCrash, SimulatedDisk
from simulation.cluster.machines.storage import SimulatedStorage

Script = Callable[[LogDriver], None]


RAW_8 = raw_snapshot(meta(8, term=2), b"state of another ", b"member")
RAW_30 = raw_snapshot(meta(30, term=2), b"another state of another member")


def create(driver: LogDriver) -> None:
    driver.open()


def append(driver: LogDriver) -> None:
    driver.open()
    driver.write(write(1, entry(1, size_bytes=700), term=1, vote=22))
    driver.write(write(2, entry(2), entry(3)))
    driver.write(write(3, entry(2, term=2, size_bytes=600), term=2))


def rotate(driver: LogDriver) -> None:
    driver.open()
    for index in range(1, 8):
        driver.write(write(index, entry(index, size_bytes=500), term=index, vote=22))


def compact(driver: LogDriver) -> None:
    rotate(driver)
    driver.save(meta(3), b"one ", b"two")
    driver.write(write(8, entry(8, size_bytes=500)))
    driver.save(meta(8), b"three")
    driver.write(write(9, entry(9), term=9))


def install_keeping(driver: LogDriver) -> None:
    rotate(driver)
    driver.write(write(8, entry(8, term=2), entry(9, term=2)))
    driver.install(meta(8, term=2), RAW_8, keep_suffix=True)
    driver.write(write(9, entry(10), term=9))


def install_discarding(driver: LogDriver) -> None:
    rotate(driver)
    driver.save(meta(2), b"older")
    driver.write(write(8, entry(8), entry(9)))
    driver.install(meta(8, term=2), RAW_8, keep_suffix=False)
    driver.write(write(9, entry(9, term=9), term=9))


def install_ahead(driver: LogDriver) -> None:
    rotate(driver)
    if not driver.install(meta(30, term=2), RAW_30, keep_suffix=True):
        return
    driver.write(write(9, entry(31, term=9, size_bytes=900), term=9))
    driver.write(write(10, entry(32, term=9, size_bytes=900)))


def reopen_and_go_on(driver: LogDriver) -> None:
    compact(driver)
    assert driver.wal is not None
    driver.wal.close()
    driver.open()
    driver.write(write(10, entry(10, size_bytes=900)))


SCRIPTS = (
    create,
    append,
    rotate,
    compact,
    install_keeping,
    install_discarding,
    install_ahead,
    reopen_and_go_on,
)


def calls_of(script: Script) -> int:
    disk = SimulatedDisk()
    script(LogDriver(disk))
    return disk.calls


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
def test_a_crash_at_any_call_loses_nothing_acknowledged(script: Script) -> None:
    for call in range(1, calls_of(script) + 1):
        for seed in range(4):
            driver = LogDriver(SimulatedDisk())
            driver.disk.crash_at(call)
            with pytest.raises(SimulatedCrash):
                script(driver)
            driver.disk.crash(Random(f"{call}/{seed}").randint)
            driver.check()


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
def test_a_crash_while_recovering_from_a_crash_loses_nothing_acknowledged(script: Script) -> None:
    calls = calls_of(script)
    for seed in range(40):
        luck = Random(seed)
        driver = LogDriver(SimulatedDisk())
        driver.disk.crash_at(luck.randint(1, calls))
        with pytest.raises(SimulatedCrash):
            script(driver)
        driver.disk.crash(luck.randint)
        for again in range(1, 30):
            driver.disk.crash_at(again)
            with contextlib.suppress(SimulatedCrash):
                reopen(driver.disk)
            driver.disk.crash(luck.randint)
        driver.check()


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
def test_the_end_of_the_process_at_any_call_loses_nothing_acknowledged(script: Script) -> None:
    for call in range(1, calls_of(script) + 1):
        driver = LogDriver(SimulatedDisk())
        driver.disk.crash_at(call)
        with pytest.raises(SimulatedCrash):
            script(driver)
        driver.disk.kill()
        driver.check()


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
def test_an_io_error_at_any_call_is_raised_and_what_was_acknowledged_stays(script: Script) -> None:
    for call in range(1, calls_of(script) + 1):
        driver = LogDriver(SimulatedDisk())
        driver.disk.fail(call, errno.EIO)
        with pytest.raises(OSError, match="Input/output"):
            script(driver)
        driver.disk.kill()
        driver.disk.crash(Random(call).randint)
        driver.check()


@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EDQUOT])
@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
def test_a_disk_full_for_one_call_leaves_nothing_half_written(script: Script, error: int) -> None:
    for call in range(1, calls_of(script) + 1):
        driver = LogDriver(SimulatedDisk())
        driver.disk.fail(call, error)
        with contextlib.suppress(OSError):
            script(driver)
        driver.disk.kill()
        driver.disk.crash(Random(call).randint)
        driver.check()


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
def test_permanently_full_disk_raises_and_keeps_acknowledged_writes(
    script: Script,
) -> None:
    for call in range(1, calls_of(script) + 1):
        driver = LogDriver(SimulatedDisk())
        driver.disk.fail(call, errno.ENOSPC, forever=True)
        with contextlib.suppress(OSError):
            script(driver)
        driver.disk.kill()
        driver.disk.crash(Random(call).randint)
        driver.check()


def test_a_log_without_its_reserve_has_no_free_space_until_there_is_room_for_one() -> None:
    """A quota: the system calls space free that this user may not have."""
    disk = SimulatedDisk()
    storage = SimulatedStorage(disk, OWNER, lambda: None)
    storage.write(write(1, entry(1), term=1))
    storage.complete()
    assert storage.free_bytes() > 0
    disk.fail(1, errno.EDQUOT)
    storage.write(write(2, entry(2)))
    storage.complete()
    assert len(storage.poll()) == 2
    disk.fail(1, errno.EDQUOT)
    for _ in range(2):
        assert storage.free_bytes() == 0
        assert "reserve" not in disk.list()
        storage.complete()
    assert storage.free_bytes() > 0
    assert "reserve" in disk.list()


def test_a_node_starts_on_a_used_up_quota_by_giving_up_the_reserve() -> None:
    disk = SimulatedDisk()
    driver = LogDriver(disk)
    driver.open()
    driver.write(write(1, entry(1), term=1))
    disk.kill()
    before = disk.calls
    reopen(disk)
    writes = [at for at, call in enumerate(list(disk.trace)[before:], 1) if "write log" in call]
    disk.fail(writes[0], errno.EDQUOT)
    assert reopen(disk).entries == (entry(1),)


def test_a_full_disk_lets_the_write_under_way_end_by_giving_up_the_reserve() -> None:
    driver = LogDriver(SimulatedDisk())
    driver.open()
    driver.write(write(1, entry(1), term=1))
    assert "reserve" in driver.disk.list()
    driver.disk.capacity_bytes = sum(len(driver.disk.peek(n)) for n in driver.disk.list())
    driver.write(write(2, entry(2, size_bytes=700)))
    assert "reserve" not in driver.disk.list()
    driver.disk.kill()
    driver.check()


def test_a_reserve_that_did_not_fit_at_the_start_is_created_when_there_is_space() -> None:
    disk = SimulatedDisk()
    SimulatedStorage(disk, OWNER, lambda: None)
    reserve_bytes = len(disk.peek("reserve"))
    disk.capacity_bytes = sum(len(disk.peek(name)) for name in disk.list())
    disk.remove("reserve")
    disk.remove("reserve-created")
    storage = SimulatedStorage(disk, OWNER, lambda: None)
    assert storage.free_bytes() == disk.free_bytes()
    storage.complete()
    assert "reserve" not in disk.list()
    disk.capacity_bytes += 3 * reserve_bytes
    storage.free_bytes()
    storage.complete()
    assert len(disk.peek("reserve")) == reserve_bytes


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_a_restart_remembers_that_the_reserve_is_borrowed(is_upgraded):
    disk = SimulatedDisk()
    storage = SimulatedStorage(disk, OWNER, lambda: None)
    if is_upgraded:
        disk.remove("reserve-created")
        storage = SimulatedStorage(disk, OWNER, lambda: None)
    reserve_bytes = len(disk.peek("reserve"))
    disk.capacity_bytes -= disk.free_bytes()
    storage.make_room()
    storage.complete()
    disk.kill()
    storage = SimulatedStorage(disk, OWNER, lambda: None)
    assert storage.has_used_reserve
    disk.capacity_bytes += 2 * reserve_bytes
    storage.free_bytes()
    storage.complete()
    assert not storage.has_used_reserve


def test_borrowing_the_reserve_always_gives_a_snapshot_more_room():
    disk = SimulatedDisk()
    storage = SimulatedStorage(disk, OWNER, lambda: None)
    reserve_bytes = len(disk.peek("reserve"))
    disk.capacity_bytes -= disk.free_bytes() - (reserve_bytes - 1)
    before = storage.free_bytes()
    storage.make_room()
    storage.complete()
    assert before + reserve_bytes // 2 <= storage.free_bytes() < disk.free_bytes()


def test_a_reserve_that_a_crash_has_left_empty_is_made_again() -> None:
    disk = SimulatedDisk()
    SimulatedStorage(disk, OWNER, lambda: None)
    reserve_bytes = len(disk.peek("reserve"))
    disk.open("reserve").truncate(0)
    SimulatedStorage(disk, OWNER, lambda: None)
    assert len(disk.peek("reserve")) == reserve_bytes > 0


@pytest.mark.parametrize("is_last_byte_taken", [True, False])
def test_a_snapshot_gets_the_reserve_only_if_not_even_a_small_one_fits(
    is_last_byte_taken: bool,
) -> None:
    disk = SimulatedDisk()
    storage = SimulatedStorage(disk, OWNER, lambda: None)
    storage.write(write(1, entry(1), term=1))
    storage.complete()
    storage.poll()
    reserve_bytes = len(disk.peek("reserve"))
    disk.capacity_bytes -= disk.free_bytes() - (0 if is_last_byte_taken else reserve_bytes // 4)
    saved = []
    for _ in range(2):
        storage.save_chunk(meta(1), bytes(reserve_bytes // 3), last=True)
        storage.complete()
        saved += [each.size_bytes > 0 for each in storage.poll() if type(each) is SnapshotSaved]
    assert saved == [False, is_last_byte_taken]
    assert ("reserve" in disk.list()) is not is_last_byte_taken


def test_without_space_and_reserve_a_write_fails_and_leaves_the_log_as_it_was() -> None:
    driver = LogDriver(SimulatedDisk())
    driver.open()
    driver.write(write(1, entry(1), term=1))
    driver.disk.capacity_bytes = sum(len(driver.disk.peek(n)) for n in driver.disk.list())
    with pytest.raises(OSError, match="No space"):
        driver.write(write(2, entry(2, size_bytes=5000)))
    driver.disk.kill()
    found = reopen(driver.disk)
    assert found.entries == (entry(1),)
    assert found.note == ""
