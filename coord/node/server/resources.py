"""Reads what the system lets a member's process use: memory and open files."""

import contextlib
import resource
import sys
import time
from pathlib import Path

from coord.process.usage import open_files, own_memory
from coord.protocol.requests import MachineStatus

_FRESH_S = 5.0
_PROCESS = Path("/proc/self")
_GROUPS = Path("/sys/fs/cgroup")


class Resources:
    """The resources of this process, read at most every five seconds."""

    def __init__(self, data_dir: Path, memory_bytes_max: int = 0) -> None:
        """Count memory as left only up to `memory_bytes_max` in all, unless that is 0."""
        self._memory_bytes_max = memory_bytes_max
        self._data_dir = str(data_dir)
        self._read_s = -_FRESH_S
        self._last = MachineStatus(self._data_dir)

    def __call__(self) -> MachineStatus:
        """Return the present state; what the system does not tell keeps its default."""
        now_s = time.monotonic()
        if now_s - self._read_s >= _FRESH_S:
            self._read_s = now_s
            files_open, files_max = open_files(), resource.getrlimit(resource.RLIMIT_NOFILE)[0]
            used_bytes, left_bytes = own_memory().resident, _memory_left_bytes()
            if self._memory_bytes_max and used_bytes:
                allowed_bytes = max(self._memory_bytes_max - used_bytes, 0)
                left_bytes = allowed_bytes if left_bytes < 0 else min(left_bytes, allowed_bytes)
            self._last = MachineStatus(
                self._data_dir,
                files_open=files_open,
                files_max=max(0, files_max) if files_open else 0,
                memory_bytes=used_bytes,
                memory_left_bytes=left_bytes,
            )
        return self._last


def _memory_left_bytes() -> int:
    if sys.platform == "linux":
        return memory_left_bytes()
    else:
        import psutil

        return int(psutil.virtual_memory().available)


def memory_left_bytes(process: Path = _PROCESS, groups: Path = _GROUPS) -> int:
    """Return how much more memory this process can get on Linux; -1 if it does not tell.

    That is the least of what the machine has left, and of what the control groups of the process,
    such as a container or a service, allow. Both can reclaim file caches.
    """
    left = []
    with contextlib.suppress(OSError, ValueError, KeyError):
        left.append(1024 * _named(process.parent / "meminfo")["MemAvailable:"])
    try:
        lines = (process / "cgroup").read_text().splitlines()
    except OSError:
        lines = []
    own = next((line.removeprefix("0::/") for line in lines if line.startswith("0::/")), None)
    if own is not None:
        group = groups / own
        for each in (group, *group.parents):
            if each.is_relative_to(groups):
                left += _left_in(each)
    return max(0, min(left)) if left else -1


def _left_in(group: Path) -> list[int]:
    """Return what a control group has left, if it is limited."""
    try:
        most, used = ((group / f"memory.{name}").read_text() for name in ("max", "current"))
        caches = _named(group / "memory.stat").get("inactive_file", 0)
        return [] if most.strip() == "max" else [int(most) - int(used) + caches]
    except (OSError, ValueError):
        return []


def _named(file: Path) -> dict[str, int]:
    """Return the numbers of a file with a name and a number in each line."""
    rows = (line.split() for line in file.read_text().splitlines())
    return {row[0]: int(row[1]) for row in rows if len(row) > 1}
