"""The log and its recovery: what was written is found again, and nothing else."""

import errno

import attrs
import pytest

from coord.errors import Corruption
from coord.raft.messages import HardState
from coord.wal.record import padded
from coord.wal.segment import (
    HEAD_BYTES,
    segment_name,
    segment_number,
)
from coord.wal.wal import Wal
from simulation.cluster.harness.logs import (
    OWNER,
    TINY_FILES,
    entry,
    meta,
    reopen,
    save_snapshot,
    tear,
    write,
)
from simulation.cluster.machines.disk import SimulatedCrash, SimulatedDisk


def opened(disk: SimulatedDisk) -> Wal:
    return Wal.open(disk, OWNER, TINY_FILES)


def segments(disk: SimulatedDisk) -> list[str]:
    return [name for name in disk.list() if segment_number(name) is not None]


def filled(disk: SimulatedDisk, count: int) -> None:
    wal = opened(disk)
    for index in range(1, count + 1):
        wal.log.append([write(index, entry(index, size_bytes=100), term=1, vote=22, commit=index)])
    wal.close()


def test_a_new_directory_is_empty() -> None:
    recovered = reopen(SimulatedDisk())
    assert recovered.hard_state == HardState()
    assert recovered.snapshot is None
    assert recovered.entries == ()


def test_written_entries_are_recovered() -> None:
    disk = SimulatedDisk()
    wal = opened(disk)
    wal.log.append([write(1, entry(1), entry(2), term=3, vote=22), write(2, entry(3), term=3)])
    wal.close()
    recovered = reopen(disk)
    assert recovered.entries == (entry(1), entry(2), entry(3))
    assert recovered.hard_state == HardState(3, 0, 0)


def test_entries_replace_the_log_from_their_index_on() -> None:
    disk = SimulatedDisk()
    wal = opened(disk)
    wal.log.append([write(1, *(entry(index) for index in range(1, 6)))])
    wal.log.append([write(2, entry(3, term=2))])
    wal.close()
    assert reopen(disk).entries == (entry(1), entry(2), entry(3, term=2))


def test_the_log_continues_over_many_segments() -> None:
    disk = SimulatedDisk()
    filled(disk, 60)
    assert len(segments(disk)) > 3
    assert [found.index for found in reopen(disk).entries] == list(range(1, 61))


def test_opening_and_closing_changes_nothing() -> None:
    disk = SimulatedDisk()
    filled(disk, 20)
    first = reopen(disk)
    assert reopen(disk) == first


def test_a_record_larger_than_a_segment_has_one_to_itself() -> None:
    disk = SimulatedDisk()
    wal = opened(disk)
    wal.log.append([write(1, entry(1, size_bytes=5000))])
    wal.log.append([write(2, entry(2, size_bytes=5000))])
    wal.close()
    assert reopen(disk).entries == (entry(1, size_bytes=5000), entry(2, size_bytes=5000))


def test_a_write_too_large_for_one_record_is_split_and_found_whole() -> None:
    disk = SimulatedDisk()
    wal = opened(disk)
    big = [entry(index, size_bytes=6 << 20) for index in range(1, 5)]
    wal.log.append([write(1, *big, term=1)])
    wal.close()
    assert reopen(disk).entries == tuple(big)


@pytest.mark.parametrize("size_bytes", [100, 900, 1500, 3000])
def test_a_commit_index_is_never_on_disk_without_its_entries(
    monkeypatch: pytest.MonkeyPatch, size_bytes: int
) -> None:
    """One batch: entries of a deposed leader, then the committed ones that take their place."""
    monkeypatch.setattr("coord.wal.record.RECORD_BYTES_MAX", 4096)
    stale = [entry(index, term=3, size_bytes=size_bytes) for index in range(2, 6)]
    good = [entry(index, term=2, size_bytes=size_bytes) for index in range(2, 7)]
    batch = [
        write(2, *stale, term=3, vote=22, commit=1),
        write(3, *good, term=4, vote=33, commit=6),
        write(4, entry(7, term=4), term=4, vote=33, commit=7),
    ]
    truth = [entry(1), *good, entry(7, term=4)]
    commits = set()
    for call in range(1, 100):
        disk = SimulatedDisk()
        wal = opened(disk)
        wal.log.append([write(1, entry(1), term=1, commit=1)])
        disk.crash_at(call)
        try:
            wal.log.append(batch)
        except SimulatedCrash:
            disk.kill()
        else:
            disk.heal()
            wal.close()
        recovered = reopen(disk)
        commit = recovered.hard_state.commit
        assert list(recovered.entries[:commit]) == truth[:commit]
        assert recovered.hard_state.term >= max(found.term for found in recovered.entries)
        commits.add(commit)
        if commit == 7:
            break
    assert commits >= {1, 7}


def test_old_segments_go_when_a_snapshot_covers_them_and_the_vote_stays() -> None:
    disk = SimulatedDisk()
    filled(disk, 60)
    wal = opened(disk)
    save_snapshot(wal, meta(50), b"state at 50")
    wal.close()
    assert segment_name(1) not in segments(disk)
    recovered = reopen(disk)
    assert recovered.hard_state == HardState(1, 22, 60)
    assert recovered.snapshot == meta(50)
    assert [found.index for found in recovered.entries] == list(range(51, 61))


def test_log_bytes_count_what_no_snapshot_covers() -> None:
    disk = SimulatedDisk()
    wal = opened(disk)
    wal.log.append([write(1, *(entry(index, size_bytes=1000) for index in range(1, 11)))])
    assert 10_000 < wal.log.uncovered_bytes < 11_000
    save_snapshot(wal, meta(10), b"state")
    assert wal.log.uncovered_bytes < 300
    wal.close()


def test_a_gap_is_refused_before_it_reaches_the_disk() -> None:
    wal = opened(SimulatedDisk())
    with pytest.raises(AssertionError):
        wal.log.append([write(1, entry(2))])


def test_an_entry_below_the_snapshot_is_refused_before_it_reaches_the_disk() -> None:
    wal = opened(SimulatedDisk())
    wal.log.append([write(1, entry(1), entry(2), entry(3))])
    save_snapshot(wal, meta(2), b"state")
    with pytest.raises(AssertionError):
        wal.log.append([write(2, entry(2, term=2))])


def test_a_falling_term_is_refused_before_it_reaches_the_disk() -> None:
    wal = opened(SimulatedDisk())
    wal.log.append([write(1, term=5)])
    with pytest.raises(AssertionError):
        wal.log.append([write(2, term=4)])


def test_a_commit_hint_ahead_of_the_log_is_brought_back_to_it() -> None:
    disk = SimulatedDisk()
    wal = opened(disk)
    wal.log.append([write(1, entry(1), term=1, commit=9)])
    wal.close()
    assert reopen(disk).hard_state.commit == 1


def test_torn_at_every_byte_the_log_holds_exactly_the_records_before_the_cut() -> None:
    disk = SimulatedDisk()
    wal = opened(disk)
    name = segment_name(1)
    first_record_end = HEAD_BYTES + 32 + 32
    ends = [first_record_end]
    for index in range(1, 5):
        wal.log.append([write(index, entry(index, size_bytes=30 * index))])
        ends.append(ends[-1] + 32 + padded(22 + 30 * index))
    whole = disk.peek(name)
    wal.close()
    for cut in range(len(whole)):
        tear(disk, name, whole[:cut])
        if cut < first_record_end:
            # The head is durable before the file has its name: this is no unfinished write.
            with pytest.raises(Corruption, match=name):
                reopen(disk)
            continue
        held = sum(end <= cut for end in ends[1:])
        assert len(reopen(disk).entries) == held, f"cut at {cut}"


def test_after_a_cut_the_log_continues() -> None:
    disk = SimulatedDisk()
    filled(disk, 3)
    name = segments(disk)[-1]
    tear(disk, name, disk.peek(name).rstrip(b"\0")[:-40])
    wal = opened(disk)
    assert [found.index for found in wal.recovered.entries] == [1, 2]
    assert "removed" in wal.recovered.note
    wal.log.append([write(9, entry(3, term=2))])
    wal.close()
    recovered = reopen(disk)
    assert recovered.entries[-1] == entry(3, term=2)
    assert recovered.note == ""


def test_truncated_bytes_are_saved_next_to_the_segment() -> None:
    disk = SimulatedDisk()
    filled(disk, 3)
    name = segments(disk)[-1]
    torn = disk.peek(name).rstrip(b"\0")[:-40]
    tear(disk, name, torn)
    reopen(disk)
    assert torn.endswith(disk.peek(f"{name}.torn"))
    assert len(disk.peek(f"{name}.torn")) > 40


def test_a_failed_sync_leaves_a_tail_that_is_written_again_before_it_is_trusted() -> None:
    disk = SimulatedDisk()
    wal = opened(disk)
    wal.log.append([write(1, entry(1))])
    disk.fail(2, errno.EIO)
    with pytest.raises(OSError, match="Input/output"):
        wal.log.append([write(2, entry(2))])
    disk.kill()
    # The page cache shows entry 2 although the disk does not hold it.
    assert reopen(disk).entries == (entry(1), entry(2))
    disk.crash(lambda low, _high: low)
    assert reopen(disk).entries == (entry(1), entry(2))


def test_the_first_record_after_the_head_is_where_the_header_says() -> None:
    disk = SimulatedDisk()
    reopen(disk)
    data = disk.peek(segment_name(1))
    assert data[:8] == b"coordlog"
    assert data[HEAD_BYTES + 16 : HEAD_BYTES + 24] == (1).to_bytes(8, "little")


def test_the_space_of_large_records_is_not_filled_in_advance() -> None:
    disk = SimulatedDisk()
    wal = opened(disk)
    wal.log.append([write(1, entry(1, size_bytes=600), term=1)])
    assert len(disk.peek(segment_name(1))) == wal.log.end.offset
    wal.log.append([write(2, entry(2, size_bytes=10))])
    assert len(disk.peek(segment_name(1))) == 2 * TINY_FILES.fill_bytes
    wal.close()
    assert len(reopen(disk).entries) == 2


def test_a_snapshot_frees_the_segment_that_is_being_written() -> None:
    disk = SimulatedDisk()
    filled(disk, 5)
    wal = opened(disk)
    assert wal.log.removable_bytes > 500
    save_snapshot(wal, meta(5), b"state")
    assert (segments(disk), wal.log.removable_bytes) == ([segment_name(2)], 0)


def test_no_space_is_filled_in_advance_until_large_records_become_rare() -> None:
    disk = SimulatedDisk()
    wal = Wal.open(disk, OWNER, attrs.evolve(TINY_FILES, segment_bytes=10**6, large_mean_bytes=200))
    has_zeros = []
    for index, size_bytes in enumerate([10, 1_000] * 20 + [10] * 100, 1):
        wal.log.append([write(index, entry(index, size_bytes=size_bytes), term=1)])
        has_zeros.append(len(disk.peek(segment_name(1))) > wal.log.end.offset)
    wal.close()
    assert not any(has_zeros[30:40])
    assert any(has_zeros[-10:])
