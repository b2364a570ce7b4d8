"""The storage of a running node: one thread for the log, one for snapshot files.

The log thread makes all waiting writes durable with one sync, and reports them (group commit). A
single small write is instead made durable by the node's own thread. The snapshot thread does the
slow work, so that the log never waits for it. When a snapshot file is durable, it passes a mark to
the log thread. Answers go into one queue, with one wake() per batch. Any failure ends the process
through on_fatal, and nothing is acknowledged after it.
"""

import os
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from queue import SimpleQueue
from typing import NoReturn

import attrs
import msgspec

from coord.errors import CoordError
from coord.monitoring.histogram import Histogram, doubling
from coord.process.echo import write_nonblocking
from coord.protocol import limits
from coord.protocol.parts import PartReaders, SnapshotChunk, chunk_bytes
from coord.raft.messages import (
    ChunkReceived,
    ChunkWanted,
    EntriesWanted,
    SnapshotMeta,
    Write,
    Written,
)
from coord.wal.disk import Disk, RealDisk
from coord.wal.identity import Identity
from coord.wal.interfaces import Completion, LogRetention, Recovered
from coord.wal.jobs import (
    AbandonSave,
    CheckFolder,
    ContinueRead,
    FileJob,
    LogJob,
    MakeRoom,
    PutMark,
    RegainReserve,
    SaveChunk,
    do_file_job,
    put_mark,
)
from coord.wal.log import LogSettings
from coord.wal.page_cache import PageSplitter
from coord.wal.snapshot_files import open_chunks
from coord.wal.wal import Wal

QUEUED_BYTES_MAX = 4 * limits.PROPOSALS_BYTES_MAX
EXIT_STORAGE_FAILED = 70
INLINE_BYTES_MAX = 4 * limits.KIB  # size of a few small writes; more are passed to the thread
SLOW_SYNC_S = 0.02  # if such a small write took longer than this...
SLOW_DISK_S = 10.0  # ...the log thread does all writes for this time

Wake = Callable[[], None]
OnFatal = Callable[[BaseException], None]


class _Stop(msgspec.Struct, frozen=True):
    """The last job of a queue."""


def exit_at_once(error: BaseException) -> NoReturn:
    """End the process without clean-up, because the state of the disk is unknown."""
    reason = str(error) if isinstance(error, CoordError) else repr(error)
    write_nonblocking(f"coord: storage failed, ending the process: {reason}\n".encode())
    os._exit(EXIT_STORAGE_FAILED)


def open_storage(
    directory: str | Disk,
    identity: Identity,
    wake: Wake,
    on_fatal: OnFatal = exit_at_once,
    settings: LogSettings | None = None,
) -> ThreadedStorage:
    """Open a data directory and start its threads.

    Args:
        directory: created if missing; used by one node only. A disk that is already open is closed
            with the storage.
        identity: the identity of the folder.
        wake: called from a storage thread after answers became ready; must not block.
        on_fatal: called from a storage thread when the disk failed or a file was found damaged.
            Nothing is written to the log or answered from then on; the process must end.
        settings: file sizes; the defaults are for a real node.

    Raises:
        Unavailable: another process has the directory.
        Misuse: it belongs to another node or cluster.
        Corruption: it is damaged; names file and offset.
        OSError: the disk failed.
    """
    disk = RealDisk(directory) if isinstance(directory, str) else directory
    return ThreadedStorage(disk, identity, wake, on_fatal, settings)


class ThreadedStorage:
    """Implements coord.wal.interfaces.Storage. Its methods belong to one thread, the node's."""

    def __init__(
        self,
        disk: Disk,
        identity: Identity,
        wake: Wake,
        on_fatal: OnFatal = exit_at_once,
        settings: LogSettings | None = None,
    ) -> None:
        """Open `disk` (see open_storage) and start the threads."""
        wal = Wal.open(disk, identity, settings)
        self._recovered = wal.recovered
        self._wal = attrs.evolve(wal, recovered=attrs.evolve(wal.recovered, entries=()))
        self._wake = wake
        self._on_fatal = on_fatal
        self._failed = threading.Event()
        self._answers: deque[Completion] = deque()
        self._log_jobs: SimpleQueue[LogJob | _Stop] = SimpleQueue()
        self._file_jobs: SimpleQueue[FileJob | _Stop] = SimpleQueue()
        self._handed: list[Write] = []
        self._log_free = threading.Lock()
        """Held while writing to the log, by its thread or by the node's own thread."""
        self.sync_times = Histogram(doubling(0.00003125, 19))
        """Duration of each log write with its sync, in seconds."""
        self._writing_since_s = 0.0  # 0: no write is in progress
        self._inline_from_s = 0.0
        self._is_checking = False
        self._pages = PageSplitter(disk) if isinstance(disk, RealDisk) else None
        self._queued_writes = self._served_writes = 0
        # Each counter is written by one thread; the differences are the work in progress.
        self._written_in_bytes = self._written_out_bytes = 0
        self._saved_in_bytes = self._saved_out_bytes = 0
        self._log_thread = self._thread("coord-log", self._serve_log)
        self._file_thread = self._thread("coord-snapshot", self._serve_files)
        self._log_thread.start()
        self._file_thread.start()

    @property
    def recovered(self) -> Recovered:
        """The state found when opening. Its entries are available only until the first write."""
        return self._recovered

    @property
    def log_bytes(self) -> int:
        """Bytes of log written since the newest snapshot."""
        return self._wal.log.uncovered_bytes

    def syncing_ms(self) -> float:
        """How long the log write in progress has taken; 0 without one."""
        since_s = self._writing_since_s
        return 1000 * (time.monotonic() - since_s) if since_s else 0.0

    @property
    def has_failed(self) -> bool:
        """Whether the disk failed or was found damaged; the process ends then."""
        return self._failed.is_set()

    @property
    def removable_log_bytes(self) -> int:
        """Bytes of log files that a snapshot of all entries would remove."""
        return self._wal.log.removable_bytes

    @property
    def saving_backlog_bytes(self) -> int:
        """Snapshot bytes that are not written yet."""
        return self._saved_in_bytes - self._saved_out_bytes

    def write(self, write: Write) -> None:
        """Queue a write to be made durable; answered by Written."""
        if self._recovered.entries:
            # The node has these entries; another reference would keep the whole log in memory.
            self._recovered = attrs.evolve(self._recovered, entries=())
        self._written_in_bytes += _payload_bytes(write)
        assert self._written_in_bytes - self._written_out_bytes <= QUEUED_BYTES_MAX
        self._handed.append(write)

    def flush(self) -> bool:
        """Make a single small write durable directly, or pass the queued writes to the log thread.

        Passing a write to the thread and back takes about as long as the sync of a fast disk, so it
        pays only for slow writes. After a slow sync, the thread does all writes for some time, so
        that the node's loop does not wait for a slow disk again.
        """
        handed = self._handed
        if not handed or self._failed.is_set():
            return False
        if not self._is_lone() or not self._log_free.acquire(blocking=False):
            self._hand_over()
            return False
        self._handed = []
        try:
            self._run(lambda: self._commit_here(handed))
        finally:
            self._log_free.release()
        return True

    def _hand_over(self) -> None:
        """Pass the queued writes to the log thread."""
        self._queued_writes += len(self._handed)
        for write in self._handed:
            self._log_jobs.put(write)
        self._handed = []

    def _is_lone(self) -> bool:
        """Whether nothing is in progress, and the queued writes are small enough to do directly."""
        return (
            self._queued_writes == self._served_writes
            and self._written_in_bytes - self._written_out_bytes <= INLINE_BYTES_MAX
            and time.monotonic() >= self._inline_from_s
        )

    def _commit_here(self, writes: list[Write]) -> None:
        answers = self._make_durable(writes)
        if not self._failed.is_set():
            self._answers.extend(answers)

    def save_chunk(self, meta: SnapshotMeta, chunk: SnapshotChunk, last: bool) -> None:
        """Append to the node's own new snapshot; with `last`, answered by SnapshotSaved."""
        self._hand_over()  # a mark must not overtake the writes before it
        self._saved_in_bytes += chunk_bytes(chunk)
        assert self.saving_backlog_bytes <= QUEUED_BYTES_MAX
        self._file_jobs.put(SaveChunk(meta, chunk, last))

    def abandon_save(self) -> None:
        """Discard the snapshot being saved, if any."""
        self._file_jobs.put(AbandonSave())

    def make_room(self) -> None:
        """See `Wal.make_room_for_snapshot`."""
        self._file_jobs.put(MakeRoom())

    def read_chunk(self, wanted: ChunkWanted) -> None:
        """Read from the newest snapshot for a peer; answered by ChunkRead."""
        self._file_jobs.put(wanted)

    def read_entries(self, wanted: EntriesWanted) -> None:
        """Read from the log on disk for a peer; answered by EntriesRead."""
        self._file_jobs.put(wanted)

    def store_chunk(self, received: ChunkReceived) -> None:
        """Store a chunk from the leader; answered by ChunkStored or SnapshotInstalled."""
        self._hand_over()
        self._file_jobs.put(received)

    def poll(self) -> list[Completion]:
        """Return the answers that are ready, without waiting."""
        answers = self._answers
        return [answers.popleft() for _ in range(len(answers))] if answers else []

    def open_snapshot(self) -> Iterator[bytes]:
        """Read the newest durable snapshot in chunks; nothing if there is none.

        Raises:
            Corruption: the file is damaged; names it and the offset. Discard the chunks read
                before.
        """
        while (mark := self._wal.log.mark) is not None:
            try:
                return open_chunks(self._wal.disk, mark)
            except FileNotFoundError:
                if self._wal.log.mark is mark:
                    raise
        return iter(())

    def open_parts(self) -> PartReaders:
        """Return the part files of the newest durable snapshot."""
        return self._wal.snapshot_files.parts(self._wal.log.mark)

    def token(self) -> int:
        """Return a random number from 1 to 2**63 - 1, for the ids of new part files."""
        return self._wal.disk.token()

    def check(self, retention: LogRetention | None = None) -> None:
        """Queue a check of the files, unless the last one still waits; damage is fatal."""
        if not self._is_checking:
            self._is_checking = True
            self._file_jobs.put(CheckFolder(retention))

    @property
    def has_used_reserve(self) -> bool:
        """Whether the log's reserve file was given up on a full disk, and is not back yet."""
        return self._wal.log.is_out_of_space

    @property
    def incoming_bytes(self) -> int:
        """Disk space taken so far by the snapshot that is arriving from the leader."""
        return self._wal.snapshot_files.receiver.incoming_bytes

    def free_bytes(self) -> int:
        """Free disk space of the log, without its reserve; see `Wal.free_bytes`."""
        if self._wal.log.lacks_reserve and self._file_jobs.empty():
            self._file_jobs.put(RegainReserve())
        return self._wal.free_bytes()

    def close(self) -> None:
        """Finish all queued work, then close the files."""
        self._hand_over()
        self._file_jobs.put(_Stop())  # first, because it may still pass marks to the log
        self._file_thread.join()
        self._log_jobs.put(_Stop())
        self._log_thread.join()
        if not self._failed.is_set():
            self._run(self._wal.check)  # the last chance to notice a loss while memory has the data
        self._run(self._wal.close)

    def _thread(self, name: str, work: Callable[[], None]) -> threading.Thread:
        return threading.Thread(target=self._run, args=(work,), name=name, daemon=True)

    def _run(self, work: Callable[[], None]) -> None:
        """Run a thread's work; any error ends the process."""
        try:
            work()
        except BaseException as error:  # noqa: BLE001  a dead thread must not go unnoticed
            self._failed.set()
            self._on_fatal(error)

    def _serve_log(self) -> None:
        jobs = self._log_jobs
        while True:
            batch = [jobs.get()]
            batch.extend(jobs.get_nowait() for _ in range(jobs.qsize()))
            # Never released after an error, so that the node's own thread writes nothing more.
            self._log_free.acquire()
            is_over = self._serve_log_batch(batch)
            self._log_free.release()
            if is_over:
                return

    def _serve_log_batch(self, batch: list[Write | PutMark | _Stop]) -> bool:
        """Process a batch in order, combining consecutive writes; return True at the end."""
        writes: list[Write] = []
        for job in batch:
            if isinstance(job, Write):
                writes.append(job)
                continue
            self._commit(writes)
            writes = []
            if isinstance(job, _Stop) or self._failed.is_set():
                return True
            self._put_mark(job)
        self._commit(writes)
        return False

    def _commit(self, writes: list[Write]) -> None:
        """Make the writes durable together, then report each."""
        if writes and not self._failed.is_set():
            answers = self._make_durable(writes)
            self._served_writes += len(writes)
            self._answer(*answers)

    def _make_durable(self, writes: list[Write]) -> list[Written]:
        began_s = self._writing_since_s = time.monotonic()
        self._wal.log.append(writes)
        self._writing_since_s = 0.0
        ended_s = time.monotonic()
        size_bytes = sum(map(_payload_bytes, writes))
        self.sync_times.observe(ended_s - began_s)
        if ended_s - began_s > SLOW_SYNC_S and size_bytes <= INLINE_BYTES_MAX:
            self._inline_from_s = ended_s + SLOW_DISK_S
        self._written_out_bytes += size_bytes
        return [Written(write.ticket) for write in writes]

    def _put_mark(self, job: PutMark) -> None:
        # Release first, because after the answer, chunks of the new file may be requested.
        self._file_jobs.put(put_mark(self._wal, job))
        self._answer(job.answer)

    def _serve_files(self) -> None:
        while not isinstance(job := self._file_jobs.get(), _Stop):
            result = do_file_job(self._wal, job)
            if isinstance(job, SaveChunk):
                self._saved_out_bytes += chunk_bytes(job.chunk)
            elif isinstance(job, CheckFolder):
                if self._pages is not None:
                    self._pages.look(self._wal.log.end)
                self._is_checking = False
            if isinstance(result, PutMark):
                self._log_jobs.put(result)
            elif isinstance(result, ContinueRead):
                self._file_jobs.put(result)
            elif result is not None:
                self._answer(result)

    def _answer(self, *answers: Completion) -> None:
        """Report to the node, but never after a failure of any thread."""
        if self._failed.is_set():
            return
        self._answers.extend(answers)
        self._wake()


def _payload_bytes(write: Write) -> int:
    return sum([len(entry.payload) for entry in write.entries])
