"""The file with a view's last contents, from which a program can start during an outage."""

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

import msgspec

from coord.process.atomic_files import replacing
from coord.protocol.model import KeyValue
from coord.recipes.parts.decoding import UNREADABLE

log = logging.getLogger("coord")


class SavedCopy(msgspec.Struct, frozen=True, omit_defaults=True):
    """The contents of a cache file.

    Attributes:
        prefix: the prefix of the view.
        values: the value of each key, by its name without the prefix.
        revision: the revision of the values; None in files from before 0.14.0.
    """

    prefix: bytes
    values: dict[str, bytes]
    revision: int | None = None

    def to_keys(self) -> dict[bytes, KeyValue]:
        """Return the keys, without revisions: the store that answers later may be another one."""
        values = ((self.prefix + name.encode(), value) for name, value in self.values.items())
        return {key: KeyValue(key, value, 0, 0, 0) for key, value in values}


class ViewCache:
    """The cache of the keys under `prefix`. Trouble with the file is logged, never raised."""

    def __init__(self, path: Path, prefix: bytes) -> None:
        self.path = path
        self._prefix = prefix
        self._saved: SavedCopy | None = None
        self._is_due = False
        self._saving: asyncio.Task[None] | None = None

    def load(self) -> SavedCopy | None:
        """Return the file's contents, or None if there is no usable file. It blocks."""
        try:
            saved = msgspec.json.decode(self.path.read_bytes(), type=SavedCopy)
        except FileNotFoundError:
            return None
        except (OSError, *UNREADABLE) as error:
            log.warning("the cache %s is not used: %s", self.path, error)
            return None
        if saved.prefix != self._prefix:
            log.warning("the cache %s is not used: it has another prefix", self.path)
            return None
        self._saved = saved
        return saved

    def save_soon(self, current: Callable[[], SavedCopy]) -> None:
        """Write what `current` returns in the background, after any write in progress."""
        self._is_due = True
        if self._saving is None or self._saving.done():
            self._saving = asyncio.create_task(self._save(current))

    async def saved(self) -> None:
        """Wait for the write in progress."""
        if self._saving is not None:
            await asyncio.wait((self._saving,))

    async def _save(self, current: Callable[[], SavedCopy]) -> None:
        while self._is_due:
            self._is_due = False
            if (copy := current()) == self._saved:
                return
            try:
                await asyncio.to_thread(self._write, copy)
            except OSError as error:
                log.warning("the cache %s is out of date: %s", self.path, error)
                return
            self._saved = copy

    def _write(self, copy: SavedCopy) -> None:
        self.path.parent.mkdir(parents=True, exist_ok=True)
        with replacing(self.path, 0o600) as file:
            file.write(msgspec.json.encode(copy))
