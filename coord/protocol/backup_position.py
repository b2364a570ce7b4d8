"""The key in which each continuous backup tells the members how far it has got."""

import msgspec

from coord.protocol.requests import Count

PREFIX = b"coord-backup/"
"""Followed by the folder or URL of the backup."""
CHECK_SUFFIX = b"#check"
"""After the key of a position, for the result of that backup's last check."""


class BackupPosition(msgspec.Struct, frozen=True):
    """The value, as JSON: the log of `cluster` is saved up to `index`, which is up to `unix_ms`."""

    cluster: int
    index: Count
    unix_ms: Count


class BackupCheck(msgspec.Struct, frozen=True):
    """The value, as JSON: when `coord backup verify` has ended, and how many faults it found."""

    checked_unix_ms: Count
    faults: Count
