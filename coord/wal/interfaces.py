"""The interface between a node and its storage.

No method blocks for longer than one small write. Requests of one kind are processed in order, and
an answer appears in poll() only after its data is durable. If a write fails, the storage ends the
process, because the state of the disk is unknown after a failed fsync (ATC'20, "Can Applications
Recover from fsync Failures?").
"""

from collections.abc import Iterator
from typing import Protocol

import attrs
import msgspec

from coord.protocol.parts import PartReaders, SnapshotChunk
from coord.raft.messages import (
    ChunkRead,
    ChunkReceived,
    ChunkStored,
    ChunkWanted,
    EntriesRead,
    EntriesWanted,
    Entry,
    HardState,
    SnapshotInstalled,
    SnapshotMeta,
    Write,
    Written,
)


@attrs.frozen
class Recovered:
    """The durable state found when opening the disk."""

    hard_state: HardState
    snapshot: SnapshotMeta | None
    entries: tuple[Entry, ...]
    note: str = ""
    """A message about a repair, such as a removed partial write; empty for none."""


@attrs.frozen
class SnapshotSaved:
    """The node's own snapshot is durable and recorded in the log.

    `size_bytes` 0: it was not saved (no space, or replaced by an installed one), and the previous
    snapshot remains.
    """

    meta: SnapshotMeta
    size_bytes: int
    """With all its part files."""
    parts: PartReaders = attrs.field(factory=dict, eq=False)


class LogRetention(msgspec.Struct, frozen=True):
    """Which part of the log to keep on disk for other members, although a snapshot replaces it."""

    first_index: int
    free_bytes_min: int
    """So much free space is never used for that."""


Completion = Written | ChunkRead | EntriesRead | ChunkStored | SnapshotInstalled | SnapshotSaved


class Storage(Protocol):
    """A node's disk."""

    @property
    def recovered(self) -> Recovered:
        """What open found."""
        ...

    @property
    def log_bytes(self) -> int:
        """Bytes of log written since the newest snapshot."""
        ...

    @property
    def removable_log_bytes(self) -> int:
        """Bytes of log files that a snapshot of all entries would remove."""
        ...

    @property
    def saving_backlog_bytes(self) -> int:
        """Snapshot bytes not written yet, by which the node limits its speed."""
        ...

    def write(self, write: Write) -> None:
        """Queue a write to be appended and made durable, in order; answered by Written."""
        ...

    def flush(self) -> bool:
        """Start the queued writes; called once the node has queued all of them.

        Returns:
            Whether an answer is ready at once. If nothing else is in progress, a single small
            write may be done directly in this call, which is faster than passing it to another
            thread.
        """
        ...

    def save_chunk(self, meta: SnapshotMeta, chunk: SnapshotChunk, last: bool) -> None:
        """Append to the node's own new snapshot; with `last`, answered by SnapshotSaved."""
        ...

    def abandon_save(self) -> None:
        """Discard the snapshot being saved, if any."""
        ...

    def make_room(self) -> None:
        """Give the log's reserve to a snapshot after deletes, if the disk has little else."""
        ...

    def read_chunk(self, wanted: ChunkWanted) -> None:
        """Read from the newest snapshot for a peer; answered by ChunkRead."""
        ...

    def read_entries(self, wanted: EntriesWanted) -> None:
        """Read from the log on disk for a peer; answered by EntriesRead."""
        ...

    def store_chunk(self, received: ChunkReceived) -> None:
        """Store a chunk from the leader; answered by ChunkStored or SnapshotInstalled."""
        ...

    def poll(self) -> list[Completion]:
        """Return the answers that are ready, without waiting."""
        ...

    def open_snapshot(self) -> Iterator[bytes]:
        """Read the newest durable snapshot in chunks; waits for the disk.

        Raises:
            Corruption: the file is damaged; names it and the offset.
        """
        ...

    def open_parts(self) -> PartReaders:
        """Return the part files of the newest durable snapshot."""
        ...

    def token(self) -> int:
        """Return a random number from 1 to 2**63 - 1, for the ids of new part files."""
        ...

    def check(self, retention: LogRetention | None = None) -> None:
        """Queue a check of the files, about once a second; damage counts as a failed write.

        `retention` applies until the next check.
        """
        ...

    @property
    def has_used_reserve(self) -> bool:
        """Whether the log's reserve file was given up on a full disk, and is not back yet."""
        ...

    @property
    def incoming_bytes(self) -> int:
        """Disk space taken so far by the snapshot that is arriving from the leader."""
        ...

    def free_bytes(self) -> int:
        """Free space on the disk of the log."""
        ...

    def close(self) -> None:
        """Finish all queued work, then close the files."""
        ...
