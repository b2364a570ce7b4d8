"""Reads what the system lets a member's process use: memory and open files."""

import resource
import time
from pathlib import Path

from coord.process.disk_identity import disk_id
from coord.process.memory_limits import available_bytes
from coord.process.usage import open_files, own_memory, release_free_memory
from coord.protocol.requests import MachineStatus

_FRESH_S = 5.0
_TIGHT_FRESH_S = 0.5  # while less memory is left than is used
_GROWTH_BYTES = 8 * 1024 * 1024  # between two readings: a burst, whose buffers can be returned


class Resources:
    """The resources of this process, read every five seconds unless memory is tight."""

    def __init__(self, data_dir: Path, memory_bytes_max: int = 0) -> None:
        """Count memory as left only up to `memory_bytes_max` in all, unless that is 0."""
        self._memory_bytes_max = memory_bytes_max
        self._data_dir = str(data_dir)
        self._disk_id = disk_id(data_dir)
        self._read_s = -_FRESH_S
        self._last = MachineStatus(self._data_dir)

    def __call__(self) -> MachineStatus:
        """Return the present state; what the system does not tell keeps its default."""
        now_s = time.monotonic()
        is_tight = 0 <= self._last.memory_left_bytes < self._last.memory_bytes
        if now_s - self._read_s >= (_TIGHT_FRESH_S if is_tight else _FRESH_S):
            self._read_s = now_s
            if is_tight or own_memory().resident - self._last.memory_bytes > _GROWTH_BYTES:
                release_free_memory()
            files_open = open_files()
            files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
            used_bytes = own_memory().resident
            left_bytes = available_bytes()
            if self._memory_bytes_max and used_bytes:
                allowed_bytes = max(self._memory_bytes_max - used_bytes, 0)
                left_bytes = allowed_bytes if left_bytes < 0 else min(left_bytes, allowed_bytes)
            self._last = MachineStatus(
                self._data_dir,
                files_open=files_open,
                files_max=max(0, files_max) if files_open else 0,
                memory_bytes=used_bytes,
                memory_left_bytes=left_bytes,
                disk_id=self._disk_id,
            )
        return self._last
