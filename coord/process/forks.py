"""Tells whether a fork is safe, and notices forks without a system call."""

import os
from contextlib import suppress

pid = os.getpid()
_inherited: list[object] = []


def keep_inherited(*objects: object) -> None:
    """Never collect objects of the parent: their finalizers would use its sockets and loops."""
    _inherited.extend(objects)


def has_threads_or_files() -> bool:
    """Whether this process has started a thread or opened a file, as an agent may (Linux)."""
    for fd in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):  # that of the listing itself
            if not os.get_inheritable(fd):  # the others come from the parent
                return True
    return len(os.listdir("/proc/self/task")) > 1


def _after_fork() -> None:
    global pid
    pid = os.getpid()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
