"""The keys in which each continuous backup tells the members that it exists, and how it does.

    coord-backup/PLACE#ID             its position; ID is stored in the backup itself
    coord-backup/PLACE#ID#check       the result of its last check
    coord-backup/PLACE#declared@HOST  a follower that has yet to save, or fails to

Followers before 0.7.0 write `coord-backup/PLACE`, which all machines with that path share.
"""

from collections.abc import Iterable

import msgspec

from coord.protocol.model import KeyValue
from coord.protocol.requests import Count

PREFIX = b"coord-backup/"
"""Followed by the folder or URL of the backup."""
CHECK_SUFFIX = b"#check"
"""After the key of a position, for the result of that backup's last check."""


class Site(msgspec.Struct, frozen=True):
    """The machine of a follower: its host name, and its member if it is a prepared server."""

    host: str = ""
    member: str = ""

    @property
    def name(self) -> str:
        """How operators know it."""
        return self.member or self.host

    def is_same(self, other: Site) -> bool:
        """Whether both are one machine, or one has replaced the other."""
        if self.member and other.member:
            return self.member == other.member
        return self.host == other.host


class BackupPosition(msgspec.Struct, frozen=True):
    """The value, as JSON: the log of `cluster` is saved up to `index`, which is up to `unix_ms`."""

    cluster: int
    index: Count
    unix_ms: Count
    since_unix_ms: Count = 0
    """When the backup first saved this cluster; 0 in the shared key of older followers."""
    site: Site = Site()
    """Where its folder is; empty for a URL."""
    pruned_unix_ms: Count = 0
    """See `BackupStatus.pruned_unix_ms`."""


class BackupCheck(msgspec.Struct, frozen=True):
    """The value, as JSON: when `coord backup verify` has ended, and how many faults it found."""

    checked_unix_ms: Count
    faults: Count


class BackupDeclaration(msgspec.Struct, frozen=True):
    """The value, as JSON: a follower that has not saved since a time. Its next position ends it."""

    declared_unix_ms: Count
    site: Site
    failure: str = ""
    """Its last error."""


def values_of[T](kind: type[T], kvs: Iterable[KeyValue]) -> dict[bytes, T]:
    """Return the values of one kind by their keys."""
    records = {}
    for kv in kvs:
        try:
            records[kv.key] = msgspec.json.decode(kv.value, type=kind)
        except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
            continue  # another kind, or the key of some other program
    return records
