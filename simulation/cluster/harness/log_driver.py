"""Drives a data directory, and records every state that is allowed after a crash.

When a disk call fails or crashes, acknowledged data must be found again, and all data found must
have been written. `settled` lists the allowed states, and `check` opens the directory and compares.
"""

import attrs

from coord.raft.messages import ChunkReceived, Entry, SnapshotMeta, Write
from coord.wal.interfaces import SnapshotSaved
from coord.wal.jobs import PutMark, SaveChunk, do_file_job, put_mark
from coord.wal.snapshot import SnapshotWriter, read_chunks
from coord.wal.snapshot_files import open_chunks
from coord.wal.wal import Wal
from simulation.cluster.harness.logs import (
    OWNER,
    TINY_FILES,
    DumbLog,
    entry,
    reopen,
    state_of,
    write,
)
from simulation.cluster.machines.disk import SimulatedDisk

State = tuple[tuple[int, int], SnapshotMeta | None, tuple[Entry, ...]]


@attrs.define
class LogDriver:
    """Writes to a directory and records the allowed states after a crash."""

    disk: SimulatedDisk
    settled: list[State] = attrs.Factory(lambda: [DumbLog().state()])
    """First the durable state, then each possible state after unfinished work."""
    wal: Wal | None = None
    model: DumbLog = attrs.Factory(DumbLog)
    contents: dict[SnapshotMeta, bytes] = attrs.Factory(dict)
    """The contents of each snapshot."""

    def open(self) -> None:
        """Open the directory; its state must be an allowed one, and becomes the only one."""
        self.wal = Wal.open(self.disk, OWNER, TINY_FILES)
        recovered = self.wal.recovered
        recovered_state = state_of(recovered)
        assert recovered_state in self.settled, (recovered_state, self.settled)
        self.settled = [recovered_state]
        entries = {entry.index: entry for entry in recovered.entries}
        self.model = DumbLog(entries, recovered.hard_state, recovered.snapshot)
        mark = self.wal.snapshot_files.current
        assert (mark.meta if mark is not None else None) == recovered.snapshot
        if mark is not None:
            content = b"".join(open_chunks(self.disk, mark))
            assert content == self.contents[mark.meta]

    def write(self, write: Write) -> None:
        """Append one write."""
        assert self.wal is not None
        self.model.write(write)
        self.settled.append(self.model.state())
        self.wal.log.append([write])
        self.acknowledge()

    def save(self, at: SnapshotMeta, *chunks: bytes) -> bool:
        """Save a snapshot; False if the disk is full."""
        assert self.wal is not None
        self.contents[at] = b"".join(chunks)
        for position, chunk in enumerate(chunks):
            result = do_file_job(self.wal, SaveChunk(at, chunk, position == len(chunks) - 1))
        if result == SnapshotSaved(at, 0):
            return False
        assert isinstance(result, PutMark)
        self.mark(result)
        return True

    def install(self, at: SnapshotMeta, raw: bytes, keep_suffix: bool) -> bool:
        """Receive a snapshot file in small chunks; False if it was refused."""
        self.contents[at] = content_of(raw)
        return self.install_unchecked(at, raw, keep_suffix)

    def install_unchecked(self, at: SnapshotMeta, raw: bytes, keep_suffix: bool) -> bool:
        """Receive bytes that may not be a snapshot file; False if they were refused."""
        assert self.wal is not None
        step = 64
        for offset in range(0, len(raw), step):
            chunk = raw[offset : offset + step]
            last = offset + step >= len(raw)
            received = ChunkReceived(at, len(raw), offset, chunk, last, keep_suffix)
            result = do_file_job(self.wal, received)
        if not isinstance(result, PutMark):
            return False
        self.mark(result)
        return True

    def mark(self, job: PutMark) -> None:
        """Put a mark into the log, then delete the replaced data."""
        assert self.wal is not None
        self.model.mark(job.mark.meta, job.keep_suffix)
        self.settled.append(self.model.state())
        release = put_mark(self.wal, job)
        self.acknowledge()
        do_file_job(self.wal, release)

    def acknowledge(self) -> None:
        """Note that the newest state is durable."""
        del self.settled[:-1]

    def check(self) -> None:
        """Open the directory after a crash, and check that the log can continue from there."""
        self.open()
        assert self.wal is not None
        assert not [name for name in self.disk.list() if name.endswith(".tmp")]
        term = self.model.hard_state.term + 1
        more = entry(self.wal.log.last_index + 1, term)
        self.write(write(1, more, term=term))
        self.disk.crash(lambda low, _high: low)
        assert reopen(self.disk).entries[-1] == more


def raw_snapshot(at: SnapshotMeta, *chunks: bytes) -> bytes:
    """Return the bytes of a snapshot file as sent by another member."""
    disk = SimulatedDisk()
    writer = SnapshotWriter(disk.create("raw"), OWNER.cluster, at)
    for chunk in chunks:
        writer.add(chunk)
    writer.finish()
    return disk.peek("raw")


def content_of(raw: bytes) -> bytes:
    """Return the contents of a snapshot file."""
    disk = SimulatedDisk()
    disk.poke("raw", raw)
    return b"".join(read_chunks(disk.open("raw")))
