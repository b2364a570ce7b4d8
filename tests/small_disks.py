"""Gives real members of any release small disks, without the rights to mount one.

A member sees as free what its folder leaves of a size, and a write beyond that fails with ENOSPC.
"""

import os
from collections.abc import Callable
from pathlib import Path

from coord.errors import ErrorCode, Unavailable
from simulation.chaos.node_fleet import NodeFleet

_SITECUSTOMIZE = """
import contextlib, errno, os, pathlib, types

def used_bytes(folder):
    total = 0
    for entry in os.scandir(folder):
        with contextlib.suppress(FileNotFoundError):
            total += 512 * entry.stat().st_blocks
    return total

own = types.SimpleNamespace(inode=0)  # of the folder whose space this process has asked for

def free_bytes():
    size = pathlib.Path(__file__).with_name(f"size-{own.inode}")
    if not size.exists():
        return None
    size_bytes, path = size.read_text().split(maxsplit=1)
    return max(int(size_bytes) - used_bytes(path), 0)

def fstatvfs(folder, real=os.fstatvfs):
    own.inode = os.fstat(folder).st_ino
    free = free_bytes()
    return real(folder) if free is None else types.SimpleNamespace(f_bavail=free, f_frsize=1)

def pwritev(file, buffers, offset, flags=0, real=os.pwritev):
    grown = offset + sum(map(len, buffers)) - 512 * os.fstat(file).st_blocks
    if grown > 0 and (free := free_bytes()) is not None and grown > free:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    return real(file, buffers, offset, flags)

os.fstatvfs, os.pwritev = fstatvfs, pwritev
"""


class SmallDisks:
    """The disks of a fleet whose members start with `folder` as their PYTHONPATH."""

    def __init__(self, fleet: NodeFleet, folder: Path) -> None:
        self._fleet, self.folder = fleet, folder
        folder.mkdir()
        (folder / "sitecustomize.py").write_text(_SITECUSTOMIZE)

    def leave(self, free_bytes: int) -> None:
        """Resize each disk so that this much is free now."""
        for machine in self._fleet.machines.values():
            used_bytes = sum(512 * each.stat().st_blocks for each in os.scandir(machine.folder))
            (draft := self.folder / "draft").write_text(
                f"{used_bytes + free_bytes} {machine.folder}"
            )
            draft.replace(self.folder / f"size-{machine.folder.stat().st_ino}")


def is_refused(write: Callable[[], object]) -> bool:
    """Try a write, and tell whether the cluster had no space for it."""
    try:
        write()
    except Unavailable as error:
        if error.code is not ErrorCode.NO_SPACE:
            raise
        return True
    return False
