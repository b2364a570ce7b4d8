"""Whatever happens to the files of a member alone: all is there, or the damage is named."""

import errno
from random import Random

import pytest

from coord.errors import Corruption
from coord.wal.log import LogSettings
from coord.wal.salvage import salvage
from coord.wal.scrub import PASS_CHECKS
from coord.wal.segment import segment_name, segment_numbers
from coord.wal.wal import Wal
from coord.wal.watermark import WATERMARK_NAME
from simulation.cluster.faults import FileDamage
from simulation.cluster.harness.logs import (
    OWNER,
    TINY_FILES,
    entry,
    meta,
    reopen,
    save_snapshot,
    write,
)
from simulation.cluster.machines.damage import copy_of, damage
from simulation.cluster.machines.disk import SimulatedDisk

SEEDS = range(60)
FIRST = segment_name(1)


def append(wal, count):
    for _ in range(count):
        wal.log.append([write(1, entry(wal.log.last_index + 1, size_bytes=100), term=1)])


def lived(seed, harm):
    """Return a running log, what is durable in it, and the file that was then harmed."""
    luck, disk, other = Random(seed), SimulatedDisk(seed), SimulatedDisk(seed + 1)
    wal = Wal.open(disk, OWNER, TINY_FILES)
    append(Wal.open(other, OWNER, TINY_FILES), 30)
    append(wal, luck.randint(1, 30))
    copy = copy_of(other if harm is FileDamage.FOREIGN else disk)
    covered = luck.choice((0, luck.randint(1, wal.log.last_index)))
    if covered:
        save_snapshot(wal, meta(covered), b"state" * 300)
    append(wal, luck.randint(1, 15))
    durable = [entry(index + 1, size_bytes=100) for index in range(covered, wal.log.last_index)]
    return wal, durable, damage(disk, harm, luck, copy)


def start(disk):
    """Return the entries that a start finds; None if it is refused."""
    try:
        wal = Wal.open(disk, OWNER, TINY_FILES)
        wal.check()  # reads the snapshot, as a node does
    except Corruption:
        return None
    return list(wal.recovered.entries)


@pytest.mark.parametrize("harm", FileDamage)
def test_a_start_finds_everything_or_is_refused(harm):
    refused = 0
    for seed in SEEDS:
        wal, durable, name = lived(seed, harm)
        found = start(wal.disk)
        assert found in (None, durable), (seed, name)
        refused += found is None
    assert refused > len(SEEDS) // 2


@pytest.mark.parametrize("harm", FileDamage)
def test_a_running_log_names_every_file_that_would_prevent_its_next_start(harm):
    for seed in SEEDS:
        wal, _, name = lived(seed, harm)
        if start(lived(seed, harm)[0].disk) is None:
            with pytest.raises(Corruption, match=name):
                wal.check()
        else:
            wal.check()


@pytest.mark.parametrize("harm", FileDamage)
def test_salvaged_log_has_no_gap_and_its_loss_is_known(harm):
    salvaged = 0
    for seed in SEEDS:
        wal, durable, _ = lived(seed, harm)
        try:
            found = salvage(wal.disk)
        except Corruption:
            continue
        salvaged += 1
        indexes = range(found.image.base + 1, found.image.last_index + 1)
        assert found.image.entries == [entry(index, size_bytes=100) for index in indexes], seed
        assert found.reached_index == durable[-1].index, seed
    assert salvaged > len(SEEDS) // 2


def test_damage_before_the_mark_of_a_snapshot_is_called_damage_and_costs_nothing():
    disk = SimulatedDisk()
    wal = Wal.open(disk, OWNER, TINY_FILES)
    append(wal, 14)
    save_snapshot(wal, meta(13), b"state")
    append(wal, 1)
    assert segment_numbers(disk) == [2, 3]
    disk.flip(segment_name(2), 8 * 250)
    with pytest.raises(Corruption, match=r"2\.wal at 144: record \d+ is damaged"):
        reopen(disk)
    assert salvage(disk).image.last_index == 15


def test_data_is_verified_again_and_again_but_only_a_part_at_each_check():
    disk = SimulatedDisk()
    wal = Wal.open(disk, OWNER, LogSettings(reserve_bytes=0))
    append(wal, 1_000)
    for _ in range(PASS_CHECKS):
        wal.check()
    disk.flip(FIRST, 8 * (wal.log.end.last_record - 20))
    for _ in range(3):
        wal.check()
    with pytest.raises(Corruption, match="body of record 1000 "):
        wal.check()


def test_a_lack_of_descriptors_is_no_damage_but_an_unreadable_file_is():
    disk = SimulatedDisk()
    wal = Wal.open(disk, OWNER, TINY_FILES)
    disk.fail(1, errno.EMFILE)
    wal.check()
    disk.fail(1, errno.EIO)
    with pytest.raises(Corruption, match="identity: cannot be read"):
        wal.check()


def test_a_check_makes_the_high_water_mark_survive_a_power_loss():
    disk = SimulatedDisk()
    wal = Wal.open(disk, OWNER, TINY_FILES)
    older = disk.peek(FIRST)
    append(wal, 2)
    wal.check()
    disk.crash(lambda low, _high: low)
    disk.poke(FIRST, older)
    with pytest.raises(Corruption, match=r"was durable up to record 3 \(entry 2\)"):
        reopen(disk)


def test_a_lost_end_is_noticed_after_a_start_on_a_full_disk():
    disk = SimulatedDisk(1)
    append(Wal.open(disk, OWNER, TINY_FILES), 1)
    disk.kill()
    older_segment = disk.peek(FIRST)
    disk.capacity_bytes -= disk.free_bytes()
    wal = Wal.open(disk, OWNER, TINY_FILES)
    wal.log.append([write(1, entry(2))])  # fits into the space that the segment already has
    assert disk.free_bytes() == 0
    wal.check()
    disk.crash(lambda low, high: low)
    disk.poke(FIRST, older_segment)
    with pytest.raises(Corruption, match="was durable up to"):
        reopen(disk)


def test_a_folder_of_an_older_version_opens_unless_its_segment_is_too_short():
    disk = SimulatedDisk()
    append(Wal.open(disk, OWNER, TINY_FILES), 2)
    disk.erase(WATERMARK_NAME)
    found = reopen(disk)
    assert (len(found.entries), found.note) == (2, "")
    disk.erase(WATERMARK_NAME)
    disk.poke(FIRST, disk.peek(FIRST)[:300])
    with pytest.raises(Corruption, match="truncated"):
        reopen(disk)


def test_a_damaged_high_water_mark_is_reported_and_written_again():
    disk = SimulatedDisk()
    append(Wal.open(disk, OWNER, TINY_FILES), 2)
    disk.flip(WATERMARK_NAME, 200)
    assert reopen(disk).note.startswith("watermark: damaged")
    assert reopen(disk).note == ""
