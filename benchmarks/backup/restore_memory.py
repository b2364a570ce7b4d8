"""Prints the peak memory of restoring a continuous backup of random values of 1 to 16 kB.

    python -m benchmarks.backup.restore_memory [MIB]

Three quarters of the data are in the snapshot, and the rest in entries after it. The backup is
written directly, without a cluster. It needs about four times its size in TMPDIR.
"""

import os
import random
import resource
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import attrs
import click

from coord.backup.archive import Archive
from coord.backup.catalog import PART_BYTES, Kind, ObjectName
from coord.backup.entries import Entries
from coord.protocol.codec import client_frames, encode_batch
from coord.protocol.frames import Budget, WriteFrame
from coord.protocol.limits import MIB
from coord.protocol.model import KeyValue
from coord.protocol.requests import Put
from coord.store.dedup import INTERNAL_WRITER
from coord.store.snapshots.blocks import Block, Head, KeyRows, UndoRows
from coord.store.snapshots.blockstream import BlockWriter
from coord.store.snapshots.restart import nothing_deleted

_KEYS = 100  # of a block, and of an entry


def groups(prefix: bytes, size_bytes: int) -> Iterator[list[tuple[bytes, bytes]]]:
    """Yield ascending keys with their values."""
    luck, number = random.Random(1), 0
    while size_bytes > 0:
        values = [os.urandom(luck.randrange(1_000, 16_000)) for _ in range(_KEYS)]
        yield [(prefix + b"%09d" % at, value) for at, value in enumerate(values, number)]
        number, size_bytes = number + _KEYS, size_bytes - sum(map(len, values))


def blocks(size_bytes: int) -> Iterator[Block]:
    """Yield those of the snapshot."""
    yield Head(3, 3, 0, 1, ())
    for group in groups(b"old/", size_bytes):
        yield KeyRows([KeyValue(key, value, 2, 2, 1) for key, value in group])
    yield UndoRows([nothing_deleted(b"\0")])


def write_backup(archive: Archive, size_bytes: int) -> None:
    """Write the snapshot and the entries."""
    name, offset, part = ObjectName(1, 1, 1, 1, 1, 3, 0, Kind.SNAPSHOT), 0, b""
    for piece in BlockWriter().pieces(blocks(size_bytes * 3 // 4)):
        if len(part) >= PART_BYTES:
            archive.write(name.part(offset), part)
            offset, part = offset + len(part), b""
        part += piece
    archive.write(name.part(offset), part)
    archive.write(attrs.evolve(name, size_bytes=offset + len(part)), Entries(1))
    for index, group in enumerate(groups(b"new/", size_bytes // 4), 2):
        frame = WriteFrame(INTERNAL_WRITER, 0, 1, tuple(Put(*each) for each in group))
        payload = encode_batch(0, (client_frames.encode(frame),), Budget())
        revision = name.revision + (index - 1) * _KEYS
        log = ObjectName(1, 1, index, index, index, revision, len(payload), Kind.LOG)
        archive.write(log, Entries(1, (payload,)))


@click.command(help=__doc__)
@click.argument("mib", type=int, default=2000)
def main(mib: int) -> None:
    """See the module."""
    with tempfile.TemporaryDirectory() as name:
        archive, data = Archive(f"{name}/backup"), Path(name, "data")
        archive.set_up()
        write_backup(archive, mib * MIB)
        restore = [sys.executable, "-m", "coord.cli", "snapshot", "restore", archive.place]
        restore += [f"--data-dir={data}", "--name=n1", "--initial-cluster=n1=tcp://127.0.0.1:7411"]
        subprocess.run(restore, check=True)
        size_mib = sum(file.stat().st_size for file in data.iterdir()) // MIB
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    seconds = used.ru_utime + used.ru_stime
    click.echo(f"{size_mib} MiB restored in {used.ru_maxrss >> 10} MiB and {seconds:.0f} s of CPU")


if __name__ == "__main__":
    main()
