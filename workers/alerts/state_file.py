"""Keeps the updates that the cluster has not stored yet in a local file.

A process that restarts during an outage can then still send "resolved" for that outage.
"""

import asyncio
from pathlib import Path

import msgspec

from coord.process.atomic_files import replacing
from coord.process.event_log import EventLog
from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.alerts.records import Updates

log = EventLog("alerts")


class StateFile:
    """The file of one receiver. Errors are only logged, so a full disk does not stop alerts."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._content: Updates = {}

    def read(self) -> Updates:
        """Return the updates that the previous process has left. This blocks."""
        try:
            self._content = msgspec.json.decode(self._path.read_bytes(), type=Updates)
        except FileNotFoundError:
            return {}
        except (OSError, *UNREADABLE) as error:
            log.warning("ignoring the state file", path=str(self._path), error=str(error))
        return self._content

    async def write(self, updates: Updates) -> None:
        """Replace the content of the file, if it differs."""
        if updates == self._content:
            return
        try:
            await asyncio.to_thread(self._replace, updates)
        except OSError as error:
            log.warning("cannot write the state file", path=str(self._path), error=str(error))
        else:
            self._content = dict(updates)

    def _replace(self, updates: Updates) -> None:
        """Replace the file atomically, or delete it if there are no updates."""
        if not updates:
            self._path.unlink(missing_ok=True)
            return
        self._path.parent.mkdir(parents=True, exist_ok=True)
        with replacing(self._path, 0o600) as file:
            file.write(msgspec.json.encode(updates))
