"""The identity file of a data folder, written once, with a checksum.

All numbers little-endian: "coordids", u32 format version 1, u32 zero, u64 cluster, u64 node,
u64 log (record.py), u32 zero, u32 CRC-32 of the 44 bytes before.

It is written after the first segment. So if a folder has an identity but no log, the log was lost,
and the node must not return under its old id.
"""

import struct
import zlib

import attrs

from coord.errors import Corruption, Misuse
from coord.protocol.ids import ClusterId, NodeId
from coord.wal.disk import Buffer, Disk, ReadableDisk, replace_file

IDENTITY_NAME = "identity"
IDENTITY_BYTES = 48
MAGIC = b"coordids"
FORMAT_VERSION = 1

_FILE = struct.Struct("<8sIIQQQI")


@attrs.frozen
class Identity:
    """The cluster and node that a folder belongs to."""

    cluster: ClusterId
    node: NodeId


def encode_identity(identity: Identity, log: int) -> bytes:
    """Return the bytes of the identity file."""
    packed = _FILE.pack(MAGIC, FORMAT_VERSION, 0, identity.cluster, identity.node, log, 0)
    return packed + zlib.crc32(packed).to_bytes(4, "little")


def decode_identity(data: Buffer) -> tuple[Identity, int]:
    """Parse the identity file; return the identity and the log id.

    Raises:
        Corruption: the file is invalid; the message says what is wrong, not where.
    """
    if len(data) != IDENTITY_BYTES:
        raise Corruption("identity file has the wrong length")
    magic, version, zero, cluster, node, log, more = _FILE.unpack_from(data)
    if magic != MAGIC:
        raise Corruption("this is not an identity file")
    if version != FORMAT_VERSION:
        raise Corruption(f"identity format {version}; this build reads {FORMAT_VERSION}")
    stored = int.from_bytes(data[IDENTITY_BYTES - 4 :], "little")
    if zlib.crc32(data[: IDENTITY_BYTES - 4]) != stored or zero or more:
        raise Corruption("identity file is damaged")
    return Identity(ClusterId(cluster), NodeId(node)), log


def read_identity(disk: ReadableDisk) -> tuple[Identity, int] | None:
    """Read a directory's identity; None if it has none yet.

    Raises:
        Corruption: the file is damaged.
    """
    if IDENTITY_NAME not in disk.list():
        return None
    file = disk.open(IDENTITY_NAME)
    try:
        return decode_identity(file.read(0, IDENTITY_BYTES + 1))
    except Corruption as error:
        raise Corruption(f"{IDENTITY_NAME}: {error}") from error
    finally:
        file.close()


def write_identity(disk: Disk, identity: Identity, log: int) -> None:
    """Write a folder's identity durably and atomically."""
    replace_file(disk, IDENTITY_NAME, encode_identity(identity, log))


def check_identity(found: Identity, wanted: Identity) -> None:
    """Check that the folder belongs to this node.

    Raises:
        Misuse: the directory belongs to another cluster or node; names both.
    """
    if found != wanted:
        raise Misuse(
            f"this data directory belongs to node {found.node:x} of cluster {found.cluster:x}, "
            f"not to node {wanted.node:x} of cluster {wanted.cluster:x}; check --data-dir, "
            "--name and --cluster-token",
            code=None,
        )
