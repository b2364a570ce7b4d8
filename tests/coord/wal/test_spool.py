"""The stored form of the spool, with entries that have the leader's wall clock."""

from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from coord.protocol.codec import client_frames, decode_batch, encode_batch
from coord.protocol.frames import Batch, Budget, WriteFrame
from coord.protocol.requests import Put
from coord.raft.messages import Entry, EntryKind
from coord.wal.spool import Spool

GOLDEN = Path(__file__).parents[2] / "golden/wal/spool-1.hex"
CLUSTER, NAME = 0xC0, "c0-9-12"
FRAME = WriteFrame(5, 1, 1, (Put(b"key", b"value"),))
BATCHES = [
    Batch(1000, (FRAME,)),
    Batch(2000, (FRAME,), None, 1_700_000_002_000),
    Batch(3000, (FRAME,), Budget(9000, 12, 30, 2), 1_700_000_003_000),
]


@pytest.fixture
def stored(tmp_path: Path) -> list[Entry]:
    (tmp_path / NAME).write_bytes(bytes.fromhex(GOLDEN.read_text()))
    with closing(Spool(tmp_path, CLUSTER, pytest.fail)) as spool:
        return spool.read(9)


def test_format_1_is_read(stored: list[Entry]) -> None:
    assert stored[0] == Entry(9, 2, EntryKind.NOOP, b"")
    assert [decode_batch(entry.payload) for entry in stored[1:]] == BATCHES


def test_format_1_is_written(stored: list[Entry], tmp_path: Path) -> None:
    frames = (client_frames.encode(FRAME),)
    for entry, batch in zip(stored[1:], BATCHES, strict=True):
        if batch.budget is not None:  # entries without one are only read
            assert entry.payload == encode_batch(batch.time_ms, frames, batch.budget, batch.unix_ms)
    (tmp_path / NAME).unlink()
    with closing(Spool(tmp_path, CLUSTER, pytest.fail)) as spool:
        spool.add(stored)
    assert (tmp_path / NAME).read_bytes() == bytes.fromhex(GOLDEN.read_text())


def test_a_full_spool_is_reported_once_until_entries_fit_again(tmp_path: Path) -> None:
    errors: list[str] = []
    with closing(Spool(tmp_path, CLUSTER, errors.append, bytes_max=1000)) as spool:
        for index, size_bytes in enumerate([2000, 2000, 2000, 1, 2000, 2000], 1):
            spool.add([Entry(index, 2, EntryKind.NORMAL, bytes(size_bytes))])
    assert errors == [f"{tmp_path} is full, so the backup may have a gap"] * 2


def test_older_members_ignore_the_wall_clock(stored: list[Entry]) -> None:
    class OlderBatch(msgspec.Struct, array_like=True):
        time_ms: int
        frames: tuple[WriteFrame, ...]

    plain, timed = stored[1].payload, stored[2].payload
    assert timed[0] == plain[0]  # the version
    assert msgspec.msgpack.decode(timed[1:], type=OlderBatch) == OlderBatch(2000, (FRAME,))
