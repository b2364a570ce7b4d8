"""Limits how much a backup may write to a disk that also holds the data of a member.

The limits are multiples of the member's reserve, below which the member refuses new data.

Below three reserves plus one snapshot, the follower deletes old restore points. It always keeps the
newest complete snapshot and the writes after it. Below 1.25 reserves, with nothing left to delete,
it pauses. It also does this if another program fills the disk, unless the whole backup is smaller
than a quarter of the reserve.
"""

import os
import shutil
from contextlib import suppress
from pathlib import Path

from coord.client.blocking import Client
from coord.process.disk_identity import disk_id
from coord.protocol.requests import StatusReply

SNAPSHOT_RESERVES = 4.0
"""With less free space, snapshots are saved sooner, so that points are deleted in small steps."""
PRUNE_RESERVES = 3.0
"""With less free space, old points are deleted. A member counts as low on space up to here."""
PAUSE_RESERVES = 1.25
"""With less free space, the backup stops growing."""
REPLACE_RESERVES = 0.5
"""A snapshot that frees more space than it takes may briefly go down to here."""
_NEGLIGIBLE_RESERVES = 0.25
_REFRESH_MS = 60_000


class SharedDisk:
    """The disk of a backup. It never lacks space unless a member uses it too."""

    def __init__(self, client: Client, folder: Path | None) -> None:
        self._client = client
        self._folder = folder
        self._reserves: dict[str, int] = {}  # by endpoint; a silent member keeps its entry
        self._refreshed_unix_ms = 0

    def refresh(self, now_unix_ms: int) -> None:
        """Ask the members for their disks and reserves, at most once a minute."""
        if self._folder is None or abs(now_unix_ms - self._refreshed_unix_ms) < _REFRESH_MS:
            return
        backup_disk = disk_id(self._folder)
        for endpoint, status in self._client.statuses().items():
            if isinstance(status, StatusReply):
                is_shared = backup_disk and status.machine.disk_id == backup_disk
                self._reserves[endpoint] = status.disk_reserve_bytes if is_shared else 0
        self._refreshed_unix_ms = now_unix_ms

    @property
    def negligible_bytes(self) -> float:
        """A size whose deletion would not help the member."""
        return _NEGLIGIBLE_RESERVES * self._reserve_bytes

    @property
    def _reserve_bytes(self) -> int:
        return max(self._reserves.values(), default=0)

    def lacks(self, reserves: float, size_bytes: int = 0) -> bool:
        """Whether writing `size_bytes` would leave less than `reserves` times the reserve free.

        A backup of negligible size is exempt, so that it survives a disk that others have filled.
        """
        if self._folder is None or not self._reserve_bytes or not self._folder.is_dir():
            return False
        if shutil.disk_usage(self._folder).free - size_bytes >= reserves * self._reserve_bytes:
            return False
        return _size_bytes(self._folder) + size_bytes > self.negligible_bytes


def _size_bytes(folder: Path) -> int:
    total = 0
    with os.scandir(folder) as files:
        for file in files:
            with suppress(FileNotFoundError):  # merged or expired concurrently
                total += file.stat().st_size
    return total
