"""Large files are synced in steps, so that writing them never blocks a member's disk for long."""

import os

import pytest

from coord.backup.scratch import ScratchFile
from coord.cli.backups import snapshot_file
from coord.process import file_sync

CHUNKS = [bytes([number]) * 100 for number in range(20)]


@pytest.fixture
def synced_sizes(monkeypatch):
    sizes = []
    monkeypatch.setattr(file_sync, "UNSYNCED_BYTES_MAX", 500)
    monkeypatch.setattr(file_sync, "sync_data", lambda fd: sizes.append(os.fstat(fd).st_size))
    return sizes


def test_a_snapshot_file_is_synced_while_it_grows(tmp_path, monkeypatch, synced_sizes):
    monkeypatch.setattr(snapshot_file, "survey", list)
    snapshot_file.save_pieces(tmp_path / "backup", CHUNKS)
    assert synced_sizes == [500, 1000, 1500, 2000]
    assert (tmp_path / "backup").read_bytes() == b"".join(CHUNKS)


def test_the_temporary_store_of_a_backup_is_synced_while_it_grows(tmp_path, synced_sizes):
    scratch = ScratchFile(tmp_path)
    offsets = [scratch.append(chunk) for chunk in CHUNKS]
    assert synced_sizes == [500, 1000, 1500, 2000]
    assert [scratch.read(offset, 100) for offset in offsets] == CHUNKS


def test_a_pipe_is_never_synced(synced_sizes):
    read_fd, write_fd = os.pipe()
    with open(read_fd, "rb") as reader:
        with open(write_fd, "wb") as pipe:
            file_sync.SyncingWriter(pipe).write(bytes(500))
        assert reader.read() == bytes(500)
    assert synced_sizes == []
