"""Creates members of a new cluster from a snapshot.

The new folder contains the snapshot, but no log yet. At their first start, the members find each
other as in any new cluster, and check that all were created from the same file. Then each creates
its log, starting with the snapshot.
"""

import contextlib
import shutil
from collections.abc import Iterable
from pathlib import Path

from coord.config import NodeConfig
from coord.errors import ErrorCode, Misuse
from coord.node.data_folder.startup import identity_of
from coord.raft.messages import HardState, Membership, SnapshotMeta, Write
from coord.wal.disk import Disk, RealDisk
from coord.wal.interfaces import SnapshotSaved
from coord.wal.items import SnapshotMark
from coord.wal.jobs import PutMark, put_mark
from coord.wal.origin import Origin, write_origin
from coord.wal.snapshot import SnapshotWriter, read_chunks, read_head
from coord.wal.wal import Wal, is_log_file

SEED_NAME = "seed"
_TERM = 1
_UNFINISHED = ".restoring"


def restore_member(
    config: NodeConfig, chunks: Iterable[bytes], index: int, lineage: int = 0
) -> None:
    """Create a member's data folder from a snapshot, completely or not at all.

    Args:
        config: settings of the new member; its data folder must be missing or empty.
        chunks: the snapshot, in order; checked while reading.
        index: the log index of the snapshot; at least 1.
        lineage: the previous cluster id used by clients, so that they continue to work; 0: none.

    Raises:
        Misuse: the data folder is not empty.
        ProtocolError: the snapshot is damaged.
        OSError: the disk failed.
    """
    assert index >= 1
    folder = config.data_dir
    if folder.exists() and any(folder.iterdir()):
        raise Misuse(f"{folder} is not empty; restore into a new folder", ErrorCode.INVALID_OPTION)
    unfinished = folder.with_name(folder.name + _UNFINISHED)
    shutil.rmtree(unfinished, ignore_errors=True)
    unfinished.mkdir(parents=True, mode=0o700)
    try:
        _plant(unfinished, config, chunks, index, lineage)
        unfinished.rename(folder)
    except BaseException:
        shutil.rmtree(unfinished, ignore_errors=True)
        raise
    with contextlib.closing(RealDisk(str(folder.parent))) as parent:
        parent.sync_directory()


def _plant(
    folder: Path, config: NodeConfig, chunks: Iterable[bytes], index: int, lineage: int
) -> None:
    """Store the snapshot, and record in the folder's origin that the log starts with it."""
    with contextlib.closing(RealDisk(str(folder))) as disk:
        with contextlib.closing(disk.create(SEED_NAME)) as file:
            writer = SnapshotWriter(file, 0, SnapshotMeta(index, _TERM, Membership(())))
            for chunk in chunks:
                writer.add(chunk)
            _, digest = writer.finish()
        token = config.cluster_token
        origin = Origin(disk.token(), config.name, token, seed=digest.hex(), lineage=lineage)
        write_origin(disk, origin)


def begin_log(disk: Disk, origin: Origin) -> None:
    """Create the log of a new member that starts with a restored snapshot.

    Remains of an earlier attempt are removed, because no other member knows of them.

    Args:
        disk: already locked; stays locked.
        origin: that of a member that belongs to a cluster.

    Raises:
        Corruption: the snapshot is damaged.
        OSError: the disk failed.
    """
    if not origin.seed:
        return
    for name in disk.list():
        if is_log_file(name):
            disk.remove(name)
    voters = tuple(sorted(member.node for member in origin.members))
    wal = Wal.open(disk, identity_of(origin))
    seed = disk.open(SEED_NAME)
    try:
        meta = SnapshotMeta(
            read_head(seed).meta.index, _TERM, Membership(voters, directory=origin.members)
        )
        wal.log.append([Write(ticket=1, hard_state=HardState(_TERM, 0, 0), entries=())])
        for chunk in read_chunks(seed):
            wal.snapshot_files.save_chunk(meta, chunk, last=False)
        mark = wal.snapshot_files.save_chunk(meta, b"", last=True)
        if not isinstance(mark, SnapshotMark):
            raise OSError("no space left for the snapshot")
        job = PutMark(mark, keep_suffix=False, answer=SnapshotSaved(meta, mark.size_bytes))
        release = put_mark(wal, job)
        wal.release(release.mark, release.obsolete)
    finally:
        seed.close()
        wal.log.close()
        wal.snapshot_files.close()


def forget_seed(disk: Disk) -> None:
    """Remove the restored snapshot, which is now part of the log."""
    if SEED_NAME in disk.list():
        disk.remove(SEED_NAME)
