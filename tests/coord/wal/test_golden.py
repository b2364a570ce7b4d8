"""Golden files: the bytes on disk of each format, so that no later build fails to read them.

A change here means that data directories in the field cannot be opened: a new format needs a new
version number and new golden files beside these. Member lists have grown by a directory at their
end, and origins by a lineage and a revision, which older builds pass over: files of all kinds are
kept, the first as `-1`, what is written now as `-1-directory` and `-1-revision`. To write files
that do not exist yet, run this module: `python tests/coord/wal/test_golden.py`.
"""

from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from coord.errors import Corruption
from coord.raft.messages import (
    Entry,
    EntryKind,
    HardState,
    Member,
    Membership,
    SnapshotMeta,
    Write,
)
from coord.wal import record
from coord.wal.identity import decode_identity, encode_identity
from coord.wal.items import SnapshotMark, decode_items, encode_entry_head, encode_hard_state
from coord.wal.log import LogSettings
from coord.wal.origin import Origin, decode_origin, encode_origin
from coord.wal.record import Link
from coord.wal.segment import decode_head, segment_name
from coord.wal.snapshot import read_chunks, read_head
from coord.wal.snapshot_files import SnapshotFiles, open_chunks
from coord.wal.wal import Wal
from coord.wal.watermark import Watermark, decode_watermark, encode_watermark
from simulation.cluster.harness.log_driver import raw_snapshot
from simulation.cluster.harness.logs import OWNER
from simulation.cluster.machines.disk import SimulatedDisk

GOLDEN = Path(__file__).parents[2] / "golden" / "wal"
LINK = Link(log=0x1122334455667788, sequence=3, previous=0xDEADBEEF)
STATE = HardState(5, 22, 2)
ENTRIES = (Entry(1, 4, EntryKind.NOOP, b""), Entry(2, 5, EntryKind.NORMAL, b"a payload"))
AT = SnapshotMeta(2, 5, Membership((22, 33), (44,)))
ORIGIN = Origin(
    22, "n1", "coord", 11, True, (Member(22, "n1", "tcp://a:1"), Member(33, "n2", "tcp://b:1")),
    True, "", False, "", 77, 1_798_370_580_123_000,
)  # fmt: skip
WATERMARK = Watermark(LINK.log, segment=2, sequence=3, last_index=4)
PACKED_CONTENT = b"coordsnp\x02 and the blocks"
FILES = LogSettings(segment_bytes=4096, fill_bytes=512, reserve_bytes=0)


def a_record() -> bytes:
    body: list[bytes | memoryview] = [encode_hard_state(STATE)]
    for entry in ENTRIES:
        body += [encode_entry_head(entry), entry.payload]
    return b"".join(record.encode(body, LINK)[0])


def a_segment() -> bytes:
    disk = SimulatedDisk(seed=7)
    wal = Wal.open(disk, OWNER, FILES)
    wal.log.append([Write(1, STATE, ENTRIES)])
    wal.log.put_mark(SnapshotMark(AT, 99, bytes(range(32)), "snapshot-2.snap"), keep_suffix=True)
    return disk.peek(segment_name(1))


def a_snapshot() -> bytes:
    return raw_snapshot(AT, b"first chunk", b"second")


def an_origin() -> bytes:
    return encode_origin(ORIGIN)


def an_identity() -> bytes:
    return encode_identity(OWNER, LINK.log)


def a_watermark() -> bytes:
    return encode_watermark(WATERMARK)


MAKERS: dict[str, Callable[[], bytes]] = {
    "record": a_record,
    "segment": a_segment,
    "snapshot": a_snapshot,
    "identity": an_identity,
    "origin": an_origin,
    "watermark": a_watermark,
}


WITH_MEMBERS = ("segment", "snapshot")
EDITIONS = [("record", "-1"), ("identity", "-1"), ("origin", "-1-revision"), ("watermark", "-1")]
EDITIONS += [(name, "-1-directory") for name in WITH_MEMBERS]


def golden(name: str, edition: str = "-1") -> bytes:
    """Read a golden file: hexadecimal, 32 bytes to a line."""
    return bytes.fromhex((GOLDEN / f"{name}{edition}.hex").read_text())


def as_text(data: bytes) -> str:
    lines = [data[start : start + 32].hex() for start in range(0, len(data), 32)]
    return "\n".join(lines) + "\n"


@pytest.mark.parametrize(("name", "edition"), EDITIONS)
def test_written_bytes_match_the_golden_files(name: str, edition: str) -> None:
    assert MAKERS[name]().hex() == golden(name, edition).hex()


def test_the_golden_record_is_read() -> None:
    body, header = record.decode(golden("record"), 0, LINK)
    assert list(decode_items(body)) == [STATE, *ENTRIES]
    assert header.sequence == 3


@pytest.mark.parametrize("edition", ["-1", "-1-directory"])
def test_the_golden_segment_is_opened(edition: str) -> None:
    disk = SimulatedDisk(seed=7)
    Wal.open(disk, OWNER, FILES).close()
    log = decode_head(golden("segment", edition)).log
    disk.poke("identity", encode_identity(OWNER, log))
    # Only the entries here: the snapshot its mark names is not part of it.
    data = golden("segment", edition)
    start = data.index(b"a payload") + len(b"a payload")
    start += -start % 8
    disk.poke(segment_name(1), data[:start] + bytes(512))
    wal = Wal.open(disk, OWNER, FILES)
    assert wal.recovered.hard_state == STATE
    assert wal.recovered.entries == ENTRIES


@pytest.mark.parametrize("edition", ["-1", "-1-directory"])
def test_the_golden_snapshot_is_read(edition: str) -> None:
    disk = SimulatedDisk()
    disk.poke("raw", golden("snapshot", edition))
    file = disk.open("raw")
    assert read_head(file).meta == AT
    assert list(read_chunks(file)) == [b"first chunk", b"second"]


def test_the_golden_snapshot_with_packed_keys_is_read_and_has_its_own_version() -> None:
    disk, whole = SimulatedDisk(), golden("packed-snapshot", "-2")
    disk.poke("raw", whole)
    assert list(read_chunks(disk.open("raw"))) == [PACKED_CONTENT]
    assert whole.startswith(b"coordsnp\x02\0\0\0"), "older members refuse it by this"


def test_a_start_notices_every_changed_byte_of_a_packed_snapshot_without_hashing_it() -> None:
    disk = SimulatedDisk(seed=7)
    mark = SnapshotFiles(disk, OWNER, None).saver.save_chunk(AT, PACKED_CONTENT, last=True)
    assert isinstance(mark, SnapshotMark)
    whole = disk.peek(mark.name)
    assert list(open_chunks(disk, mark)) == [PACKED_CONTENT]

    def start() -> None:
        SnapshotFiles(disk, OWNER, mark).close()
        list(open_chunks(disk, mark))

    for at in range(len(whole)):
        disk.poke(mark.name, whole[:at] + bytes((whole[at] ^ 3,)) + whole[at + 1 :])
        with pytest.raises(Corruption):
            start()


def test_the_golden_identity_is_read() -> None:
    assert decode_identity(golden("identity")) == (OWNER, LINK.log)


def test_the_golden_origin_is_read() -> None:
    assert decode_origin(golden("origin", "-1-revision")) == ORIGIN
    assert decode_origin(golden("origin", "-1-lineage")) == replace(ORIGIN, start_revision=0)
    assert decode_origin(golden("origin")) == replace(ORIGIN, lineage=0, start_revision=0)


def test_the_golden_watermark_is_read() -> None:
    assert decode_watermark(golden("watermark")) == WATERMARK


def test_the_golden_reserve_marker_is_written_and_read() -> None:
    name = (GOLDEN / "reserve-marker-1.txt").read_text().strip()
    settings = LogSettings(segment_bytes=4096, reserve_bytes=8192)
    disk = SimulatedDisk()
    Wal.open(disk, OWNER, settings).close()
    assert disk.peek(name) == b""
    disk.capacity_bytes -= disk.free_bytes()
    disk.remove("reserve")
    assert Wal.open(disk, OWNER, settings).log.is_out_of_space


if __name__ == "__main__":
    GOLDEN.mkdir(parents=True, exist_ok=True)
    for name, edition in EDITIONS:
        path = GOLDEN / f"{name}{edition}.hex"
        if not path.exists():
            path.write_text(as_text(MAKERS[name]()))
