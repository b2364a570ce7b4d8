"""Finds running processes by their IDs, their process group, or a mark in their environment.

A program inherits the mark from its parent, so it is found even after it has left the group and
its parent has exited. Linux has this information in /proc; other systems need psutil.
"""

import functools
import os
import signal
import sys
from collections import defaultdict
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import NamedTuple

lazy import psutil

MARK_VARIABLE = "COORD_ATTEMPT_MARK"

# The fields of /proc/PID/stat, counted after the name; see proc(5).
_STATE = 0
_PARENT = 1
_GROUP = 2
_START_TIME = 19
_IGNORED_SIGNALS = 30
_PRUNED_FROM = 64

type Identity = tuple[int, float]
"""The ID and the start time of a process, which no other process shares."""


class Process(NamedTuple):
    """A process; `started` distinguishes it from a later one with the same ID."""

    pid: int
    started: float
    parent: int
    group: int
    ignores_term: bool = False

    @property
    def identity(self) -> Identity:
        """What does not change while the process runs."""
        return self.pid, self.started

    def is_running(self) -> bool:
        """Return whether the process has not exited yet."""
        return _is_running(self.identity)

    def send_signal(self, number: int) -> bool:
        """Send a signal; return False if the process has exited or belongs to another user."""
        with suppress(ProcessLookupError, PermissionError):
            if self.is_running():
                os.kill(self.pid, number)
                return True
        return False


def read_process(pid: int) -> Process | None:
    """Return the process with an ID, or None if it has exited."""
    if sys.platform == "linux":
        try:
            with open(f"/proc/{pid}/stat", "rb") as stat:
                fields = stat.read().rpartition(b")")[2].split()
        except OSError:
            return None
        if not fields or fields[_STATE] == b"Z":
            return None
        ignores_term = bool(int(fields[_IGNORED_SIGNALS]) >> (signal.SIGTERM - 1) & 1)
        started = int(fields[_START_TIME])
        return Process(pid, started, int(fields[_PARENT]), int(fields[_GROUP]), ignores_term)
    else:
        with suppress(psutil.Error, OSError):
            process = psutil.Process(pid)
            if process.status() != psutil.STATUS_ZOMBIE:
                return Process(pid, process.create_time(), process.ppid(), os.getpgid(pid))
        return None


def is_cleaning_up(leader: int) -> bool:
    """Return whether the group of a leader has another process that does not ignore TERM."""
    members = (pid for pid in _all_pids() if pid != leader and _group_of(pid) == leader)
    return any(not process.ignores_term for process in filter(None, map(read_process, members)))


def has_programs(leader: int, helpers: Collection[int] = ()) -> bool:
    """Return whether the leader of a group has a running child, or another process in its group.

    The `helpers` do not count, but their children do.
    """
    own_pids = {leader, *helpers}
    others = filter(None, (read_process(pid) for pid in _all_pids() if pid not in own_pids))
    return any(process.parent in own_pids or process.group == leader for process in others)


class MarkedPrograms:
    """Some marks, each with the programs that are known to have it.

    A program that sets its process title overwrites its environment, so its ID is kept too.
    """

    def __init__(self) -> None:
        self.by_mark: dict[str, set[Identity]] = {}
        self._count_max = _PRUNED_FROM

    def add(self, mark: str, program: Identity | None = None) -> None:
        """Add a mark, and a program that has it. Forgets programs that have exited."""
        programs = self.by_mark.setdefault(mark, set())
        if program is not None:
            programs.add(program)
        if len(programs) > self._count_max:
            programs -= {known for known in programs if not _is_running(known)}
            self._count_max = _PRUNED_FROM + 2 * len(programs)

    def remove(self, mark: str) -> None:
        """Forget a mark and its programs."""
        self.by_mark.pop(mark, None)

    def list_known(self) -> list[Identity]:
        """Return the known programs of all marks; some may have exited."""
        return [*programs for programs in self.by_mark.values()]


class ProcessTable:
    """The processes that are running now. Reading them all is slow, so searches can share this."""

    def __init__(self) -> None:
        self._processes = list(filter(None, map(read_process, _all_pids())))
        self._mark_of = functools.cache(_mark_of)

    def find(
        self, marks: Collection[str], known: Iterable[Identity] = (), leader: int | None = None
    ) -> list[Process]:
        """Return the processes that have a mark, are known or have a leader, with descendants.

        `leader` is the leader of a process group, and is not returned itself.
        """
        identities = set(known)
        found: list[Process] = []
        others_by_parent: defaultdict[int, list[Process]] = defaultdict(list)
        for process in self._processes:
            if (
                process.identity in identities
                or process.group == leader != process.pid
                or (marks and self._mark_of(process.pid) in marks)
            ):
                found.append(process)
            else:
                others_by_parent[process.parent].append(process)
        for process in found:  # the list grows
            found += others_by_parent.pop(process.pid, [])
        return found


def find_marked(marks: Collection[str], known: Iterable[Identity] = ()) -> list[Process]:
    """Return the running processes that have one of the marks or are known, with descendants."""
    return ProcessTable().find(marks, known) if marks else []


def kill_marked(marks: Collection[str], known: Iterable[Identity] = ()) -> list[Process]:
    """Kill and return the processes of `find_marked`. Repeat the call until it returns none."""
    return [process for process in find_marked(marks, known) if process.send_signal(signal.SIGKILL)]


def _is_running(identity: Identity) -> bool:
    current = read_process(identity[0])
    return current is not None and current.identity == identity


def _all_pids() -> list[int]:
    try:
        if sys.platform == "linux":
            return [int(name) for name in os.listdir("/proc") if name.isdecimal()]
        else:
            # macOS lists its kernel as process 0, but to system calls, 0 means the caller.
            return [pid for pid in psutil.pids() if pid != 0]
    except OSError:  # there is no /proc, or no free file descriptor
        return []


def _group_of(pid: int) -> int | None:
    try:
        return os.getpgid(pid)
    except OSError:  # it has just exited
        return None


def _mark_of(pid: int) -> str:
    """Return the mark of a process, or "" if it has none or its environment is not readable."""
    if sys.platform == "linux":
        with suppress(OSError), open(f"/proc/{pid}/environ", "rb") as environment:
            _, _, rest = (b"\0" + environment.read()).partition(f"\0{MARK_VARIABLE}=".encode())
            return rest.partition(b"\0")[0].decode(errors="replace")
    else:
        with suppress(psutil.Error, OSError):
            return str(psutil.Process(pid).environ().get(MARK_VARIABLE, ""))
    return ""
