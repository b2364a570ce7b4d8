"""A disk that fills up while a snapshot gets its final names, as copy-on-write ones can."""

import errno
from contextlib import closing

import pytest

from coord.protocol.ids import ClusterId, NodeId
from coord.protocol.parts import NewParts, UsedFiles
from coord.raft.messages import Membership, SnapshotMeta
from coord.wal.disk import RealDisk
from coord.wal.identity import Identity
from coord.wal.interfaces import SnapshotSaved
from coord.wal.snapshot_files import SnapshotFiles


def save(files, index):
    """Save a snapshot with one new part file, and all earlier ones."""
    meta = SnapshotMeta(index, 1, Membership(()))
    for chunk in (NewParts(index, [b"part"]), UsedFiles(tuple(range(1, index + 1)))):
        files.saver.save_chunk(meta, chunk, last=False)
    return files.saver.save_chunk(meta, b"list", last=True)


@pytest.mark.parametrize("call", ["rename", "sync_directory"])
def test_the_snapshot_is_given_up_and_leaves_no_file(tmp_path, monkeypatch, call):
    real = getattr(RealDisk, call)

    def full(disk, *names):
        if not names or names[0].startswith("snapshot-"):
            raise OSError(errno.ENOSPC, "full")
        real(disk, *names)

    with (
        closing(RealDisk(str(tmp_path))) as disk,
        closing(SnapshotFiles(disk, Identity(ClusterId(1), NodeId(1)), None)) as files,
    ):
        files.adopt(save(files, 1))
        before = disk.list()
        monkeypatch.setattr(RealDisk, call, full)
        answer = save(files, 2)
        assert (answer, disk.list()) == (SnapshotSaved(answer.meta, 0), before)
