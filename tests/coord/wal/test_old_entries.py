"""The log on disk gives a follower only committed entries, whatever was written or damaged."""

from random import Random

import attrs
import pytest

from coord.protocol.ids import NodeId
from coord.raft.messages import EntriesRead, EntriesWanted
from coord.wal.interfaces import LogRetention
from coord.wal.items import SnapshotMark
from coord.wal.jobs import CheckFolder, ContinueRead, do_file_job
from coord.wal.kept_segments import KEPT_SUFFIX
from coord.wal.wal import Wal
from simulation.cluster.harness.logs import (
    OWNER,
    TINY_FILES,
    entry,
    meta,
    reopen,
    save_snapshot,
    write,
)
from simulation.cluster.machines.damage import damage_kept_segment
from simulation.cluster.machines.disk import SimulatedCrash, SimulatedDisk

FILES = attrs.evolve(TINY_FILES, kept_bytes_min=1 << 20)


@pytest.fixture(autouse=True)
def small_blocks(monkeypatch):
    monkeypatch.setattr("coord.wal.old_entries._BLOCK_BYTES", 400)


def keeping(disk, files=FILES):
    wal = Wal.open(disk, OWNER, files)
    do_file_job(wal, CheckFolder(LogRetention(0, 0)))
    return wal


def read(wal, prev_index, term_max=1_000, commit=0):
    result = do_file_job(wal, EntriesWanted(NodeId(33), prev_index, term_max, 300, commit))
    while isinstance(result, ContinueRead):
        result = do_file_job(wal, result)
    assert isinstance(result, EntriesRead)
    return result


def kept_bytes(disk):
    return sum(len(disk.peek(name).rstrip(b"\0")) for name in disk.list() if KEPT_SUFFIX in name)


def append(wal, last):
    for index in range(wal.log.last_index + 1, last + 1):
        wal.log.append([write(index, entry(index, 1, 100), term=1, commit=index)])


@pytest.mark.parametrize("seed", range(4))
def test_only_committed_entries_are_read(seed):
    rng = Random(seed)
    wal = keeping(SimulatedDisk())
    append(wal, 2)
    log = [entry(1, 1, 100), entry(2, 1, 100)]
    term = 1
    commit = 2
    for ticket in range(80):
        if rng.random() < 0.3:
            term += 1
            del log[rng.randint(commit, len(log)) :]
        new = [entry(len(log) + n, term, rng.randint(8, 150)) for n in range(1, rng.randint(2, 5))]
        log += new
        commit = rng.choice((commit, rng.randint(commit, len(log))))
        wal.log.append([write(ticket, *new, term=term, commit=commit)])
        if rng.random() < 0.1:
            save_snapshot(wal, meta(commit, log[commit - 1].term), b"store")
        prev_index = rng.randint(1, commit - 1)
        term_max = rng.randint(1, term)
        answer = read(wal, prev_index, term_max)
        prev = [known for known in log[:prev_index] if known.term <= term_max][-1]
        assert (answer.prev_index, answer.prev_term) == (prev.index, prev.term)
        entries = answer.entries + read(wal, answer.entries[-1].index).entries
        assert list(entries) == log[prev.index : commit][: len(entries)]


def test_the_newest_entries_need_the_commit_index_of_the_core():
    wal = keeping(SimulatedDisk())
    wal.log.append([write(1, entry(1), entry(2), entry(3), term=1, commit=1)])
    assert not read(wal, 1).prev_term
    assert read(wal, 1, commit=2).entries == (entry(2),)


def test_entries_that_an_installed_snapshot_replaced_are_never_read():
    wal = keeping(SimulatedDisk())
    wal.log.append([write(1, entry(1), entry(2), entry(3), term=1, commit=1)])
    wal.log.put_mark(SnapshotMark(meta(3, 2), 1, b"", "received"), keep_suffix=False)
    wal.log.append([write(2, entry(4, 2), entry(5, 2), term=2, commit=5)])
    assert [read(wal, index).entries for index in range(1, 5)] == [(), (), (), (entry(5, 2),)]


@pytest.mark.parametrize("seed", range(3))
def test_damaged_kept_files_give_no_wrong_entries_and_stop_nothing(seed):
    disk = SimulatedDisk()
    wal = keeping(disk)
    append(wal, 50)
    save_snapshot(wal, meta(50), b"store")
    rng = Random(seed)
    for _ in range(3):
        assert damage_kept_segment(disk, rng)
    answers = [read(wal, index).entries[:1] for index in range(1, 50)]
    assert () in answers
    assert all(answer in ((), (entry(index, 1, 100),)) for index, answer in enumerate(answers, 2))
    do_file_job(wal, CheckFolder())
    assert not kept_bytes(disk)


def test_a_crash_at_any_point_of_keeping_loses_nothing():
    for calls in range(1, 100):
        disk = SimulatedDisk()
        wal = keeping(disk)
        append(wal, 25)
        disk.crash_at(calls)
        try:
            save_snapshot(wal, meta(23), b"store")
        except SimulatedCrash:
            disk.crash(Random(calls).randint)
        else:
            break
        assert reopen(disk).entries[-2:] == (entry(24, 1, 100), entry(25, 1, 100))
        assert not kept_bytes(disk)
    disk.heal()
    assert kept_bytes(disk)


def test_segments_are_kept_within_the_snapshots_size_the_need_and_the_free_space():
    disk = SimulatedDisk()
    wal = keeping(disk, TINY_FILES)
    append(wal, 100)
    save_snapshot(wal, meta(100), bytes(10_000))
    assert 8_000 < kept_bytes(disk) < 10_500
    assert not read(wal, 20).prev_term
    do_file_job(wal, CheckFolder(LogRetention(80, 0)))
    assert kept_bytes(disk) < 6_500
    assert read(wal, 80).entries
    do_file_job(wal, CheckFolder(LogRetention(80, disk.free_bytes())))
    assert kept_bytes(disk) < 2_000


def test_a_snapshot_is_preferred_if_it_is_smaller_than_the_missed_log():
    wal = keeping(SimulatedDisk(), TINY_FILES)
    append(wal, 1)
    save_snapshot(wal, meta(1), bytes(2_000))
    append(wal, 40)
    assert not read(wal, 5).prev_term
    assert read(wal, 37).entries
