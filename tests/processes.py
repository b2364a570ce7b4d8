"""Looks at other processes, on any system."""

import contextlib

import psutil


def runs(pid: int | None) -> bool:
    """Whether a process runs; one that nobody has collected yet does not."""
    try:
        return pid is not None and psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def is_gone(pid: int | None) -> bool:
    return not runs(pid)


def command_lines() -> dict[int, list[str]]:
    """Return the words with which each process was started."""
    found = {}
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):  # it ended while we looked
            found[process.pid] = process.cmdline()
    return found
