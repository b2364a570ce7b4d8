"""The snapshot files of a node: the current one, one being saved, and one being received.

Not thread safe. A new file gets its final name only when it is complete and durable, and is used
only once it is recorded in the log. The caller writes the mark to the log, then calls adopt(),
which removes the previous file. A file that a peer is still reading stays open.

A snapshot consists of its own file and of *part files*. Those hold data of the store that is
written once and shared by consecutive snapshots. The snapshot's header lists their IDs and sizes.

The part files of a snapshot become durable with it, and are removed when no snapshot uses them.
A peer gets one stream: the snapshot file, and then its part files in the order of its header. It
skips the part files that it already has. A member that fell behind during a long transfer therefore
needs only a short second one.
"""

from collections.abc import Iterator
from contextlib import closing, suppress

import msgspec

from coord.errors import Corruption
from coord.protocol import limits
from coord.protocol.parts import NewParts, SnapshotChunk, UsedFiles
from coord.raft.messages import (
    ChunkRead,
    ChunkReceived,
    ChunkStored,
    ChunkWanted,
    SnapshotInstalled,
    SnapshotMeta,
)
from coord.wal.disk import Disk, File, ReadableDisk, ReadableFile, is_full
from coord.wal.identity import Identity
from coord.wal.interfaces import SnapshotSaved
from coord.wal.items import SnapshotMark
from coord.wal.part_files import (
    NewPartFiles,
    OpenPartFile,
    is_part_name,
    open_parts,
    part_name,
    verify_files,
)
from coord.wal.snapshot import (
    LARGE_VERSION,
    LEAN_VERSION,
    SYNC_STEP_BYTES,
    PartSizes,
    SnapshotWriter,
    read_chunks,
    read_digest,
    read_head,
)

SNAPSHOT_SUFFIX = ".snap"
_PREFIX = "snapshot-"
_GRACE_CHECKS = 3  # for a leader to learn of a new snapshot, and no longer ask for the previous one
_PIN_CHECKS = 60  # about a minute, which is longer than a leader waits for a silent follower
_ACTIVE_CHECKS = 5  # without a chunk, after which a transfer counts as interrupted
_OVERHEAD_PARTS = 256  # allow 1/256 of the size of the files for the file system's overhead


def is_snapshot_name(name: str) -> bool:
    """Whether this is the name of a complete snapshot file."""
    return name.startswith(_PREFIX) and name.endswith(SNAPSHOT_SUFFIX)


class _PendingSnapshot(msgspec.Struct):
    meta: SnapshotMeta
    name: str
    file: File
    new_parts: NewPartFiles
    parts: dict[int, OpenPartFile] = msgspec.field(default_factory=dict)
    """All part files that it uses, new and reused."""
    writer: SnapshotWriter | None = None
    """None while its parts arrive."""


class _IncomingSnapshot(msgspec.Struct):
    meta: SnapshotMeta
    name: str
    file: File
    new_parts: NewPartFiles
    size_bytes: int = 0
    synced_bytes: int = 0
    parts: PartSizes | None = None
    """None until the header has arrived."""
    reused: dict[int, OpenPartFile] = msgspec.field(default_factory=dict)
    """The part files of the stream that this member already has."""
    written_bytes: int = 0
    idle_checks: int = 0

    @property
    def files(self) -> dict[int, OpenPartFile]:
        """The reused and the received part files, in the order of the header."""
        files = {**self.reused, **self.new_parts.files}
        return {file_id: files[file_id] for file_id, _ in self.parts or () if file_id in files}

    def needed_offset(self, total_bytes: int) -> int:
        """Return the next offset to request. Reused files are skipped.

        The last byte is never skipped, because only the last chunk completes the transfer.
        """
        offset = self.size_bytes
        start = self._own_bytes(total_bytes)
        for file_id, size_bytes in self.parts or ():
            if file_id in self.reused and start <= offset < start + size_bytes:
                offset = min(start + size_bytes, total_bytes - 1)
            start += size_bytes
        return offset

    def append(self, received: ChunkReceived, existing: dict[int, OpenPartFile]) -> None:
        """Write the next bytes of the stream, each to its file unless that is in `existing`."""
        offset = received.offset
        chunk = received.chunk
        total_bytes = received.total_bytes
        self.size_bytes = offset + len(chunk)
        self.idle_checks = 0
        # First, the bytes of the snapshot file itself.
        if own := chunk[: max(self._own_bytes(total_bytes) - offset, 0)]:
            self.file.write(offset, [own])
            if self.size_bytes - self.synced_bytes >= SYNC_STEP_BYTES:
                self.file.sync()
                self.synced_bytes = self.size_bytes
        if self.parts is None:
            with suppress(Corruption):  # incomplete, or the check at the end refuses it
                self.parts = read_head(self.file).parts
                same = set(_sizes(existing)).intersection(self.parts)
                self.reused = {file_id: existing[file_id] for file_id, _ in same}
            # Until the header was known, bytes of part files may have been written to this file.
            if self.size_bytes > self._own_bytes(total_bytes):
                self.file.truncate(self._own_bytes(total_bytes))
        # Then the bytes of the part files. `start` is relative to this chunk.
        start = self._own_bytes(total_bytes) - offset
        for file_id, size_bytes in self.parts or ():
            piece = chunk[max(start, 0) : max(start + size_bytes, 0)]
            if piece and file_id not in self.reused:
                self.new_parts.add_raw(file_id, [piece])
            start += size_bytes
        parts_bytes = sum([file.size_bytes for file in self.new_parts.files.values()])
        self.written_bytes = min(self.size_bytes, self._own_bytes(total_bytes)) + parts_bytes

    def _own_bytes(self, total_bytes: int) -> int:
        """Return the size of the snapshot file itself, which precedes the parts in the stream."""
        return max(total_bytes - sum([size_bytes for _, size_bytes in self.parts or ()]), 0)


class SnapshotFiles:
    """The complete snapshots of one directory, and the part files that they share.

    A "mark" is the log's record of a snapshot. Timeouts are counted in "checks", which happen once
    a second.

    Attributes:
        saver: writes this member's own snapshots.
        receiver: stores a snapshot from the leader.
        server: reads snapshots for peers.
        newest_index: the log index of the newest complete snapshot, whose mark may be unwritten.
    """

    def __init__(self, disk: Disk, identity: Identity, current: SnapshotMark | None) -> None:
        """Open the directory; `current` is the snapshot recorded in the log.

        Raises:
            Corruption: the file is missing or does not match the log.
        """
        self._disk = disk
        self._current = current
        # By snapshot file, oldest first: the readable ones, and those whose mark is on its way.
        self._parts: dict[str, dict[int, OpenPartFile]] = {}
        self.cluster = identity.cluster
        self.newest_index = current.meta.index if current is not None else 0
        self.saver = SnapshotSaver(self)
        self.receiver = SnapshotReceiver(self, disk)
        self.server = SnapshotServer(
            self, (current, self._open_checked(current)) if current else None
        )
        if current is not None:
            self._parts[current.name] = parts_of(disk, current)

    @property
    def current(self) -> SnapshotMark | None:
        """The snapshot recorded in the log."""
        return self._current

    def parts(self, mark: SnapshotMark | None) -> dict[int, OpenPartFile]:
        """Return the part files of the newest mark, or of the one before; for any thread."""
        return self._parts.get(mark.name, {}) if mark is not None else {}

    @property
    def newest_parts(self) -> dict[int, OpenPartFile]:
        """The part files of the newest snapshot, which a new one can reuse."""
        return next(reversed(self._parts.values()), {})

    def total_bytes(self, mark: SnapshotMark) -> int:
        """Return the size of a snapshot with its part files."""
        return mark.size_bytes + sum([file.size_bytes for file in self.parts(mark).values()])

    def begin(self, meta: SnapshotMeta) -> tuple[str, File, NewPartFiles]:
        """Create the temporary file of a new snapshot; return its final name and its files."""
        name = f"{_PREFIX}{meta.index:016x}-{self._disk.token():016x}{SNAPSHOT_SUFFIX}"
        return name, self._disk.create(f"{name}.tmp"), NewPartFiles(self._disk)

    def discard(self, new: _PendingSnapshot | _IncomingSnapshot) -> None:
        """Remove the files of an unfinished snapshot."""
        new.file.close()
        # The disk may have filled up while the files got their final names.
        self._disk.remove(new.name if new.name in self._disk.list() else f"{new.name}.tmp")
        new.new_parts.abandon()
        self.remove_unused_parts()

    def complete(
        self,
        new: _PendingSnapshot | _IncomingSnapshot,
        size_bytes: int,
        digest: bytes,
        parts: dict[int, OpenPartFile],
    ) -> SnapshotMark:
        """Give a finished, durable file and its new part files their final names."""
        new.new_parts.finish()
        self._disk.rename(f"{new.name}.tmp", new.name)
        self._disk.sync_directory()
        new.file.close()
        self.newest_index = new.meta.index
        self._parts[new.name] = parts
        return SnapshotMark(new.meta, size_bytes, digest, new.name)

    def adopt(self, mark: SnapshotMark) -> None:
        """`mark` is now durable in the log: remove the previous file."""
        old = self._current
        self._current = mark
        self.server.switch_to(mark, self._disk.open(mark.name))
        if old is not None:
            self._disk.remove(old.name)
        self.remove_unused_parts()

    def forget(self, mark: SnapshotMark) -> None:
        """Release the part files of a replaced snapshot that no peer reads any more."""
        self._parts.pop(mark.name, None)

    def remove_unused_parts(self) -> None:
        """Remove the part files that neither the current snapshot nor a later one uses."""
        older = self.server.replaced_names
        needed = [parts for name, parts in self._parts.items() if name not in older]
        needed.append(self.receiver.reused_parts)
        used = {part_name(part_id) for parts in needed for part_id in parts}
        for name in self._disk.list():
            if is_part_name(name) and name not in used:
                self._disk.remove(name)

    def close(self) -> None:
        """Discard unfinished files and close all files."""
        self.saver.abandon()
        self.receiver.abandon()
        self.server.close()
        self._parts.clear()

    def _open_checked(self, mark: SnapshotMark) -> File:
        if mark.name not in self._disk.list():
            raise Corruption(f"{mark.name}: the snapshot that the log refers to is missing")
        file = self._disk.open(mark.name)
        try:
            head = read_head(file)
            actual_fields = (head.cluster, head.meta, file.size_bytes, read_digest(file))
        except Corruption as error:
            file.close()
            raise Corruption(f"{mark.name} at 0: {error}") from error
        if actual_fields != (self.cluster, mark.meta, mark.size_bytes, mark.digest):
            file.close()
            raise Corruption(f"{mark.name}: not the snapshot that the log refers to")
        return file


class SnapshotSaver:
    """Writes one snapshot of this member at a time."""

    def __init__(self, files: SnapshotFiles) -> None:
        self._files = files
        self._saving: _PendingSnapshot | None = None
        self._failed: SnapshotMeta | None = None  # its remaining chunks are ignored

    def save_chunk(
        self, meta: SnapshotMeta, chunk: SnapshotChunk, last: bool
    ) -> SnapshotMark | SnapshotSaved | None:
        """Append to the snapshot being saved; start one if there is none.

        The chunks come in this order: `NewParts` with the data of new part files, one `UsedFiles`
        that names all part files and so determines the header, and the bytes of the snapshot file
        itself. A snapshot without part files may have only those bytes.

        Returns:
            None before the last chunk. Then the mark to write to the log, because the file is
            durable; or SnapshotSaved if nothing was saved, because there was no space or a newer
            snapshot was installed meanwhile.

        Raises:
            OSError: the disk failed, other than by being full.
        """
        if self._failed == meta:
            return self._report_failure(meta) if last else None
        try:
            return self._save_chunk(meta, chunk, last)
        except OSError as error:
            if not is_full(error):
                raise
        return self._fail(meta, last)

    def _save_chunk(
        self, meta: SnapshotMeta, chunk: SnapshotChunk, last: bool
    ) -> SnapshotMark | SnapshotSaved | None:
        if self._saving is not None and self._saving.meta != meta:
            self.abandon()
        saving = self._saving
        if saving is None:
            saving = self._saving = _PendingSnapshot(meta, *self._files.begin(meta))
        cluster = self._files.cluster
        if isinstance(chunk, NewParts):
            saving.new_parts.add(chunk.file, chunk.parts)
            return None
        # A received snapshot may have replaced the one whose parts this one wants to use.
        usable = {**self._files.newest_parts, **saving.new_parts.files}
        used = chunk.files if isinstance(chunk, UsedFiles) else saving.parts
        if meta.index < self._files.newest_index or not all(part_id in usable for part_id in used):
            return self._fail(meta, last)
        if isinstance(chunk, UsedFiles):
            saving.parts = {part_id: usable[part_id] for part_id in used}
            sizes = _sizes(saving.parts)
            version = LARGE_VERSION if chunk.has_large_values else LEAN_VERSION
            saving.writer = SnapshotWriter(saving.file, cluster, meta, version, sizes)
            return None
        if saving.writer is None:
            saving.writer = SnapshotWriter(saving.file, cluster, meta)
        saving.writer.add(chunk)
        if not last:
            return None
        mark = self._files.complete(saving, *saving.writer.finish(), saving.parts)
        self._saving = None
        return mark

    def _fail(self, meta: SnapshotMeta, last: bool) -> SnapshotSaved | None:
        """Discard the snapshot being saved, and ignore its remaining chunks."""
        self.abandon()
        self._failed = meta
        return self._report_failure(meta) if last else None

    def _report_failure(self, meta: SnapshotMeta) -> SnapshotSaved:
        self._failed = None
        return SnapshotSaved(meta, 0)

    def abandon(self) -> None:
        """Discard the snapshot being saved, if any."""
        self._failed = None
        if self._saving is not None:
            self._files.discard(self._saving)
            self._saving = None


class SnapshotReceiver:
    """Stores one snapshot from the leader at a time, and verifies it."""

    def __init__(self, files: SnapshotFiles, disk: Disk) -> None:
        self._files = files
        self._disk = disk
        self._receiving: _IncomingSnapshot | None = None

    @property
    def reused_parts(self) -> dict[int, OpenPartFile]:
        """The existing part files that the arriving snapshot needs."""
        return self._receiving.reused if self._receiving is not None else {}

    @property
    def incoming_bytes(self) -> int:
        """The space taken by a snapshot whose chunks are still arriving; for any thread."""
        receiving = self._receiving
        if receiving is None or receiving.idle_checks > _ACTIVE_CHECKS:
            return 0
        return receiving.written_bytes

    def store_chunk(
        self, received: ChunkReceived
    ) -> ChunkStored | SnapshotInstalled | SnapshotMark:
        """Store a chunk of a snapshot file from the leader.

        Returns:
            ChunkStored: where to continue, which differs from this chunk's end if it came out of
            order, or if files can be skipped. SnapshotInstalled with accepted False: refused and
            removed. SnapshotMark: complete, verified and durable; write this mark to the log.

        Raises:
            OSError: the disk failed, other than by being full.
        """
        try:
            return self._store_chunk(received)
        except OSError as error:
            if not is_full(error):
                raise
        self.abandon()
        return SnapshotInstalled(received.meta, accepted=False)

    def _store_chunk(
        self, received: ChunkReceived
    ) -> ChunkStored | SnapshotInstalled | SnapshotMark:
        meta = received.meta
        if received.offset == 0:
            self.abandon()
            self._receiving = _IncomingSnapshot(meta, *self._files.begin(meta))
        receiving = self._receiving
        if receiving is None or receiving.meta != meta:
            return ChunkStored(meta, 0)
        needed_offset = receiving.needed_offset(received.total_bytes)
        if not receiving.size_bytes <= received.offset <= needed_offset:
            return ChunkStored(meta, needed_offset)
        if received.offset + len(received.chunk) > received.total_bytes:
            self.abandon()
            return SnapshotInstalled(meta, accepted=False)
        had_header = receiving.parts is not None
        receiving.append(received, self._files.newest_parts)
        if not had_header and (lacked_bytes := self._lacked_bytes(receiving, received.total_bytes)):
            self.abandon()
            return SnapshotInstalled(meta, accepted=False, lacked_bytes=lacked_bytes)
        if not received.last:
            return ChunkStored(meta, receiving.needed_offset(received.total_bytes))
        return self._finish(receiving, received.total_bytes)

    def _lacked_bytes(self, receiving: _IncomingSnapshot, total_bytes: int) -> int:
        """Return by how much the rest of a snapshot exceeds the free space, if that is known."""
        if receiving.parts is None:
            return 0
        reused_bytes = sum([file.size_bytes for file in receiving.reused.values()])
        rest_bytes = total_bytes - receiving.size_bytes - reused_bytes
        return max(rest_bytes + rest_bytes // _OVERHEAD_PARTS - self._disk.free_bytes(), 0)

    def _finish(
        self, receiving: _IncomingSnapshot, total_bytes: int
    ) -> SnapshotInstalled | SnapshotMark:
        meta = receiving.meta
        wanted = meta.index >= self._files.newest_index and receiving.size_bytes == total_bytes
        if not wanted or not self._is_whole(receiving):
            self.abandon()
            return SnapshotInstalled(meta, accepted=False)
        receiving.file.sync()
        digest = read_digest(receiving.file)
        mark = self._files.complete(receiving, receiving.file.size_bytes, digest, receiving.files)
        self._receiving = None
        return mark

    def _is_whole(self, receiving: _IncomingSnapshot) -> bool:
        """Check every received byte of a snapshot, before anything is replaced by it."""
        try:
            head = read_head(receiving.file)
            wanted = (self._files.cluster, receiving.meta, _sizes(receiving.files))
            if (head.cluster, head.meta, head.parts) != wanted:
                return False
            for _ in read_chunks(receiving.file):
                pass
            verify_files(receiving.new_parts.files)
        except Corruption:
            return False
        return True

    def expire_incoming(self) -> None:
        """Remove a partly received snapshot that its sender has given up; called once a second."""
        if self._receiving is not None:
            self._receiving.idle_checks += 1
            if self._receiving.idle_checks > _PIN_CHECKS:
                self.abandon()

    def abandon(self) -> None:
        """Discard the snapshot being received, if any."""
        if self._receiving is not None:
            self._receiving.reused = {}
            self._files.discard(self._receiving)
            self._receiving = None


class SnapshotServer:
    """Reads snapshots for peers.

    A peer "pins" the snapshot that it is reading, which keeps the file open after it was replaced.
    """

    def __init__(self, files: SnapshotFiles, current: tuple[SnapshotMark, File] | None) -> None:
        self._files = files
        self._readable = [current] if current else []  # oldest first
        self._pins: dict[int, tuple[str, int]] = {}  # by peer: the file it reads, and checks left
        self._grace_checks = 0

    @property
    def replaced_names(self) -> list[str]:
        """The snapshots that are still open, but no longer current."""
        return [mark.name for mark, _ in self._readable[:-1]]

    def switch_to(self, mark: SnapshotMark, file: File) -> None:
        """Serve a new current snapshot."""
        self._readable.append((mark, file))
        self._grace_checks = _GRACE_CHECKS
        self._close_unused()

    def close(self) -> None:
        """Close all snapshots."""
        for _, file in self._readable:
            file.close()
        self._readable.clear()

    def read_chunk(self, wanted: ChunkWanted) -> ChunkRead:
        """Read raw bytes of a snapshot for a peer; total_bytes 0: it no longer exists.

        Raises:
            Corruption: one of its parts is damaged.
        """
        for mark, file in self._readable:
            if mark.meta == wanted.meta and 0 <= wanted.offset <= self._files.total_bytes(mark):
                self._pins[wanted.to] = (mark.name, _PIN_CHECKS)
                size_bytes = min(wanted.size_bytes_max, limits.SNAPSHOT_CHUNK_BYTES)
                chunk = file.read(wanted.offset, size_bytes)
                start = mark.size_bytes
                for part in self._files.parts(mark).values():
                    offset = wanted.offset + len(chunk) - start
                    if 0 <= offset < part.size_bytes and len(chunk) < size_bytes:
                        chunk += part.read_raw(offset, size_bytes - len(chunk))
                    start += part.size_bytes
                return ChunkRead(
                    wanted.to, mark.meta, self._files.total_bytes(mark), wanted.offset, chunk
                )
        return ChunkRead(wanted.to, wanted.meta, 0, wanted.offset, b"")

    def expire_pins(self) -> None:
        """Free the space of files that no peer has read for a while; called once a second."""
        self._pins = {peer: (name, left - 1) for peer, (name, left) in self._pins.items() if left}
        self._grace_checks = max(self._grace_checks - 1, 0)
        self._close_unused()

    def _close_unused(self) -> None:
        # The current snapshot stays open, and during the grace period also the previous one.
        for mark, file in self._readable[: -2 if self._grace_checks else -1]:
            if not self._is_pinned(mark):
                self._readable.remove((mark, file))
                self._files.forget(mark)
                file.close()

    def _is_pinned(self, mark: SnapshotMark) -> bool:
        return any(name == mark.name for name, _ in self._pins.values())


def _sizes(parts: dict[int, OpenPartFile]) -> PartSizes:
    return tuple([(file_id, file.size_bytes) for file_id, file in parts.items()])


def parts_of(disk: ReadableDisk, mark: SnapshotMark) -> dict[int, OpenPartFile]:
    """Open the part files of a snapshot, for a loader.

    Raises:
        Corruption: its header is damaged, or one of them is missing or has another size.
    """
    with closing(disk.open(mark.name)) as file:
        try:
            sizes = read_head(file).parts
        except Corruption as error:
            raise Corruption(f"{mark.name} at 0: {error}") from error
    return open_parts(disk, sizes)


def open_chunks(disk: ReadableDisk, mark: SnapshotMark) -> Iterator[bytes]:
    """Read the snapshot of a mark for a loader, chunk by chunk, with a separate file handle.

    Raises:
        FileNotFoundError: raised at once; it was replaced by a newer one.
        Corruption: while reading; it is damaged; names file and offset.
    """
    return _read_and_close(disk.open(mark.name), mark.name)


def _read_and_close(file: ReadableFile, name: str) -> Iterator[bytes]:
    try:
        yield from read_chunks(file, is_loading=True)
    except Corruption as error:
        raise Corruption(f"{name} {error}") from error
    finally:
        file.close()
