"""The opened data folder of a node, with its identity, log and snapshots.

Synchronous and without threads, so that a simulator can call it step by step. `log` and
`snapshot_files` share only the disk, so each can be used by a separate thread. To be safe against
crashes, the order is: make the snapshot file durable under its final name, write the mark to the
log, then remove the old snapshot and segments.
"""

import errno
from collections.abc import Sequence
from contextlib import closing

import attrs

from coord.errors import Corruption
from coord.raft.messages import HardState
from coord.wal.disk import Disk, RealDisk, is_full
from coord.wal.identity import (
    IDENTITY_NAME,
    Identity,
    check_identity,
    read_identity,
    write_identity,
)
from coord.wal.image import LogImage
from coord.wal.interfaces import Recovered
from coord.wal.items import SnapshotMark
from coord.wal.kept_segments import KeptSegments
from coord.wal.log import RESERVE_NAME, Log, LogSettings, LogState, start_segment
from coord.wal.old_entries import OldEntries
from coord.wal.part_files import is_part_name
from coord.wal.reader import read_first_head
from coord.wal.record import Link
from coord.wal.recovery import RecoveredLog, recover_log
from coord.wal.scrub import Scrubber
from coord.wal.segment import segment_name, segment_number, segment_numbers
from coord.wal.snapshot_files import SnapshotFiles, is_snapshot_name
from coord.wal.watermark import WATERMARK_NAME

RESERVE_MARKER_NAME = "reserve-created"
"""An empty file which shows that a missing reserve was deleted for space, and had once fitted."""
_SMALL_SNAPSHOT_SHARE = 8  # of the reserve
_LOG_SHARE = 4  # of the free space, while the reserve is borrowed
_TEMPORARY_SUFFIX = ".tmp"
_TORN_SUFFIX = ".torn"


@attrs.frozen
class Wal:
    """An open data directory."""

    disk: Disk
    settings: LogSettings
    log: Log
    snapshot_files: SnapshotFiles
    recovered: Recovered
    kept_segments: KeptSegments = attrs.field(init=False)
    old_entries: OldEntries = attrs.field(init=False)
    _scrubber: Scrubber = attrs.field(init=False)

    @kept_segments.default
    def _new_kept_segments(self) -> KeptSegments:
        return KeptSegments(self.disk, self.log.end.link.log)

    @old_entries.default
    def _new_old_entries(self) -> OldEntries:
        return OldEntries(self.disk, self.log)

    @_scrubber.default
    def _new_scrubber(self) -> Scrubber:
        folder = self.disk.by_path() if isinstance(self.disk, RealDisk) else self.disk
        return Scrubber(folder, self.log.identity)

    @staticmethod
    def open(disk: Disk, identity: Identity, settings: LogSettings | None = None) -> Wal:
        """Open a data folder; initialize it if it is empty.

        Args:
            disk: the directory; closed by close(), and by a failed open.
            identity: its current or new identity.
            settings: file sizes; the defaults are for a real node.

        Raises:
            Unavailable: another process has it.
            Misuse: it belongs to another node or cluster.
            Corruption: it is damaged; names file and offset. Only temporary files were removed.
            OSError: the disk failed.
        """
        try:
            disk.lock()
            return _open(disk, identity, settings or LogSettings())
        except BaseException:
            disk.close()
            raise

    @property
    def kept_bytes_max(self) -> int:
        """The most log to keep for a lagging member; beyond that, sending a snapshot is cheaper."""
        mark = self.snapshot_files.current
        snapshot_bytes = 0 if mark is None else self.snapshot_files.total_bytes(mark)
        return max(snapshot_bytes, self.settings.kept_bytes_min)

    def release(self, mark: SnapshotMark, obsolete: Sequence[str]) -> None:
        """Remove what a durable mark has replaced: the older snapshot, then `obsolete` in order.

        Each removal is durable before the next one, because a gap between segments would look like
        damage.
        """
        self._scrubber.end_pass()
        self.snapshot_files.adopt(mark)
        for name in obsolete:
            self.kept_segments.retire(name)
            self.disk.sync_directory()
        self.kept_segments.trim(self.kept_bytes_max)

    def check(self) -> None:
        """Sync the high-water mark, and check the files; for the thread of `snapshot_files`.

        Raises:
            Corruption: the next start would not find everything; names the file.
            OSError: the disk failed.
        """
        self.log.watermark.sync()
        mark = self.snapshot_files.current
        self._scrubber.check(
            self.log.first_segment, self.log.end, mark, self.snapshot_files.parts(mark)
        )

    def free_bytes(self) -> int:
        """Free space for this process. While the reserve is used up, a quarter is kept for the log.

        If the reserve does not fit although the system reports enough, a quota hides the space.
        """
        free_bytes = self.disk.free_bytes()
        if not self.log.is_out_of_space:
            return free_bytes
        if free_bytes >= 2 * self.settings.reserve_bytes:
            return 0
        return free_bytes - free_bytes // _LOG_SHARE

    def make_room_for_snapshot(self, *, follows_deletes: bool = False) -> None:
        """After a failed snapshot, delete the log's reserve if not even a small snapshot fits.

        Only a snapshot frees the space of deleted keys. One that follows deletes therefore gets the
        reserve unless there is so much space that it would be recreated immediately.
        """
        share = 1 if follows_deletes else _SMALL_SNAPSHOT_SHARE
        if self.disk.free_bytes() < self.settings.reserve_bytes // share:
            self.log.release_reserve()

    def regain_reserve(self) -> None:
        """Create the log's reserve file if it is missing and there is space."""
        if self.log.lacks_reserve and _ensure_reserve(self.disk, self.settings):
            self.log.reserve_regained()

    def close(self) -> None:
        """Close all files and release the directory."""
        self._scrubber.end_pass()
        self.log.close()
        self.snapshot_files.close()
        self.disk.close()


def is_log_file(name: str) -> bool:
    """Whether an opened folder keeps its data in a file of this name."""
    is_segment = segment_number(name) is not None
    is_snapshot = is_snapshot_name(name) or is_part_name(name)
    return is_segment or is_snapshot or name in (IDENTITY_NAME, WATERMARK_NAME)


def _open(disk: Disk, identity: Identity, settings: LogSettings) -> Wal:
    # If a process died between a rename and its sync, the name may not be durable yet.
    disk.sync_directory()
    for name in disk.list():
        if name.endswith(_TEMPORARY_SUFFIX):
            disk.remove(name)
    numbers = segment_numbers(disk)
    log_id = _settle_identity(disk, identity, settings, numbers)
    if not numbers:
        numbers = [1]
    recovered_log = _recover(disk, identity, log_id, numbers, settings)
    image = recovered_log.image
    snapshot_files = SnapshotFiles(disk, identity, image.mark)
    _remove_strays(disk, image, numbers)
    snapshot_files.remove_unused_parts()
    is_reserved = _ensure_reserve(disk, settings)
    state = LogState(recovered_log.link, image.hard_state, image.mark, image.last_index)
    sizes = ((entry.index, len(entry.payload)) for entry in image.entries)
    log = Log(
        disk=disk,
        identity=identity,
        settings=settings,
        state=state,
        segment=recovered_log.segment,
        finished=recovered_log.finished,
        sizes=sizes,
    )
    log.lacks_reserve = not is_reserved
    if not is_reserved:
        has_hidden_quota = disk.free_bytes() >= 2 * settings.reserve_bytes
        log.is_out_of_space = has_hidden_quota or RESERVE_MARKER_NAME in disk.list()
    return Wal(disk, settings, log, snapshot_files, _describe(image, recovered_log.note))


def _recover(
    disk: Disk, identity: Identity, log_id: int, numbers: list[int], settings: LogSettings
) -> RecoveredLog:
    """Read the log and repair its end, using the reserve if the disk is full."""
    try:
        return recover_log(disk, identity, log_id, numbers, settings.fill_bytes)
    except OSError as error:
        if not is_full(error) or RESERVE_NAME not in disk.list():
            raise
    disk.remove(RESERVE_NAME)
    disk.sync_directory()
    return recover_log(disk, identity, log_id, numbers, settings.fill_bytes)


def _settle_identity(
    disk: Disk, identity: Identity, settings: LogSettings, numbers: list[int]
) -> int:
    """Check the identity of the folder, or write it if it is new; return the log id."""
    stored = read_identity(disk)
    if stored is not None:
        check_identity(stored[0], identity)
        if not numbers:
            raise Corruption(
                f"{segment_name(1)}: the log is missing, although {IDENTITY_NAME} exists"
            )
        return stored[1]
    was_used = any(
        is_snapshot_name(name) or is_part_name(name) or name == WATERMARK_NAME
        for name in disk.list()
    )
    if was_used or numbers not in ([], [1]):
        raise Corruption(f"{IDENTITY_NAME}: missing, although a log or snapshot exists")
    if numbers:
        # After a crash between creating the first segment and the identity, nothing was written
        # yet.
        head = read_first_head(disk, 1)
        check_identity(Identity(head.cluster, head.node), identity)  # type: ignore[arg-type]
        log_id = head.log
        recovered_log = recover_log(disk, identity, log_id, numbers, settings.fill_bytes)
        recovered_log.segment.file.close()
        if recovered_log.link.sequence != 2:
            raise Corruption(f"{IDENTITY_NAME}: missing, although the log has been used")
    else:
        log_id = disk.token()
        state = LogState(Link(log_id, 1, 0), HardState(), None, 0)
        segment, _ = start_segment(disk, identity, settings, state, 1, 0)
        segment.file.close()
    write_identity(disk, identity, log_id)
    return log_id


def _remove_strays(disk: Disk, image: LogImage, numbers: list[int]) -> None:
    """Remove files left by a crash between a mark and its clean-up."""
    kept = {image.mark.name} if image.mark is not None else set()
    segments = {segment_name(number) for number in numbers}
    for name in disk.list():
        unnamed = is_snapshot_name(name) and name not in kept
        orphan = name.endswith(_TORN_SUFFIX) and name.removesuffix(_TORN_SUFFIX) not in segments
        if unnamed or orphan:
            disk.remove(name)


def _ensure_reserve(disk: Disk, settings: LogSettings) -> bool:
    """Create the reserve file, which allows a write to finish on a full disk.

    Returns:
        Whether there is a reserve, or the file system does not support one.
    """
    if not settings.reserve_bytes:
        return True
    if RESERVE_NAME in disk.list():
        with closing(disk.open(RESERVE_NAME)) as file:
            if file.size_bytes >= settings.reserve_bytes:
                _mark_reserve(disk)  # earlier releases did not
                return True
        disk.remove(RESERVE_NAME)  # a crash has left its name without its space
    if disk.free_bytes() < 2 * settings.reserve_bytes:
        return False
    try:
        disk.reserve(RESERVE_NAME, settings.reserve_bytes)
        # If a power loss took the file, a nearly full disk would have no room to create it again.
        with closing(disk.open(RESERVE_NAME)) as file:
            file.sync()
        _mark_reserve(disk)
        disk.sync_directory()
    except OSError as error:
        if not is_full(error) and error.errno != errno.EOPNOTSUPP:
            raise
        if RESERVE_NAME in disk.list():
            disk.remove(RESERVE_NAME)
        return not is_full(error)
    return True


def _mark_reserve(disk: Disk) -> None:
    """Record that the folder has a reserve. Borrowing it syncs the directory, and so the marker."""
    if RESERVE_MARKER_NAME in disk.list():
        return
    try:
        disk.create(RESERVE_MARKER_NAME).close()
    except OSError as error:
        if not is_full(error):  # a member must start on a full disk; the next start tries again
            raise


def _describe(image: LogImage, note: str) -> Recovered:
    """Return the recovered state for the storage interface."""
    state = image.hard_state
    reached = image.mark.meta.index if image.mark is not None else 0
    # Only a hint: limit it to the range of the snapshot and the log (large writes are split).
    commit = min(max(state.commit, reached), image.last_index)
    meta = image.mark.meta if image.mark is not None else None
    return Recovered(HardState(state.term, state.vote, commit), meta, tuple(image.entries), note)
