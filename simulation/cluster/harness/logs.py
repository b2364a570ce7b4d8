"""Helpers for tests of the log: entries, writes, snapshots, and a reference model."""

import attrs

from coord.protocol.ids import ClusterId, NodeId
from coord.raft.messages import Entry, EntryKind, HardState, Membership, SnapshotMeta, Write
from coord.wal.identity import Identity
from coord.wal.interfaces import Recovered
from coord.wal.jobs import PutMark, SaveChunk, do_file_job, put_mark
from coord.wal.log import LogSettings
from coord.wal.wal import Wal
from coord.wal.watermark import WATERMARK_NAME, decode_watermark, encode_watermark
from simulation.cluster.machines.disk import SimulatedDisk

OWNER = Identity(ClusterId(11), NodeId(22))
TINY_FILES = LogSettings(
    segment_bytes=2048, fill_bytes=512, reserve_bytes=1024, large_record_bytes=400
)


def entry(index: int, term: int = 1, size_bytes: int = 20) -> Entry:
    """An entry whose payload contains index and term, so that all are different."""
    text = b"%d/%d." % (index, term)
    return Entry(index, term, EntryKind.NORMAL, (text * (size_bytes // len(text) + 1))[:size_bytes])


def write(ticket: int, *entries: Entry, term: int = 0, vote: int = 0, commit: int = 0) -> Write:
    """A write; with a hard state if `term` is given."""
    return Write(ticket, HardState(term, vote, commit) if term else None, entries)


def meta(index: int, term: int = 1) -> SnapshotMeta:
    """The metadata of a snapshot up to `index`."""
    return SnapshotMeta(index, term, Membership((22, 33)))


def save_snapshot(wal: Wal, at: SnapshotMeta, *chunks: bytes) -> None:
    """Save a snapshot, mark it and delete the replaced data, as a node does."""
    for position, chunk in enumerate(chunks):
        result = do_file_job(wal, SaveChunk(at, chunk, position == len(chunks) - 1))
    assert isinstance(result, PutMark)
    do_file_job(wal, put_mark(wal, result))


def reopen(disk: SimulatedDisk, settings: LogSettings = TINY_FILES) -> Recovered:
    """Open the log, return its contents, and close it."""
    wal = Wal.open(disk, OWNER, settings)
    wal.close()
    return wal.recovered


def tear(disk: SimulatedDisk, name: str, data: bytes) -> None:
    """Simulate a torn write: keep only `data` of a segment, and reset the durability mark."""
    disk.poke(name, data)
    mark = decode_watermark(disk.peek(WATERMARK_NAME))
    disk.poke(WATERMARK_NAME, encode_watermark(mark._replace(sequence=0)))


@attrs.define
class DumbLog:
    """A simple reference model of a log: a dict of entries and two values."""

    entries: dict[int, Entry] = attrs.Factory(dict)
    hard_state: HardState = attrs.Factory(HardState)
    snapshot: SnapshotMeta | None = None

    def write(self, write: Write) -> None:
        """Apply a write."""
        if write.hard_state is not None:
            self.hard_state = write.hard_state
        for entry in write.entries:
            self.entries = {
                index: kept_entry
                for index, kept_entry in self.entries.items()
                if index < entry.index
            }
            self.entries[entry.index] = entry

    def mark(self, meta: SnapshotMeta, keep_suffix: bool) -> None:
        """Apply a snapshot."""
        self.snapshot = meta
        contains_snapshot_index = max(self.entries, default=0) >= meta.index
        kept = {
            index: kept_entry for index, kept_entry in self.entries.items() if index > meta.index
        }
        self.entries = kept if keep_suffix and contains_snapshot_index else {}

    def state(self) -> tuple[tuple[int, int], SnapshotMeta | None, tuple[Entry, ...]]:
        """Everything except the commit hint, for comparison."""
        entries = tuple(self.entries[index] for index in sorted(self.entries))
        return (self.hard_state.term, self.hard_state.vote), self.snapshot, entries

    def copy(self) -> DumbLog:
        """Return an independent copy."""
        return DumbLog(dict(self.entries), self.hard_state, self.snapshot)


def state_of(
    recovered: Recovered,
) -> tuple[tuple[int, int], SnapshotMeta | None, tuple[Entry, ...]]:
    """A recovered log in the form of DumbLog.state()."""
    state = recovered.hard_state
    return (state.term, state.vote), recovered.snapshot, recovered.entries
