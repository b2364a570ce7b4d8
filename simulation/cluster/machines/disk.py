"""A deterministic in-memory disk that loses unsynced data in a crash, and fails on request.

A crash keeps a random part of the data written since the last sync, in sectors of 512 bytes,
incomplete and out of order, and a random part of the directory changes since the last
sync_directory(). A failed sync behaves like real kernels (ATC'20): the data stays readable and
counts as clean, but never reaches the disk unless it is written again.

Every call that accesses the disk has a number, starting at 1. A fault or a crash can be set for
each.
"""

import errno
import os
from collections import deque
from collections.abc import Callable, Sequence

import attrs

from coord.wal.disk import Buffer

SECTOR_BYTES = 512
CAPACITY_BYTES = 1 << 40

Draw = Callable[[int, int], int]
"""A random number between two bounds, inclusive."""


class SimulatedCrash(Exception):
    """The process has crashed here; its open files are unusable."""


@attrs.define
class _Content:
    """A file, independent of its names: its current contents, and those after a crash."""

    now: bytearray = attrs.Factory(bytearray)
    durable: bytearray = attrs.Factory(bytearray)
    dirty: set[int] = attrs.Factory(set)
    """Sectors changed since the last attempt to sync them."""
    resized: bool = False

    def sync(self) -> None:
        """Make all changes since the last attempt durable."""
        if self.resized:
            _resize(self.durable, len(self.now))
        sectors = sorted(self.dirty)
        if sectors and sectors[-1] - sectors[0] < len(sectors):  # without gaps, as most writes are
            self._persist(sectors[0], len(sectors))
        else:
            for sector in sectors:
                self._persist(sector)
        self.forget_changes()

    def forget_changes(self) -> None:
        """Mark all changes as clean."""
        self.dirty.clear()
        self.resized = False

    def crash(self, draw: Draw) -> tuple[int, int]:
        """Keep a random part of the changes; return the sectors kept and lost."""
        if self.resized and draw(0, 1):
            _resize(self.durable, len(self.now))
        kept = 0
        for sector in sorted(self.dirty):
            if sector * SECTOR_BYTES < len(self.now) and draw(0, 1):
                self._persist(sector)
                kept += 1
        lost = len(self.dirty) - kept
        self.now = bytearray(self.durable)
        self.forget_changes()
        return kept, lost

    def _persist(self, sector: int, count: int = 1) -> None:
        start = sector * SECTOR_BYTES
        stop = min(start + count * SECTOR_BYTES, len(self.now))
        if stop > len(self.durable):
            _resize(self.durable, stop)
        self.durable[start:stop] = self.now[start:stop]


def _resize(data: bytearray, size_bytes: int) -> None:
    if size_bytes <= len(data):
        del data[size_bytes:]
    else:
        data.extend(bytes(size_bytes - len(data)))


class SimulatedFile:
    """An open file of a SimulatedDisk."""

    def __init__(self, disk: SimulatedDisk, content: _Content, name: str) -> None:
        self._disk = disk
        self._content = content
        self._name = name
        self._life = disk.life

    @property
    def size_bytes(self) -> int:
        """Current length of the file."""
        return len(self._content.now)

    def read(self, offset: int, size_bytes: int) -> bytes:
        """Return up to `size_bytes` from `offset`."""
        self._disk.enter("read", self._name, self._life)
        return bytes(self._content.now[offset : offset + size_bytes])

    def write(self, offset: int, buffers: Sequence[Buffer]) -> None:
        """Write all buffers; with a fault, only half of them."""
        data = b"".join(buffers)
        try:
            self._disk.enter("write", self._name, self._life)
            self._disk.take_space(offset + len(data) - self.size_bytes)
        except OSError:
            # An interrupted write ends between sectors, as in kernels that write pages.
            stop = (offset + len(data) // 2) // SECTOR_BYTES * SECTOR_BYTES
            self._change(offset, data[: max(0, stop - offset)])
            raise
        self._change(offset, data)

    def write_durable(self, offset: int, buffers: Sequence[Buffer]) -> None:
        """Write, then sync; a crash may occur between the two."""
        self.write(offset, buffers)
        self.sync()

    def sync(self) -> None:
        """Make the file durable; with a fault, the changes are lost."""
        try:
            self._disk.enter("sync", self._name, self._life)
        except OSError:
            self._content.forget_changes()
            raise
        self._content.sync()

    def truncate(self, size_bytes: int) -> None:
        """Truncate or extend the file."""
        self._disk.enter("truncate", self._name, self._life)
        self._disk.take_space(size_bytes - self.size_bytes)
        _resize(self._content.now, size_bytes)
        self._content.resized = True

    def close(self) -> None:
        """Close the file."""

    def _change(self, offset: int, data: bytes) -> None:
        content = self._content
        if not data:
            return
        if offset + len(data) > len(content.now):
            _resize(content.now, offset + len(data))
            content.resized = True
        content.now[offset : offset + len(data)] = data
        first = offset // SECTOR_BYTES
        last = (offset + len(data) - 1) // SECTOR_BYTES
        content.dirty.update(range(first, last + 1))


@attrs.frozen
class _NameChange:
    """A name that was assigned to a file, or removed (None), but is not durable yet."""

    names: tuple[tuple[str, _Content | None], ...]


class SimulatedDisk:
    """Implements coord.wal.disk.Disk."""

    def __init__(self, seed: int = 1, capacity_bytes: int = CAPACITY_BYTES) -> None:
        """Create an empty disk.

        Args:
            seed: makes the tokens of this disk differ from those of another.
            capacity_bytes: its size; may be changed at any time.
        """
        self.capacity_bytes = capacity_bytes
        self.calls = 0
        self.trace: deque[str] = deque(maxlen=10_000)
        self.life = 0
        self.torn_writes = 0
        self.lost_bytes = 0
        self.lost_names = 0
        self._seed = seed
        self._tokens = 0
        self._names: dict[str, _Content] = {}
        self._durable_names: dict[str, _Content] = {}
        self._changes: list[_NameChange] = []
        self._faults: dict[int, int] = {}
        self._fault_from: tuple[int, int] | None = None
        self._crash_at = 0

    # --- what the system under test calls -----------------------------------------------------

    def create(self, name: str) -> SimulatedFile:
        """Create an empty file."""
        self.enter("create", name, self.life)
        if name in self._names:
            raise FileExistsError(errno.EEXIST, "file exists", name)
        content = _Content()
        self._change_names((name, content))
        return SimulatedFile(self, content, name)

    def open(self, name: str) -> SimulatedFile:
        """Open an existing file."""
        self.enter("open", name, self.life)
        return SimulatedFile(self, self._content(name), name)

    def reserve(self, name: str, size_bytes: int) -> None:
        """Create a file that occupies space."""
        self.enter("reserve", name, self.life)
        self.take_space(size_bytes)
        self._change_names((name, _Content(now=bytearray(size_bytes), resized=True)))

    def rename(self, name: str, new_name: str) -> None:
        """Rename a file atomically."""
        self.enter("rename", new_name, self.life)
        self._change_names((name, None), (new_name, self._content(name)))

    def remove(self, name: str) -> None:
        """Remove a name."""
        self.enter("remove", name, self.life)
        self._content(name)
        self._change_names((name, None))

    def list(self) -> list[str]:
        """All names, sorted."""
        return sorted(self._names)

    def sync_directory(self) -> None:
        """Make the names durable."""
        self.enter("sync_directory", "", self.life)
        self._durable_names = dict(self._names)
        self._changes.clear()

    def free_bytes(self) -> int:
        """The free space."""
        used = sum(len(content.now) for content in self._names.values())
        return max(0, self.capacity_bytes - used)

    def lock(self) -> None:
        """Do nothing: only one process can have this object."""

    def token(self) -> int:
        """A number that is unique on this disk, and the same in every run."""
        self._tokens += 1
        mixed = (self._seed * 1_000_003 + self._tokens) * 0x9E3779B97F4A7C15
        return mixed % (2**63 - 1) + 1

    def close(self) -> None:
        """Do nothing: there is nothing to release."""

    # --- what a test or a simulator calls -----------------------------------------------------

    def fail(self, call: int, error: int, forever: bool = False) -> None:
        """Make a future call raise OSError(error).

        Args:
            call: number of the call; 1 is the next one.
            error: errno.ENOSPC, errno.EIO, ...
            forever: also for all later calls.
        """
        if forever:
            self._fault_from = (self.calls + call, error)
        else:
            self._faults[self.calls + call] = error

    def heal(self) -> None:
        """Cancel all faults and crashes that have not occurred yet."""
        self._faults.clear()
        self._fault_from = None
        self._crash_at = 0

    def crash_at(self, call: int) -> None:
        """Make a future call raise SimulatedCrash."""
        self._crash_at = self.calls + call

    def crash(self, draw: Draw) -> None:
        """Lose power: keep a random part of the unsynced data; open files become unusable.

        Args:
            draw: decides separately for each name, length and sector.
        """
        self.life += 1
        self.heal()
        for change in self._changes:
            if draw(0, 1):
                self._apply(self._durable_names, change)
            else:
                self.lost_names += 1
        self._changes.clear()
        self._names = dict(self._durable_names)
        for name in sorted(self._names):
            kept, lost = self._names[name].crash(draw)
            self.torn_writes += bool(kept and lost)
            self.lost_bytes += lost * SECTOR_BYTES

    def wipe(self) -> None:
        """Replace the disk with an empty one; open files become unusable.

        Tokens are not repeated, so that folders on the new disk differ from those on the old one.
        """
        self.life += 1
        self.heal()
        self._changes.clear()
        self._names.clear()
        self._durable_names.clear()

    def kill(self) -> None:
        """End the process but not the machine: written data stays readable."""
        self.life += 1
        self.heal()

    def peek(self, name: str) -> bytes:
        """Return the current contents of a file, without counting a call."""
        return bytes(self._names[name].now)

    def poke(self, name: str, data: bytes) -> None:
        """Replace the contents of a file durably; create it if it is missing."""
        content = self._names.setdefault(name, _Content())
        self._durable_names[name] = content
        content.now = bytearray(data)
        content.durable = bytearray(data)
        content.forget_changes()

    def erase(self, name: str) -> None:
        """Remove a file durably."""
        self._names.pop(name, None)
        self._durable_names.pop(name, None)

    def flip(self, name: str, bit: int) -> None:
        """Flip one bit of a file durably; bit 0 is the lowest of its first byte."""
        data = bytearray(self.peek(name))
        data[bit // 8] ^= 1 << bit % 8
        self.poke(name, bytes(data))

    # --- shared with SimulatedFile ------------------------------------------------------------

    def enter(self, what: str, name: str, life: int) -> None:
        """Count a call, and raise the fault set for it."""
        if life != self.life:
            raise SimulatedCrash(f"{what} {name} by a process that died")
        self.calls += 1
        self.trace.append(f"{what} {name}".rstrip())
        if self.calls == self._crash_at:
            self.life += 1
            raise SimulatedCrash(f"{what} {name}")
        error = self._faults.pop(self.calls, 0)
        if self._fault_from is not None and self.calls >= self._fault_from[0]:
            error = self._fault_from[1]
        if error:
            raise OSError(error, os.strerror(error), name)

    def take_space(self, size_bytes: int) -> None:
        """Refuse a write that does not fit."""
        if size_bytes > 0 and size_bytes > self.free_bytes():
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _content(self, name: str) -> _Content:
        if name not in self._names:
            raise FileNotFoundError(errno.ENOENT, "no such file", name)
        return self._names[name]

    def _change_names(self, *names: tuple[str, _Content | None]) -> None:
        change = _NameChange(names)
        self._apply(self._names, change)
        self._changes.append(change)

    @staticmethod
    def _apply(names: dict[str, _Content], change: _NameChange) -> None:
        for name, content in change.names:
            if content is None:
                names.pop(name, None)
            else:
                names[name] = content
