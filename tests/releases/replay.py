"""Prints what a data folder replays to. Any release since 0.6.0 can run this file.

python replay.py FOLDER
"""

import json
import sys
from pathlib import Path

from coord.node.driver import load_store
from coord.protocol.codec import decode_batch
from coord.raft.messages import EntryKind
from coord.wal.disk import RealDisk
from coord.wal.identity import read_identity
from coord.wal.log import LogSettings
from coord.wal.snapshot_files import open_chunks
from coord.wal.wal import Wal


def replayed(folder: Path) -> list[str]:
    """Return the index, number of alarms and digest of the snapshot, and after each entry."""
    disk = RealDisk(str(folder))
    try:
        found = read_identity(disk)
        assert found
        wal = Wal.open(disk, found[0], LogSettings(reserve_bytes=0))
        mark = wal.log.mark
        assert mark
        store = load_store(open_chunks(disk, mark), None, wal.snapshot_files.parts(mark))
        states = [f"{mark.meta.index} {len(store.alarms)} {store.digest().hex()}"]
        for entry in wal.recovered.entries:
            if entry.kind is EntryKind.NORMAL and entry.index > mark.meta.index:
                store.apply(entry.index, decode_batch(entry.payload))
                states.append(f"{entry.index} {len(store.alarms)} {store.digest().hex()}")
        wal.close()
        return states
    finally:
        disk.close()


if __name__ == "__main__":
    sys.stdout.write(json.dumps(replayed(Path(sys.argv[1])), indent=1) + "\n")
