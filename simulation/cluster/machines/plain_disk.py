"""A simplified disk for tests of consensus: it has no files, only durable and pending data.

It is ten times faster than the real log on a simulated disk. A crash keeps the beginning of the
pending data, possibly with only part of a write.
"""

from collections.abc import Callable, Iterator
from random import Random

import attrs

from coord.protocol.parts import PartReaders, SnapshotChunk
from coord.raft.messages import (
    ChunkRead,
    ChunkReceived,
    ChunkStored,
    ChunkWanted,
    EntriesWanted,
    Entry,
    HardState,
    SnapshotInstalled,
    SnapshotMeta,
    Write,
    Written,
)
from coord.wal.interfaces import Completion, LogRetention, Recovered, SnapshotSaved
from simulation.cluster.schedule import Schedule


@attrs.frozen
class _Save:
    """A snapshot to make durable, either the node's own or a received one."""

    meta: SnapshotMeta
    content: bytes
    received: bool
    keep_suffix: bool


@attrs.define
class _Durable:
    """The data that survives a crash."""

    hard: HardState = attrs.field(factory=HardState)
    meta: SnapshotMeta | None = None
    content: bytes = b""
    entries: list[Entry] = attrs.field(factory=list)

    def write(self, hard: HardState | None, entries: tuple[Entry, ...]) -> None:
        if hard is not None:
            self.hard = hard
        if entries:
            first = entries[0].index
            self.entries = [entry for entry in self.entries if entry.index < first]
            self.entries += entries

    def save(self, save: _Save) -> None:
        index = save.meta.index
        self.meta = save.meta
        self.content = save.content
        kept = [entry for entry in self.entries if entry.index > index]
        self.entries = kept if save.keep_suffix else []


class PlainMachine:
    """A machine whose disk is a value; see simulation.cluster.machines.host.Machine."""

    def __init__(self, schedule: Schedule, name: str, sync_min_ms: float, sync_mean_ms: float):
        self._schedule = schedule
        self._rng: Random = schedule.stream(f"disk {name}")
        self._sync_min_ms = sync_min_ms
        self._sync_mean_ms = sync_mean_ms
        self._slow_ms = 0.0
        self.torn = 0
        self._durable = _Durable()
        self._storage: PlainStorage | None = None

    def open(self, wake: Callable[[], None]) -> PlainStorage:
        """Recover; see Machine."""
        self._storage = PlainStorage(self, wake)
        return self._storage

    def crash(self) -> None:
        """Keep the beginning of the pending data, of random length; see Machine."""
        storage = self._storage
        self._storage = None
        if storage is None:
            return
        pending = storage.pending
        kept = self._rng.randint(0, len(pending))
        for asked in pending[:kept]:
            self.make_durable(asked)
        torn = pending[kept] if kept < len(pending) else None
        if isinstance(torn, Write) and torn.entries and self._rng.random() < 0.5:
            self.torn += 1
            some = torn.entries[: self._rng.randint(0, len(torn.entries) - 1)]
            self._durable.write(torn.hard_state, some)

    def slow_down(self, sync_ms: float) -> None:
        """See Machine."""
        self._slow_ms = sync_ms

    def fill(self, full: bool) -> None:
        """No effect: this disk is never full."""

    def calm(self) -> None:
        """No effect: this disk has no random faults."""

    @property
    def durable(self) -> _Durable:
        """The data that a crash would leave."""
        return self._durable

    def make_durable(self, asked: Write | _Save) -> None:
        """Make one request durable."""
        if isinstance(asked, Write):
            self._durable.write(asked.hard_state, asked.entries)
        else:
            self._durable.save(asked)

    def sync_later(self, storage: PlainStorage) -> None:
        """Make the pending requests durable after the time of a sync."""
        delay_ms = self._sync_min_ms + self._rng.expovariate(1 / self._sync_mean_ms)
        count = len(storage.pending)
        self._schedule.after(delay_ms + self._slow_ms, lambda: self._synced(storage, count))

    def _synced(self, storage: PlainStorage, count: int) -> None:
        if storage is not self._storage:
            return
        done = storage.pending[:count]
        storage.pending = storage.pending[count:]
        for asked in done:
            self.make_durable(asked)
            storage.finish(asked)
        storage.syncing = False
        storage.maybe_sync()
        storage.wake()


class PlainStorage:
    """Storage over a PlainMachine."""

    def __init__(self, machine: PlainMachine, wake: Callable[[], None]) -> None:
        durable = machine.durable
        self.recovered = Recovered(durable.hard, durable.meta, tuple(durable.entries))
        self.pending: list[Write | _Save] = []
        self.syncing = False
        self.wake = wake
        self._machine = machine
        self._done: list[Completion] = []
        self._saving: list[bytes] = []
        self._receiving: list[bytes] = []
        self._log_bytes = sum(len(entry.payload) for entry in durable.entries)

    @property
    def log_bytes(self) -> int:
        """See Storage."""
        return self._log_bytes

    @property
    def removable_log_bytes(self) -> int:
        """Bytes of log files that a snapshot of all entries would remove."""
        return self._log_bytes

    @property
    def saving_backlog_bytes(self) -> int:
        """See Storage."""
        return 0

    def write(self, write: Write) -> None:
        """See Storage."""
        self._log_bytes += sum(len(entry.payload) for entry in write.entries)
        self._ask(write)

    def flush(self) -> bool:
        """Return False: the owner completes all requests."""
        return False

    def save_chunk(self, meta: SnapshotMeta, chunk: SnapshotChunk, last: bool) -> None:
        """See Storage."""
        assert isinstance(chunk, bytes), "there is no store"
        self._saving.append(chunk)
        if last:
            self._ask(_Save(meta, b"".join(self._saving), received=False, keep_suffix=True))
            self._saving.clear()

    def abandon_save(self) -> None:
        """See Storage."""
        self._saving.clear()

    def make_room(self) -> None:
        """Do nothing: there is no reserve."""

    def read_chunk(self, wanted: ChunkWanted) -> None:
        """See Storage."""
        durable = self._machine.durable
        chunk = b""
        total = 0
        if durable.meta == wanted.meta:
            chunk = durable.content[wanted.offset : wanted.offset + 64]
            total = len(durable.content)
        self._done.append(ChunkRead(wanted.to, wanted.meta, total, wanted.offset, chunk))
        self.wake()

    def read_entries(self, wanted: EntriesWanted) -> None:
        """See Storage."""
        raise AssertionError("its cores do not ask for old entries")

    def store_chunk(self, received: ChunkReceived) -> None:
        """See Storage."""
        if received.offset == 0:
            self._receiving.clear()
        self._receiving.append(received.chunk)
        content = b"".join(self._receiving)
        if received.last:
            self._ask(_Save(received.meta, content, True, received.keep_suffix))
            self._receiving.clear()
        else:
            self._done.append(ChunkStored(received.meta, len(content)))
            self.wake()

    def poll(self) -> list[Completion]:
        """See Storage."""
        done = self._done
        self._done = []
        return done

    def open_snapshot(self) -> Iterator[bytes]:
        """See Storage."""
        return iter([self._machine.durable.content])

    def open_parts(self) -> PartReaders:
        """Return the part files of the newest durable snapshot."""
        return {}

    def token(self) -> int:
        """Return a random number from 1 to 2**63 - 1, for the ids of new part files."""
        raise AssertionError("there is no store")

    def check(self, retention: LogRetention | None = None) -> None:
        """Do nothing: there are no files."""

    @property
    def has_used_reserve(self) -> bool:
        """Never: there is no reserve file."""
        return False

    @property
    def incoming_bytes(self) -> int:
        """See Storage."""
        return 0

    def free_bytes(self) -> int:
        """See Storage."""
        return 1 << 40

    def close(self) -> None:
        """See Storage."""

    def finish(self, asked: Write | _Save) -> None:
        """Report that a request is durable."""
        if isinstance(asked, Write):
            self._done.append(Written(asked.ticket))
            return
        self._log_bytes = sum(len(entry.payload) for entry in self._machine.durable.entries)
        if asked.received:
            self._done.append(SnapshotInstalled(asked.meta))
        else:
            self._done.append(SnapshotSaved(asked.meta, len(asked.content)))

    def maybe_sync(self) -> None:
        """Start a sync if there are pending requests and none is running."""
        if self.pending and not self.syncing:
            self.syncing = True
            self._machine.sync_later(self)

    def _ask(self, asked: Write | _Save) -> None:
        self.pending.append(asked)
        self.maybe_sync()
