"""Creates members of a new cluster from a snapshot.

The new folder contains the snapshot, but no log yet. At their first start, the members find each
other as in any new cluster, and check that all were created from the same file. They agree on the
first revision, and each creates its log, starting with the snapshot.
"""

import contextlib
from collections.abc import Iterable

from coord.config import NodeConfig
from coord.errors import Misuse
from coord.node.data_folder.startup import identity_of
from coord.protocol.limits import MIB
from coord.raft.messages import HardState, Membership, SnapshotMeta, Write
from coord.store.loading.conversion import as_incremental
from coord.store.snapshots.restart import renumbered, restarted
from coord.store.state_machine import Store
from coord.wal.disk import LOCK_NAME, Disk, RealDisk
from coord.wal.interfaces import SnapshotSaved
from coord.wal.items import SnapshotMark
from coord.wal.jobs import PutMark, put_mark
from coord.wal.log import LogSettings
from coord.wal.origin import ORIGIN_NAME, SEED_NAME, Origin, write_origin
from coord.wal.snapshot import SnapshotWriter, read_chunks, read_head
from coord.wal.wal import Wal, is_log_file

_TERM = 1
_PLAIN_BYTES_MAX = 32 * MIB  # a larger snapshot is converted, as it might not fit into memory
_INDEX_SPREAD = 2**30  # keeps the ids of leases below 2**53
_OF_VOLUMES = frozenset({"lost+found", ".snapshot", ".zfs"})
_UNFINISHED = (f"{ORIGIN_NAME}.tmp", SEED_NAME, LOCK_NAME)


def restore_member(
    config: NodeConfig,
    chunks: Iterable[bytes],
    index: int,
    lineage: int = 0,
    start_revision: int = 0,
) -> None:
    """Create a member's data folder from a snapshot, completely or not at all.

    The folder itself stays, as it may be a mount point. After a crash, no member starts in it, and
    the restore can be repeated.

    Args:
        config: settings of the new member; its data folder must be missing or empty.
        chunks: the snapshot, in order; checked while reading.
        index: the log index of the snapshot; at least 1.
        lineage: the previous cluster id used by clients, so that they continue to work; 0: none.
        start_revision: the lowest first revision of the cluster; 0: exactly that of `chunks`.

    Raises:
        Misuse: the data folder is not empty.
        ProtocolError: the snapshot is damaged.
        OSError: the disk failed.
    """
    assert index >= 1
    folder = config.data_dir
    existed = folder.exists()
    with contextlib.closing(RealDisk(str(folder))) as disk:
        if file_names := sorted(set(disk.list()).difference(_OF_VOLUMES, _UNFINISHED)):
            raise Misuse(
                f"{folder} is not empty (it has {file_names[0]}); restore into a new folder"
            )
        disk.lock()
        try:
            write_seed(
                disk, config.name, config.cluster_token, chunks, index, lineage, start_revision
            )
        except BaseException:
            for name in (ORIGIN_NAME, *_UNFINISHED):
                (folder / name).unlink(missing_ok=True)
            if not existed:
                folder.rmdir()
            raise


def write_seed(
    disk: Disk,
    name: str,
    token: str,
    chunks: Iterable[bytes],
    index: int,
    lineage: int,
    start_revision: int,
) -> None:
    """Store the snapshot, and then the origin that makes it valid; see restore_member."""
    forget_seed(disk)
    with contextlib.closing(disk.create(SEED_NAME)) as file:
        disk.sync_directory()
        writer = SnapshotWriter(file, 0, SnapshotMeta(index, _TERM, Membership(())))
        for chunk in chunks:
            writer.add(chunk)
        _, digest = writer.finish()
    origin = Origin(
        disk.token(), name, token, seed=digest.hex(), lineage=lineage, start_revision=start_revision
    )
    write_origin(disk, origin)


def begin_log(disk: Disk, origin: Origin, settings: LogSettings | None = None) -> None:
    """Create the log of a new member that starts with a snapshot; do nothing for any other.

    The snapshot is a restored one, or an empty one at the first revision of the cluster.
    Remains of an earlier attempt are removed, because no other member knows of them.

    Args:
        disk: already locked; stays locked.
        origin: that of a member that belongs to a cluster.
        settings: file sizes; None: the defaults.

    Raises:
        Corruption: the snapshot is damaged.
        OSError: the disk failed.
    """
    if origin.seed:
        with contextlib.closing(disk.open(SEED_NAME)) as seed:
            index = read_head(seed).meta.index
            chunks = read_chunks(seed)
            if origin.start_revision:
                # Ids of leases come from the index. If it went on from the backup, programs that
                # still run would renew the leases of others, and believe that they hold their
                # locks.
                index = _INDEX_SPREAD + origin.cluster % _INDEX_SPREAD
                chunks = renumbered(chunks, origin.start_revision, index)
            is_large = seed.size_bytes > _PLAIN_BYTES_MAX
            _write_first_snapshot(disk, origin, settings, chunks, index, is_large=is_large)
    elif origin.is_founder and origin.start_revision:
        chunks = renumbered(restarted(Store().snapshot()), origin.start_revision, 1)
        _write_first_snapshot(disk, origin, settings, chunks, 1)


def _write_first_snapshot(
    disk: Disk,
    origin: Origin,
    settings: LogSettings | None,
    chunks: Iterable[bytes],
    index: int,
    *,
    is_large: bool = False,
) -> None:
    """Replace the log of a folder with one that begins with a snapshot at `index`."""
    for name in disk.list():
        if is_log_file(name):
            disk.remove(name)
    voters = tuple(sorted(member.node for member in origin.members if member.node))
    wal = Wal.open(disk, identity_of(origin), settings)
    try:
        meta = SnapshotMeta(index, _TERM, Membership(voters, directory=origin.members))
        wal.log.append([Write(ticket=1, hard_state=HardState(_TERM, 0, 0), entries=())])
        for chunk in as_incremental(chunks, disk.token()) if is_large else chunks:
            wal.snapshot_files.saver.save_chunk(meta, chunk, last=False)
        mark = wal.snapshot_files.saver.save_chunk(meta, b"", last=True)
        if not isinstance(mark, SnapshotMark):
            raise OSError("no space left for the snapshot")
        job = PutMark(mark, keep_suffix=False, answer=SnapshotSaved(meta, mark.size_bytes))
        release = put_mark(wal, job)
        wal.release(release.mark, release.obsolete)
    finally:
        wal.log.close()
        wal.snapshot_files.close()


def forget_seed(disk: Disk) -> None:
    """Remove the restored snapshot, which is now part of the log."""
    if SEED_NAME in disk.list():
        disk.remove(SEED_NAME)
