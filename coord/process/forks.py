"""The id of this process, for noticing forks without a system call."""

import os

pid = os.getpid()
_inherited: list[object] = []


def keep_inherited(*objects: object) -> None:
    """Never collect objects of the parent: their finalizers would use its sockets and loops."""
    _inherited.extend(objects)


def _after_fork() -> None:
    global pid
    pid = os.getpid()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
