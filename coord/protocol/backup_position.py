"""The key in which each continuous backup tells the members how far it has got."""

import msgspec

from coord.protocol.requests import Count

PREFIX = b"coord-backup/"
"""Followed by the folder or URL of the backup."""


class BackupPosition(msgspec.Struct, frozen=True):
    """The value, as JSON: the log of `cluster` is saved up to `index`, which is up to `unix_ms`."""

    cluster: int
    index: Count
    unix_ms: Count
