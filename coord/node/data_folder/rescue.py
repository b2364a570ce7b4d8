"""Saves the store from memory when the files of a running member are lost.

Memory may then have the only copy: the member is alone, or the same mistake has hit all members.
The snapshot goes into the data folder, where `coord snapshot restore --salvage` finds it. It also
keeps the member from starting there, because the damaged folder may look new or merely old.
"""

from contextlib import closing
from pathlib import Path

from coord.errors import Corruption, Unavailable
from coord.raft.messages import SnapshotMeta
from coord.store.state_machine import Store
from coord.wal.disk import Disk, ReadableDisk, RealDisk
from coord.wal.origin import Origin
from coord.wal.snapshot import SnapshotWriter
from coord.wal.snapshot_files import SNAPSHOT_SUFFIX

ALWAYS_RESCUED_BYTES = 16 * 1024 * 1024
"""A larger store is saved only if the other members do not continue without this one."""
_PREFIX = "rescued-"


class Rescue:
    """Writes the emergency snapshot of one running member."""

    def __init__(self, folder: Path) -> None:
        """Remember where an existing data folder is."""
        self._folder = folder.absolute()
        self._parent = self._folder.parent.stat()

    def save(self, origin: Origin, meta: SnapshotMeta, store: Store | None) -> str:
        """Write the snapshot, after the member has closed its folder; return a message for users.

        Without a `store`, the file is empty, and only prevents a start.
        """
        name = rescue_name(origin)
        try:
            if self._folder.parent.stat().st_ino != self._parent.st_ino:
                # The operator is setting up a new member at this path.
                return "Its parent folder was replaced, so the data in memory was not saved."
            with closing(RealDisk(str(self._folder))) as disk:
                disk.lock()
                _write(disk, name, origin.cluster, meta, store)
        except (OSError, Unavailable) as error:
            return f"The data in memory could not be saved: {error}."
        return "" if store is None else f"The data in memory was saved there as {name}."


def check_not_rescued(disk: ReadableDisk, origin: Origin | None) -> None:
    """Refuse to start in a folder that its member has found damaged.

    Raises:
        Corruption: it has this member's rescued snapshot, or any such snapshot if `origin` is None.
    """
    prefix = _PREFIX if origin is None else rescue_name(origin)
    for name in disk.list():
        if name.startswith(prefix):
            with closing(disk.open(name)) as file:
                description = (
                    "saved from memory" if file.size_bytes else "left empty to prevent a start"
                )
            raise Corruption(
                f"{name}: {description}, because files were lost while the member was running"
            )


def rescue_name(origin: Origin) -> str:
    """Return the name of a member's rescued snapshot."""
    return f"{_PREFIX}{origin.node:016x}{SNAPSHOT_SUFFIX}"


def _write(disk: Disk, name: str, cluster: int, meta: SnapshotMeta, store: Store | None) -> None:
    # Under its final name: even an unfinished file must prevent a start.
    with closing(disk.create(name)) as file:
        disk.sync_directory()
        if store is None:
            return
        writer = SnapshotWriter(file, cluster, meta)
        for chunk in store.snapshot(has_history=not store.has_evicted_history):
            writer.add(chunk)
        writer.finish()
