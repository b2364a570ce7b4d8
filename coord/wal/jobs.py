"""The jobs of the storage threads, and how they are run on a Wal.

Log jobs and file jobs have separate queues, and a job may create one in the other queue. Threads
and simulators differ only in the timing.
"""

from collections.abc import Iterator

import msgspec

from coord.protocol.parts import SnapshotChunk
from coord.raft.messages import (
    ChunkReceived,
    ChunkWanted,
    EntriesRead,
    EntriesWanted,
    SnapshotInstalled,
    SnapshotMeta,
    Write,
)
from coord.wal.interfaces import Completion, LogRetention, SnapshotSaved
from coord.wal.items import SnapshotMark
from coord.wal.wal import Wal


class PutMark(msgspec.Struct, frozen=True):
    """Log job: record this durable snapshot file in the log, then return the answer."""

    mark: SnapshotMark
    keep_suffix: bool
    answer: SnapshotSaved | SnapshotInstalled


class SaveChunk(msgspec.Struct, frozen=True):
    """Append to the node's own new snapshot."""

    meta: SnapshotMeta
    chunk: SnapshotChunk
    last: bool


class AbandonSave(msgspec.Struct, frozen=True):
    """Discard the snapshot being saved."""


class Release(msgspec.Struct, frozen=True):
    """`mark` is durable in the log: remove what it replaced."""

    mark: SnapshotMark
    obsolete: tuple[str, ...]


class MakeRoom(msgspec.Struct, frozen=True):
    """Remove the reserve file for a snapshot after deletes, if the disk has little else."""


class RegainReserve(msgspec.Struct, frozen=True):
    """Create the reserve file again that was removed on a full disk, if there is space."""


class CheckFolder(msgspec.Struct, frozen=True):
    """Check that the files are still there and whole, and remove those that nobody needs."""

    retention: LogRetention | None = None


class ContinueRead(msgspec.Struct, frozen=True):
    """Do the next step of reading entries for a peer."""

    steps: Iterator[EntriesRead | None]


LogJob = Write | PutMark
FileJob = (
    SaveChunk
    | AbandonSave
    | ChunkWanted
    | EntriesWanted
    | ContinueRead
    | ChunkReceived
    | Release
    | MakeRoom
    | RegainReserve
    | CheckFolder
)


def put_mark(wal: Wal, job: PutMark) -> Release:
    """Write a mark to the log; return the file job that must run before the answer.

    Raises:
        OSError: the disk failed.
    """
    wal.log.put_mark(job.mark, job.keep_suffix)
    return Release(job.mark, tuple(wal.log.take_obsolete()))


def do_file_job(wal: Wal, job: FileJob) -> PutMark | ContinueRead | Completion | None:
    """Run a job on snapshot files.

    Returns:
        The job that must follow, or the answer, or None.

    Raises:
        Corruption: a check has found damage.
        OSError: the disk failed.
    """
    if isinstance(job, SaveChunk):
        saved = wal.snapshot_files.saver.save_chunk(job.meta, job.chunk, job.last)
        if isinstance(saved, SnapshotMark):
            files = wal.snapshot_files
            answer = SnapshotSaved(saved.meta, files.total_bytes(saved), files.parts(saved))
            return PutMark(saved, True, answer)
        if saved is not None:
            wal.make_room_for_snapshot()
        return saved
    if isinstance(job, ChunkReceived):
        wal.kept_segments.trim(0)  # the snapshot needs their space, and leaves a gap after them
        stored = wal.snapshot_files.receiver.store_chunk(job)
        if isinstance(stored, SnapshotMark):
            return PutMark(stored, job.keep_suffix, SnapshotInstalled(stored.meta))
        return stored
    if isinstance(job, ChunkWanted):
        return wal.snapshot_files.server.read_chunk(job)
    if isinstance(job, EntriesWanted):
        job = ContinueRead(wal.old_entries.read(job, wal.kept_bytes_max))
    if isinstance(job, ContinueRead):
        return next(job.steps) or job
    _maintain(wal, job)
    return None


def _maintain(
    wal: Wal, job: Release | MakeRoom | RegainReserve | CheckFolder | AbandonSave
) -> None:
    """Run a job that has no answer."""
    if isinstance(job, Release):
        wal.release(job.mark, job.obsolete)
    elif isinstance(job, MakeRoom):
        wal.make_room_for_snapshot(follows_deletes=True)
    elif isinstance(job, RegainReserve):
        wal.regain_reserve()
    elif isinstance(job, CheckFolder):
        wal.check()
        wal.snapshot_files.server.expire_pins()
        wal.snapshot_files.receiver.expire_incoming()
        wal.old_entries.expire_readers()
        wal.kept_segments.retention = job.retention
        wal.kept_segments.trim(wal.kept_bytes_max)
    else:
        wal.snapshot_files.saver.abandon()
