"""Reads how much memory the machine and the control groups of this process allow it."""

import contextlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path

lazy import psutil

_PROCESS = Path("/proc/self")
_GROUPS = Path("/sys/fs/cgroup")
# By version of control groups: the files of the limit and the use, and the prefix of statistics.
_V1 = ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_")
_V1_UNLIMITED_BYTES = 2**62
_V2 = ("memory.max", "memory.current", "")


def available_bytes() -> int:
    """Return how much more memory this process can get; -1 if the system does not tell."""
    if sys.platform == "linux":
        return memory_left_bytes()
    else:
        return int(psutil.virtual_memory().available)


def memory_left_bytes(process: Path = _PROCESS, groups: Path = _GROUPS) -> int:
    """Return how much more memory this process can get on Linux; -1 if it does not tell.

    That is the least of what the machine has left, and of what the control groups of the process,
    such as a container or a service, allow. Both can reclaim file caches.
    """
    left = []
    with contextlib.suppress(OSError, ValueError, KeyError):
        left.append(1024 * _read_named_numbers(process.parent / "meminfo")["MemAvailable:"])
    left += [most - used for most, used in _limited_groups(process, groups)]
    return max(0, min(left)) if left else -1


def memory_limit_bytes(setting: int, process: Path = _PROCESS, groups: Path = _GROUPS) -> int:
    """Return the least of a setting (0: none), the limits of control groups, and the machine's."""
    limits = [setting, os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    limits += [most for most, _ in _limited_groups(process, groups)]
    return min([limit for limit in limits if limit > 0], default=0)


def _limited_groups(process: Path, groups: Path) -> Iterator[tuple[int, int]]:
    """Yield the limit, and the use without file caches, of the process's groups and their parents.

    In a container, the path of its group may not exist, and the root has the limit.
    """
    try:
        lines = (process / "cgroup").read_text().splitlines()
    except OSError:
        return
    for _, controllers, path in (line.split(":", 2) for line in lines):
        if controllers and "memory" not in controllers.split(","):
            continue
        *files, prefix = _V1 if controllers else _V2
        own = Path(path.lstrip("/"))
        for group in (groups / controllers / path for path in (own, *own.parents)):
            with contextlib.suppress(OSError, ValueError):  # no such group, or the limit "max"
                most, used = (int((group / name).read_text()) for name in files)
                stats = _read_named_numbers(group / "memory.stat")
                caches = (stats.get(f"{prefix}{kind}_file", 0) for kind in ("active", "inactive"))
                yield min(most, stats.get("hierarchical_memory_limit", most)), used - sum(caches)
                if stats.get("hierarchical_memory_limit", 0) >= _V1_UNLIMITED_BYTES:
                    break  # no parent has a limit either, and their statistics are slow to read


def _read_named_numbers(file: Path) -> dict[str, int]:
    """Return the numbers of a file with a name and a number in each line."""
    rows = (line.split() for line in file.read_text().splitlines())
    return {row[0]: int(row[1]) for row in rows if len(row) > 1}
