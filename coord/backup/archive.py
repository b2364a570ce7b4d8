"""Writes and reads the objects of a backup.

    offset  bytes
         0      8   "coordbak"
         8      1   format version, 1
         9      1   1 if the body is encrypted, else 0
        10      n   body: zlib; then, if encrypted, AES-256-GCM with the name as associated data
      10+n     32   SHA-256 of the object's name and all bytes before

A part contains bytes of a snapshot as `coord snapshot save` writes it; all others contain Entries.
A record and an id (description.py) are empty.
"""

import hashlib
import os
import re
import zlib
from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from coord.backup.catalog import Kind, ObjectName, parse_name
from coord.backup.description import ID_SUFFIX, Listing, Record, parse_id, parse_record
from coord.backup.entries import Entries
from coord.errors import Corruption, ErrorCode, Misuse
from coord.process.directory_sync import sync_directory_at
from coord.protocol.codec import Codec
from coord.protocol.limits import MIB
from coord.recipes.blobs import BlobStore
from coord.recipes.errors import StorageMisconfigured, Undecodable
from coord.wal.identity import IDENTITY_NAME
from coord.workers.codecs.encryption import Encryption

_MAGIC = b"coordbak"
_VERSION = 1
_DIGEST_BYTES = 32
_READ_AHEAD = 16  # objects: a day has thousands, and each costs a round trip
_READ_AHEAD_BYTES = 8 * MIB
# A colon that no port follows begins a password, which may contain an unescaped slash.
_LOGIN = re.compile(r"(?<=://)(?:[^/]*|[^/:\[\s]*:(?![0-9]+/|:)\S*)@")
# Other options are kept, because the URL identifies the backup in the cluster.
_SECRET_OPTION = re.compile(r"(?i)([?&][\w-]*(?:sig|secret|token|pass|key|cred)[\w-]*=)[^&\s]*")


Found = tuple[ObjectName, Entries | Corruption]
_entries: Codec[Entries] = Codec(Entries)


class _Missing(Corruption):
    """An object is not there."""


class Archive:
    """A folder or URL with one backup. Every method may raise StorageUnavailable."""

    def __init__(self, place: str, key: bytes | str | None = None) -> None:
        """Prepare; nothing is opened.

        Raises:
            Misuse: the key is not 32 bytes, base64 or hex, or the URL needs a missing package.
        """
        self.place = place_of(place)
        """The absolute path, or the URL without credentials."""
        self.is_remote = "://" in self.place
        self.folder = None if self.is_remote else Path(self.place)
        self._blobs = BlobStore(self.folder or place.rstrip("/"), file_mode=0o600)
        try:
            self._cipher = None if key is None else Encryption({1: key})
        except Misuse:
            raise Misuse(
                "the key must be 32 bytes in base64; create one with `openssl rand -base64 32`"
            ) from None

    def set_up(self) -> None:
        """Create the folder if it is missing, but not its parents, and mark it for writing."""
        if self.folder is not None and os.path.exists(self.folder / IDENTITY_NAME):
            raise Misuse(f"{self.place} is the data folder of a member; use another disk")
        if self.folder is not None and not os.path.exists(self.folder):
            try:
                self.folder.mkdir(mode=0o700, exist_ok=True)
                sync_directory_at(self.folder.parent)
            except OSError as error:
                raise StorageMisconfigured(f"{self.place}: {error.strerror}") from error
        self._blobs.set_up()

    def names(self) -> list[ObjectName]:
        """List the objects; errors as for `listing`."""
        return self.listing().names

    def listing(self) -> Listing:
        """List the objects and the records.

        Raises:
            Misuse: they are of unrelated clusters.
        """
        listing = self._list()
        if any(span.gap for span in listing.spans):
            # A listing is not atomic, and may have missed both a merged log and those in it.
            later = self._list()
            logs = {name for name in listing.names if name.kind is Kind.LOG}
            listing = Listing(list(logs.union(later.names)), later.stored, later.ids)
        return listing

    def _list(self) -> Listing:
        texts = self._blobs.names()
        names = list(filter(None, map(parse_name, texts)))
        records = list(filter(None, map(parse_record, texts)))
        lineage_ids = {name.lineage for name in names} | {record.lineage for record in records}
        if len(lineages := [f"{lineage:016x}" for lineage in sorted(lineage_ids)]) > 1:
            raise Misuse(
                f"{self.place} has objects of several clusters, whose names begin with "
                f"{' and '.join(lineages)}; move them to separate folders",
                ErrorCode.WRONG_CLUSTER,
            )
        return Listing(names, records, list(filter(None, map(parse_id, texts))))

    def replace_ids(self, old: Collection[str], new: str) -> None:
        """Delete the `old` IDs of the backup, and store the `new` one durably."""
        self._blobs.delete(old_id + ID_SUFFIX for old_id in old)
        self._blobs.write(new + ID_SUFFIX, [])

    def write_record(self, record: Record) -> None:
        """Store a record durably."""
        self._blobs.write(str(record), [])

    def delete_records(self, records: Collection[Record]) -> None:
        """Delete records that were replaced."""
        self._blobs.delete(map(str, records))

    def write(self, name: ObjectName, content: bytes | Entries) -> None:
        """Store an object durably."""
        body = zlib.compress(content if isinstance(content, bytes) else _entries.encode(content), 1)
        if self._cipher is not None:
            body = self._cipher.encode(body, str(name).encode())
        data = _MAGIC + bytes((_VERSION, self._cipher is not None)) + body
        self._blobs.write(str(name), [data + _digest(name, data)])

    def read_entries(self, name: ObjectName) -> Entries:
        """Return the content of an object that is not a part.

        Raises:
            Corruption: it is damaged or missing; the message names it.
            Misuse: the key does not fit, or a newer version has written it.
        """
        return _entries.decode(self._read(name))

    def read_each(self, logs: Sequence[ObjectName]) -> Iterator[Found]:
        """Yield logs with their content or their damage, several read at once.

        Raises:
            Misuse: as for `read_entries`.
        """

        def read(log: ObjectName) -> Found:
            try:
                return log, self.read_entries(log)
            except Corruption as error:
                return log, error

        with ThreadPoolExecutor(_READ_AHEAD) as pool:
            at = 0
            while batch := list(logs[at : at + _READ_AHEAD]):
                while len(batch) > 1 and sum(log.size_bytes for log in batch) > _READ_AHEAD_BYTES:
                    batch.pop()
                yield from pool.map(read, batch)
                at += len(batch)

    def read_current(self, logs: Sequence[ObjectName]) -> Iterator[Found]:
        """Like `read_each`, but if a log was merged after it was listed, yield the merged log."""
        present: set[ObjectName] | None = None
        rest = list(logs)
        while rest:
            for at, (log, entries_or_error) in enumerate(self.read_each(rest)):
                if isinstance(entries_or_error, _Missing):
                    if present is None or log in present:
                        present = set(self.names())
                    if merged := next(
                        (other_log for other_log in present if other_log.covers(log)), None
                    ):
                        rest = [
                            merged,
                            *(other_log for other_log in rest[at:] if not merged.covers(other_log)),
                        ]
                        break
                yield log, entries_or_error
            else:
                return

    def read_ahead(self, logs: Sequence[ObjectName]) -> Iterator[tuple[ObjectName, Entries]]:
        """Like `read_current`, with errors as for `read_entries`."""
        for log, entries_or_error in self.read_current(logs):
            if isinstance(entries_or_error, Corruption):
                raise entries_or_error
            yield log, entries_or_error

    def read_snapshot(self, name: ObjectName) -> Iterator[bytes]:
        """Yield the parts of a snapshot; errors as for `read_entries`."""
        self._read(name)  # the time and revision in its name must be authentic
        offset = 0
        while offset < name.size_bytes:
            yield (part := self._read(name.part(offset)))
            offset += len(part)

    def delete(self, names: Collection[ObjectName]) -> None:
        """Delete objects: snapshots first, so that none remains without its parts or entries."""
        for kinds in ((Kind.SNAPSHOT,), (Kind.PART, Kind.LOG)):
            self._blobs.delete(str(name) for name in names if name.kind in kinds)

    def delete_drafts(self, before_unix_ms: int) -> None:
        """Delete the unfinished files that killed writers have left in a folder."""
        if self.folder is not None:
            self._blobs.delete_where(_is_draft, before_unix_s=before_unix_ms / 1000)

    def _read(self, name: ObjectName) -> bytes:
        where = f"{self.place}/{name}"
        try:
            stored = self._blobs.read_unchecked(str(name))
        except Undecodable:
            raise _Missing(f"{where} is missing") from None
        data = stored[:-_DIGEST_BYTES]
        digest = stored[-_DIGEST_BYTES:]
        if digest != _digest(name, data):
            raise Corruption(f"{where} is damaged")
        version = data[8]
        is_encrypted = data[9]
        body = data[10:]
        if version != _VERSION:
            raise Misuse(
                f"{where} has format {version}; this version of coord reads only format {_VERSION}"
            )
        if self._cipher is None:
            if is_encrypted:
                raise Misuse(f"{where} is encrypted; pass its key with --encryption-key-file")
            return zlib.decompress(body)
        if not is_encrypted:
            raise Misuse(f"{where} is not encrypted; omit the key, or use a new folder")
        try:
            return zlib.decompress(self._cipher.decode(body, str(name).encode()))
        except Undecodable:
            raise Misuse(
                f"{where} was encrypted with another key; pass that key with --encryption-key-file"
            ) from None


def place_of(text: str) -> str:
    """Return the absolute path of a folder, or a URL without its credentials."""
    text = text.removeprefix("file://")
    if "://" in text:
        return without_credentials(text.rstrip("/"))
    return str(Path(text).expanduser().absolute())


def without_credentials(text: str) -> str:
    """Return a text without the users, passwords and signatures of its URLs."""
    return _SECRET_OPTION.sub(r"\1***", _LOGIN.sub("", text))


def _is_draft(text: str) -> bool:
    name, _, suffix = text.rpartition(".")
    is_own = parse_name(name) or parse_record(name) or parse_id(name)
    return is_own is not None and re.fullmatch("[0-9a-f]{8}", suffix) is not None


def _digest(name: ObjectName, data: bytes) -> bytes:
    return hashlib.sha256(str(name).encode() + data).digest()
