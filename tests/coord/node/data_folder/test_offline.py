"""A stopped member's folder, read without changing it."""

from pathlib import Path

import pytest

from coord.errors import Corruption, Misuse, Unavailable
from coord.node.data_folder.offline import read_offline
from coord.protocol.codec import client_frames, encode_batch
from coord.protocol.frames import Budget, WriteFrame
from coord.protocol.requests import Put
from coord.raft.messages import Entry, EntryKind, HardState, Write
from coord.wal.disk import RealDisk
from coord.wal.identity import Identity
from coord.wal.segment import segment_name
from coord.wal.wal import Wal

IDENTITY = Identity(7, 1)  # type: ignore[arg-type]


def put(index: int, term: int, key: bytes) -> Entry:
    frame = WriteFrame(1, 0, 0, (Put(key, b"v"),))
    payload = encode_batch(0, (client_frames.encode(frame),), Budget())
    return Entry(index, term, EntryKind.NORMAL, payload)


def write(folder: Path) -> None:
    """Make a log whose last two entries are not known to be committed."""
    wal = Wal.open(RealDisk(str(folder)), IDENTITY)
    entries = (Entry(1, 1, EntryKind.NOOP, b""), put(2, 1, b"a"), put(3, 1, b"b"), put(4, 2, b"c"))
    wal.log.append([Write(1, HardState(1, 0, 0), entries[:3])])
    wal.log.append([Write(2, HardState(2, 0, 2), entries[3:])])
    wal.close()


def contents(folder: Path) -> dict[str, tuple[bytes, int]]:
    return {file.name: (file.read_bytes(), file.stat().st_mtime_ns) for file in folder.iterdir()}


def test_everything_in_the_log_counts_and_nothing_on_the_disk_changes(tmp_path: Path) -> None:
    write(tmp_path)
    before = contents(tmp_path)
    found = read_offline(tmp_path)
    assert (found.last_term, found.last_index, found.commit_index) == (2, 4, 2)
    assert found.store.key_count == 3
    assert found.voters == ()
    assert contents(tmp_path) == before


def test_a_write_cut_short_at_the_end_is_dropped_unless_it_was_durable(tmp_path: Path) -> None:
    write(tmp_path)
    segment = tmp_path / segment_name(1)
    data = segment.read_bytes().rstrip(b"\0")
    segment.write_bytes(data[:-10])
    with pytest.raises(Corruption, match="was durable up to"):
        read_offline(tmp_path)
    (tmp_path / "watermark").unlink()
    before = contents(tmp_path)
    assert read_offline(tmp_path).last_index == 3
    assert contents(tmp_path) == before


def test_damage_is_refused_by_file_and_place(tmp_path: Path) -> None:
    write(tmp_path)
    segment = tmp_path / segment_name(1)
    data = bytearray(segment.read_bytes())
    data[200] ^= 1
    segment.write_bytes(data)
    with pytest.raises(Corruption, match=segment.name):
        read_offline(tmp_path)


def test_a_running_member_keeps_its_folder_to_itself(tmp_path: Path) -> None:
    write(tmp_path)
    disk = RealDisk(str(tmp_path))
    disk.lock()
    with pytest.raises(Unavailable, match="in use by process"):
        read_offline(tmp_path)
    disk.close()
    read_offline(tmp_path)


def test_unrelated_folder_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "letter").write_text("dear reader")
    with pytest.raises(Misuse, match="not a member's data folder"):
        read_offline(tmp_path)
