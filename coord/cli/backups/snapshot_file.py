"""Writes and reads backups: private files that appear complete or not at all, and pipes."""

import contextlib
import os
import shutil
import sys
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import BinaryIO

from coord.errors import CoordError, Misuse, NotDone, ProtocolError
from coord.gateway.rpc.snapshot_pages import content_bytes
from coord.process.atomic_files import atomic_file
from coord.process.file_sync import SyncingWriter
from coord.protocol import limits
from coord.store.snapshots.restart import SnapshotSummary, survey

_STANDARD_STREAM = Path("-")
_BOLT_MAGIC = (0xED0CDAED).to_bytes(4, "little")  # after the header of the first page
_OF_ETCD = (
    "is a snapshot of etcd, which coord cannot read. Restore it into etcd, and then copy the "
    "keys to a coord gateway: etcdctl --endpoints ETCD make-mirror GATEWAY"
)


def is_standard_output(path: Path) -> bool:
    """Whether `path` is "-", or another name of the standard output, such as /dev/stdout."""
    try:
        return path == _STANDARD_STREAM or os.path.samestat(path.stat(), os.fstat(1))
    except OSError:
        return False  # a new file


def save_pieces(path: Path, pieces: Iterable[bytes]) -> SnapshotSummary:
    """Write and check a snapshot: as a file for its owner alone, or into a pipe or "-".

    Raises:
        NotDone: parts are missing, the disk or pipe failed, or `path` is a device or a terminal. An
            older file is unchanged, and what a pipe has received does not pass as a snapshot.
    """
    name = "the snapshot" if path == _STANDARD_STREAM else path
    try:
        with _open_target(path) as file:
            summary = survey(_written(file, pieces))
            file.flush()
    except ProtocolError as error:
        raise NotDone(f"{name} was not saved, try again: {error}") from error
    except OSError as error:
        raise NotDone(f"{name} was not saved: {error.strerror or error}") from error
    return summary


def _open_target(path: Path) -> contextlib.AbstractContextManager[BinaryIO]:
    if is_standard_output(path):
        if sys.stdout.isatty():
            raise NotDone("cannot write a snapshot to a terminal: pass a file name, or use a pipe")
        return contextlib.nullcontext(sys.stdout.buffer)
    if path.is_fifo():
        return path.open("wb")
    if path.exists() and not path.is_file():
        raise NotDone(f"{path} was not saved: it exists and is not a regular file")
    part = path.with_name(f"{path.name}.part")
    part.unlink(missing_ok=True)  # of an interrupted command
    return atomic_file(path, 0o600, part)


@contextlib.contextmanager
def open_backup(path: Path, scratch: Path | None = None) -> Iterator[BinaryIO]:
    """Open a backup so that it can be read repeatedly.

    Args:
        path: a file, a pipe, or "-" for the standard input.
        scratch: the folder for a nameless copy of a pipe; None: that of the system.

    Raises:
        CoordError: it cannot be read.
        Misuse: it is a terminal, or a snapshot of etcd itself.
    """
    is_standard = path == _STANDARD_STREAM
    try:
        with contextlib.ExitStack() as stack:
            file = sys.stdin.buffer if is_standard else stack.enter_context(path.open("rb"))
            if file.isatty():
                raise Misuse(
                    "cannot read a snapshot from a terminal: pass a file name, or use a pipe"
                )
            if not file.seekable():
                pipe, file = file, stack.enter_context(tempfile.TemporaryFile(dir=scratch))
                shutil.copyfileobj(pipe, SyncingWriter(file))
                file.seek(0)
            if file.read(20)[16:] == _BOLT_MAGIC:
                raise Misuse(f"{path} {_OF_ETCD}")
            yield file
    except OSError as error:
        raise CoordError(f"{path}: {error}") from error


def pieces_of(file: BinaryIO) -> Iterator[bytes]:
    """Yield the bytes of an open backup in pieces; it may be saved by `coord` or `etcdctl`."""
    left_bytes = content_bytes(file)
    file.seek(0)
    while piece := file.read(min(left_bytes, limits.SNAPSHOT_CHUNK_BYTES)):
        left_bytes -= len(piece)
        yield piece


def read_pieces(path: Path) -> Iterator[bytes]:
    """Yield the bytes of a backup in pieces; see open_backup."""
    with open_backup(path) as file:
        yield from pieces_of(file)


def _written(file: BinaryIO, pieces: Iterable[bytes]) -> Iterator[bytes]:
    writer = SyncingWriter(file)
    for piece in pieces:
        writer.write(piece)
        yield piece
