"""Finds the processes of a process group besides its leader, and the groups that they began."""

import math
import os
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

_CLOCKS_DIFFER_S = 0.02
_STATE, _START_TIME, _IGNORED = 0, 19, 30  # fields of stat after the name; see proc(5)


def has_followers(leader: int, age_s: float) -> bool:
    """Tell whether a process leads a group with another living one, started within `age_s`."""
    return any(_followers(leader, age_s))


def is_cleaning_up(leader: int) -> bool:
    """Tell whether a process leads a group with another living one that does not ignore TERM."""
    return not all(map(_ignores_term, _followers(leader, math.inf)))


def descendant_groups(leader: int) -> set[int]:
    """Return the other groups of a leader's descendants in its session; only Linux tells."""
    groups, parents = set(), [leader]
    while parents:
        parent = parents.pop()
        with suppress(OSError):  # it has just ended
            if os.getsid(parent) == os.getsid(leader):
                groups.add(os.getpgid(parent))
                for listing in Path(f"/proc/{parent}/task").glob("*/children"):
                    parents += map(int, listing.read_text().split())
    return groups - {leader, os.getpgid(0)}


def _ignores_term(pid: int) -> bool:
    try:
        with open(f"/proc/{pid}/stat", "rb") as stat:
            ignored = int(stat.read().rpartition(b")")[2].split()[_IGNORED])
    except OSError:  # only Linux tells
        return False
    return bool(ignored >> (signal.SIGTERM - 1) & 1)


def _followers(leader: int, age_s: float) -> Iterator[int]:
    since_s = _now_s() - age_s  # before the search, which takes time itself
    try:
        if sys.platform == "linux":
            pids = [int(name) for name in os.listdir("/proc") if name.isdecimal()]
        else:
            import psutil

            pids = psutil.pids()
    except FileNotFoundError:  # no /proc
        return iter(())
    except OSError:  # no descriptor is left, so there may be one
        return iter((leader,))
    return (pid for pid in pids if pid != leader and _runs(pid, leader, since_s))


def _runs(pid: int, group: int, since_s: float) -> bool:
    try:
        return os.getpgid(pid) == group and _started_s(pid) > since_s
    except OSError:  # it has just ended
        return False


def _now_s() -> float:
    """Return the time of the clock by which the system records the starts of processes."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    else:
        return time.time()


def _started_s(pid: int) -> float:
    """Return the latest time at which a process can have started; -inf if it has ended."""
    if sys.platform == "linux":
        with open(f"/proc/{pid}/stat", "rb") as stat:
            fields = stat.read().rpartition(b")")[2].split()
        started_s = (int(fields[_START_TIME]) + 2) / os.sysconf("SC_CLK_TCK")  # it is rounded down
        return -math.inf if fields[_STATE] == b"Z" else started_s
    else:
        import psutil

        try:
            found = psutil.Process(pid)
            if found.status() == psutil.STATUS_ZOMBIE:
                return -math.inf
            return float(found.create_time()) + _CLOCKS_DIFFER_S
        except psutil.Error:
            return -math.inf
