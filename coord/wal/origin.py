"""The origin file of a data folder: how its member joined the cluster, with a checksum.

    "coordorg", u32 format version 1, u32 body_bytes, msgpack of Origin, u32 CRC-32 of all before

A new folder gets a random member number, which is stored here before it is sent to others. A folder
that was emptied therefore returns as a new member, and cannot be confused with the one whose
acknowledgements were lost. The file is written atomically.

Folders of the first release derive their number from the member's name, until they are replaced.
"""

import struct
import zlib

import msgspec

from coord.errors import Corruption
from coord.raft.messages import Member
from coord.wal.disk import Buffer, Disk, ReadableDisk, replace_file

ORIGIN_NAME = "origin"
SEED_NAME = "seed"
MAGIC = b"coordorg"
FORMAT_VERSION = 1

_HEAD = struct.Struct("<8sII")
_CHECKSUM_BYTES = 4
_BYTES_MAX = 1024 * 1024


class Origin(msgspec.Struct, frozen=True, array_like=True):
    """The origin of a member. New fields are only added at the end, with a default."""

    node: int
    name: str
    token: str
    cluster: int = 0
    """The cluster it belongs to; 0 for none."""
    is_founder: bool = False
    """Whether it is an initial member, which votes from the beginning."""
    members: tuple[Member, ...] = ()
    """The members when it joined, which are used until the log has a newer list."""
    is_ready: bool = False
    """Whether the log was created: if so and the log is missing, it was lost."""
    ended: str = ""
    """Why this member must never start again; normally empty."""
    is_derived: bool = False
    """Whether the ids are derived from names, as in version 0.1.0."""
    seed: str = ""
    """Digest of the restored snapshot with which the cluster starts; normally empty."""
    lineage: int = 0
    """The previous cluster id used by clients, after a restore; 0: none."""
    start_revision: int = 0
    """The first revision of the cluster, or before it exists the lowest; 0: the seed's, or 1."""


_decoder = msgspec.msgpack.Decoder(Origin)


def encode_origin(origin: Origin) -> bytes:
    """Return the bytes of the file."""
    body = msgspec.msgpack.encode(origin)
    packed = _HEAD.pack(MAGIC, FORMAT_VERSION, len(body)) + body
    return packed + zlib.crc32(packed).to_bytes(_CHECKSUM_BYTES, "little")


def decode_origin(data: Buffer) -> Origin:
    """Read the file.

    Raises:
        Corruption: it is invalid; the message says what is wrong, not where.
    """
    if len(data) < _HEAD.size + _CHECKSUM_BYTES:
        raise Corruption("truncated")
    magic, version, body_bytes = _HEAD.unpack_from(data)
    if magic != MAGIC:
        raise Corruption("wrong file type")
    if version != FORMAT_VERSION:
        raise Corruption(f"format {version}; this build reads {FORMAT_VERSION}")
    end = _HEAD.size + body_bytes
    stored = int.from_bytes(data[end:], "little")
    if len(data) != end + _CHECKSUM_BYTES or zlib.crc32(data[:end]) != stored:
        raise Corruption("damaged")
    try:
        return _decoder.decode(data[_HEAD.size : end])
    except (msgspec.MsgspecError, UnicodeDecodeError, OverflowError, RecursionError) as error:
        raise Corruption(f"malformed: {error}") from error


def read_origin(disk: ReadableDisk) -> Origin | None:
    """Read a folder's origin; None if it is empty, or from a version without origins.

    Raises:
        Corruption: the file is damaged.
    """
    if ORIGIN_NAME not in disk.list():
        return None
    file = disk.open(ORIGIN_NAME)
    try:
        return decode_origin(file.read(0, _BYTES_MAX))
    except Corruption as error:
        raise Corruption(f"{ORIGIN_NAME}: {error}") from error
    finally:
        file.close()


def write_origin(disk: Disk, origin: Origin) -> None:
    """Write a folder's origin durably and atomically."""
    replace_file(disk, ORIGIN_NAME, encode_origin(origin))
