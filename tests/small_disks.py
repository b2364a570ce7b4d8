"""Gives real members of any release small disks, without the rights to mount one.

A member sees as free what its folder leaves of a size. Its writes succeed all the same, so a test
must ask `have_held`.
"""

import os
from collections.abc import Callable
from pathlib import Path

from coord.errors import ErrorCode, Unavailable
from coord.simulation.chaos.node_fleet import NodeFleet

_SITECUSTOMIZE = """
import contextlib, os, pathlib, types

def used_bytes(folder):
    total = 0
    for entry in os.scandir(folder):
        with contextlib.suppress(FileNotFoundError):
            total += 512 * entry.stat().st_blocks
    return total

def fstatvfs(folder, real=os.fstatvfs):
    size = pathlib.Path(__file__).with_name(f"size-{os.fstat(folder).st_ino}")
    if not size.exists():
        return real(folder)
    told = size.read_text().split(maxsplit=1)
    free = int(told[0]) - used_bytes(told[1])
    if free < 0:
        size.with_name("overflow").touch()
    return types.SimpleNamespace(f_bavail=max(free, 0), f_frsize=1)

os.fstatvfs = fstatvfs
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

    def have_held(self) -> bool:
        """Tell whether no member has ever found more on its disk than fits."""
        return not (self.folder / "overflow").exists()


def is_refused(write: Callable[[], object]) -> bool:
    """Try a write, and tell whether the cluster had no space for it."""
    try:
        write()
    except Unavailable as error:
        if error.code is not ErrorCode.NO_SPACE:
            raise
        return True
    return False
