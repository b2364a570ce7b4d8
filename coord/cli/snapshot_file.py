"""Writes snapshot files so that they appear complete and durable, or not at all."""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import BinaryIO

from coord.errors import CoordError, ErrorCode, Misuse, NotDone, ProtocolError
from coord.gateway.snapshot_pages import content_bytes
from coord.process.directory_sync import sync_directory_at
from coord.process.file_sync import sync_file
from coord.protocol import limits
from coord.store.restart import survey

_BOLT_MAGIC = (0xED0CDAED).to_bytes(4, "little")  # after the header of the first page
_OF_ETCD = (
    "is a snapshot of etcd, which coord cannot read. Restore it into an etcd, and copy the keys "
    "from there to a gateway of coord: etcdctl --endpoints ETCD make-mirror GATEWAY"
)


def save_pieces(path: Path, pieces: Iterable[bytes]) -> None:
    """Write and check a snapshot at `path`, replacing an older file.

    Raises:
        NotDone: parts are missing, the disk failed, or `path` is not a regular file (a device must
            not be replaced); no partial file remains.
    """
    if path.exists() and not path.is_file():
        raise NotDone(f"{path} was not saved: it exists and is not a regular file")
    part = path.with_name(f"{path.name}.part")
    try:
        with part.open("wb") as file:
            survey(_written(file, pieces))
            file.flush()
            sync_file(file.fileno())
        part.replace(path)
        sync_directory_at(path.parent)
    except ProtocolError as error:
        raise NotDone(f"{path} was not saved, try again: {error}") from error
    except OSError as error:
        raise NotDone(f"{path} was not saved: {error}") from error
    finally:
        part.unlink(missing_ok=True)


def read_pieces(path: Path) -> Iterator[bytes]:
    """Yield the bytes of a snapshot in pieces; it may be saved by `coord` or `etcdctl`.

    Raises:
        CoordError: it cannot be read.
        Misuse: it is a snapshot of etcd itself.
    """
    try:
        with path.open("rb") as file:
            if file.read(20)[16:] == _BOLT_MAGIC:
                raise Misuse(f"{path} {_OF_ETCD}", ErrorCode.INVALID_OPTION)
            left_bytes = content_bytes(file)
            file.seek(0)
            while piece := file.read(min(left_bytes, limits.SNAPSHOT_CHUNK_BYTES)):
                left_bytes -= len(piece)
                yield piece
    except OSError as error:
        raise CoordError(f"{path}: {error}") from error


def _written(file: BinaryIO, pieces: Iterable[bytes]) -> Iterator[bytes]:
    for piece in pieces:
        file.write(piece)
        yield piece
