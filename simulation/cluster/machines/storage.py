"""A node's storage on a simulated disk, without threads; the simulator decides when it answers.

As in ThreadedStorage, requests wait in two queues: one for the log, one for snapshot files. A step
processes the front of a queue (for the log: all waiting writes) and makes the answers visible. A
crash can occur between request and step, or within a step after any of its disk calls.
"""

import contextlib
from collections import deque
from collections.abc import Callable, Iterator

from coord.protocol.parts import PartReaders, SnapshotChunk, chunk_bytes
from coord.raft.messages import (
    ChunkReceived,
    ChunkWanted,
    EntriesWanted,
    SnapshotMeta,
    Write,
    Written,
)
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
from coord.wal.snapshot_files import open_chunks
from coord.wal.wal import Wal
from simulation.cluster.machines.disk import Draw, SimulatedCrash, SimulatedDisk

Later = Callable[[Callable[[], None]], None]
"""Asks the simulator to call the given step after a delay."""

SMALL_FILES = LogSettings(
    segment_bytes=64 * 1024, fill_bytes=4096, reserve_bytes=16 * 1024, large_record_bytes=512
)
"""File sizes with which segments are often rotated and removed in short runs."""


class SimulatedStorage:
    """Implements coord.wal.interfaces.Storage over Wal and SimulatedDisk."""

    def __init__(
        self,
        disk: SimulatedDisk,
        identity: Identity,
        wake: Callable[[], None],
        later: Later | None = None,
        settings: LogSettings = SMALL_FILES,
    ) -> None:
        """Recover the data on the disk.

        Args:
            disk: outlives this object.
            identity: identity of the data folder.
            wake: called when poll() has new answers.
            later: schedules the steps; None: steps are only made by complete().
            settings: file sizes.
        """
        self._disk = disk
        self._wal = Wal.open(disk, identity, settings)
        self._wake = wake
        self._later = later
        self._alive = True
        self._answers: deque[Completion] = deque()
        self._log_jobs: deque[LogJob] = deque()
        self._file_jobs: deque[FileJob] = deque()
        self._backlog_bytes = 0

    # --- the port -----------------------------------------------------------------------------

    @property
    def recovered(self) -> Recovered:
        """What open found."""
        return self._wal.recovered

    @property
    def log_bytes(self) -> int:
        """Bytes of log written since the newest snapshot."""
        return self._wal.log.uncovered_bytes

    @property
    def removable_log_bytes(self) -> int:
        """Bytes of log files that a snapshot of all entries would remove."""
        return self._wal.log.removable_bytes

    @property
    def saving_backlog_bytes(self) -> int:
        """Snapshot bytes not written yet."""
        return self._backlog_bytes

    def write(self, write: Write) -> None:
        """Append and make durable; answers Written."""
        self._add_log_job(write)

    def flush(self) -> bool:
        """Return False: the simulator decides when a write ends."""
        return False

    def save_chunk(self, meta: SnapshotMeta, chunk: SnapshotChunk, last: bool) -> None:
        """Append to the node's own new snapshot; with `last`, answers SnapshotSaved."""
        self._backlog_bytes += chunk_bytes(chunk)
        self._add_file_job(SaveChunk(meta, chunk, last))

    def abandon_save(self) -> None:
        """Discard the snapshot being saved, if any."""
        self._add_file_job(AbandonSave())

    def make_room(self) -> None:
        """See `Wal.make_room_for_snapshot`."""
        self._add_file_job(MakeRoom())

    def read_chunk(self, wanted: ChunkWanted) -> None:
        """Read from the newest snapshot for a peer; answers ChunkRead."""
        self._add_file_job(wanted)

    def read_entries(self, wanted: EntriesWanted) -> None:
        """Read from the log on disk for a peer; answered by EntriesRead."""
        self._add_file_job(wanted)

    def store_chunk(self, received: ChunkReceived) -> None:
        """Store a chunk from the leader; answers ChunkStored, at the end SnapshotInstalled."""
        self._add_file_job(received)

    def poll(self) -> list[Completion]:
        """Return the available answers."""
        if not self._answers:
            return []
        answers = list(self._answers)
        self._answers.clear()
        return answers

    def open_snapshot(self) -> Iterator[bytes]:
        """Read the newest durable snapshot in chunks; nothing if there is none."""
        mark = self._wal.log.mark
        return open_chunks(self._disk, mark) if mark is not None else iter(())

    def open_parts(self) -> PartReaders:
        """Return the part files of the newest durable snapshot."""
        return self._wal.snapshot_files.parts(self._wal.log.mark)

    def token(self) -> int:
        """Return a random number from 1 to 2**63 - 1, for the ids of new part files."""
        return self._wal.disk.token()

    def check(self, retention: LogRetention | None = None) -> None:
        """Check the files; the step raises Corruption if they are damaged."""
        self._add_file_job(CheckFolder(retention))

    @property
    def has_used_reserve(self) -> bool:
        """Whether the log's reserve file was given up on a full disk, and is not back yet."""
        return self._wal.log.is_out_of_space

    @property
    def incoming_bytes(self) -> int:
        """Disk space taken so far by the snapshot that is arriving from the leader."""
        return self._wal.snapshot_files.receiver.incoming_bytes

    def free_bytes(self) -> int:
        """Free space on the disk of the log."""
        if self._wal.log.lacks_reserve:
            self._add_file_job(RegainReserve())
        return self._wal.free_bytes()

    def close(self) -> None:
        """Complete all requests, then release the directory."""
        self.complete()
        self._alive = False
        self._wal.close()

    # --- what a simulator calls ---------------------------------------------------------------

    @property
    def waiting(self) -> int:
        """Number of waiting requests."""
        return len(self._log_jobs) + len(self._file_jobs)

    def complete(self, steps: int | None = None) -> None:
        """Make up to `steps` steps, beginning with the log; None: until nothing is waiting."""
        while steps is None or steps > 0:
            if self._log_jobs:
                self._step_log()
            elif self._file_jobs:
                self._step_files()
            else:
                return
            steps = None if steps is None else steps - 1

    def crash(self, draw: Draw, calls: int = 0) -> None:
        """Crash the process and lose unsynced data; no further answers become visible.

        Args:
            draw: decides which unsynced bytes and names survive.
            calls: maximum number of disk calls for waiting requests before the crash, so that it
                can interrupt a write.
        """
        if calls > 0:
            self._disk.crash_at(calls)
            with contextlib.suppress(SimulatedCrash):
                self.complete()
        self._alive = False
        self._answers.clear()
        self._disk.crash(draw)

    # --- steps --------------------------------------------------------------------------------

    def _add_log_job(self, job: LogJob) -> None:
        self._log_jobs.append(job)
        if self._later is not None:
            self._later(self._step_log)

    def _add_file_job(self, job: FileJob) -> None:
        self._file_jobs.append(job)
        if self._later is not None:
            self._later(self._step_files)

    def _step_log(self) -> None:
        """Process the front of the log's queue; no effect if it is empty."""
        if not self._alive or not self._log_jobs:
            return
        job = self._log_jobs[0]
        if isinstance(job, PutMark):
            self._log_jobs.popleft()
            self._add_file_job(put_mark(self._wal, job))
            self._answer(job.answer)
            return
        writes: list[Write] = []
        for write in self._log_jobs:
            if not isinstance(write, Write):
                break
            writes.append(write)
        self._wal.log.append(writes)
        for write in writes:
            self._log_jobs.popleft()
            self._answers.append(Written(write.ticket))
        self._wake()

    def _step_files(self) -> None:
        """Process the front of the queue for snapshot files."""
        if not self._alive or not self._file_jobs:
            return
        job = self._file_jobs.popleft()
        if isinstance(job, SaveChunk):
            self._backlog_bytes -= chunk_bytes(job.chunk)
        result = do_file_job(self._wal, job)
        if isinstance(result, PutMark):
            self._add_log_job(result)
        elif isinstance(result, ContinueRead):
            self._add_file_job(result)
        elif result is not None:
            self._answer(result)

    def _answer(self, answer: Completion) -> None:
        self._answers.append(answer)
        self._wake()
