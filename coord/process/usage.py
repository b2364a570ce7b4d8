"""What this process uses of its machine: from /proc on Linux, elsewhere from psutil.

What the system does not tell is 0.
"""

import os
import sys
from contextlib import suppress
from typing import NamedTuple
lazy import ctypes

lazy import psutil


class Memory(NamedTuple):
    """The memory of a process, in bytes."""

    address_space: int = 0
    resident: int = 0


def own_memory() -> Memory:
    """Return the memory of this process."""
    if sys.platform == "linux":
        try:
            with open("/proc/self/statm", "rb") as statm:
                pages = statm.read().split()[:2]
            return Memory(*(int(count) * os.sysconf("SC_PAGE_SIZE") for count in pages))
        except OSError, ValueError:
            return Memory()
    else:
        memory_info = psutil.Process().memory_info()
        return Memory(memory_info.vms, memory_info.rss)


def resident_bytes(pid: int) -> int:
    """Return the resident memory of a process.

    On Linux this omits mapped files, whose pages the system can drop whenever it needs memory.
    """
    if sys.platform == "linux":
        with suppress(OSError):
            return _read_difference(f"/proc/{pid}/status", b"VmRSS:", b"RssFile:")
    else:
        with suppress(psutil.Error):
            return int(psutil.Process(pid).memory_info().rss)
    return 0


def proportional_bytes(pid: int) -> int:
    """Like `resident_bytes`, with shared pages divided among their users.

    This takes some milliseconds for each GiB. Other systems than Linux omit shared pages.
    """
    if sys.platform == "linux":
        for name in ("smaps_rollup", "smaps"):  # some sandboxes have only the long form
            with suppress(OSError):
                return _read_difference(f"/proc/{pid}/{name}", b"Pss:", b"Pss_File:")
    else:
        with suppress(psutil.Error):
            return int(psutil.Process(pid).memory_full_info().uss)
    return 0


def _read_difference(path: str, total: bytes, part: bytes) -> int:
    """Return the bytes in the lines `total` of a file in /proc, minus those in the lines `part`."""
    with open(path, "rb") as file:
        rows = [line.split() for line in file if line.startswith((total, part))]
    return sum(int(kib) if label == total else -int(kib) for label, kib, *_ in rows) << 10


def release_free_memory() -> None:
    """Return freed memory to the system, which glibc otherwise keeps for the process."""
    if trim := getattr(ctypes.pythonapi, "malloc_trim", None):
        trim(0)


def open_files() -> int:
    """Return the number of descriptors that this process has open."""
    try:
        return len(os.listdir("/proc/self/fd" if sys.platform == "linux" else "/dev/fd"))
    except OSError:
        return 0


def cpu_wait_ms() -> float:
    """Return how long the threads of this process have waited for a processor; only on Linux.

    Their own running time is subtracted, because they may have waited for each other.
    """
    waited_ns = 0
    try:
        for thread in os.listdir("/proc/self/task"):
            with open(f"/proc/self/task/{thread}/schedstat", "rb") as file:
                running, waiting = file.read().split()[:2]
            waited_ns += int(waiting) - int(running)
    except OSError, ValueError:
        return 0.0
    return waited_ns / 1e6
