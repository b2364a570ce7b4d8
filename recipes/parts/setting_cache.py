"""The file with the last valid settings, from which a program starts while the cluster is away."""

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

import msgspec

from coord.process.atomic_files import replacing
from coord.recipes.parts.decoding import UNREADABLE

log = logging.getLogger("coord")


class _Stored(msgspec.Struct):
    prefix: bytes
    values: dict[str, bytes]


class SettingCache:
    """The cache of the settings under `prefix`. Trouble with the file is logged, never raised."""

    def __init__(self, path: Path, prefix: bytes) -> None:
        self.path = path
        self._prefix = prefix
        self._saved: dict[str, bytes] | None = None
        self._saving: asyncio.Task[None] | None = None

    def load(self) -> dict[str, bytes] | None:
        """Return the values by name, or None if there is no usable file. It blocks."""
        try:
            stored = msgspec.json.decode(self.path.read_bytes(), type=_Stored)
        except FileNotFoundError:
            return None
        except (OSError, *UNREADABLE) as error:
            log.warning("the settings cache %s is not used: %s", self.path, error)
            return None
        if stored.prefix != self._prefix:
            log.warning("the settings cache %s is not used: it has another prefix", self.path)
            return None
        self._saved = stored.values
        return stored.values

    def save_soon(self, current: Callable[[], dict[str, bytes]]) -> None:
        """Write the file in the background, until it has what `current` returns."""
        if self._saving is None or self._saving.done():
            self._saving = asyncio.create_task(self._save(current))

    async def saved(self) -> None:
        """Wait for the write in progress."""
        if self._saving is not None:
            await asyncio.wait((self._saving,))

    async def _save(self, current: Callable[[], dict[str, bytes]]) -> None:
        while (values := current()) != self._saved:
            try:
                await asyncio.to_thread(self._write, values)
            except OSError as error:
                log.warning("the settings cache %s is out of date: %s", self.path, error)
                return
            self._saved = values

    def _write(self, values: dict[str, bytes]) -> None:
        self.path.parent.mkdir(parents=True, exist_ok=True)
        with replacing(self.path, 0o600) as file:
            file.write(msgspec.json.encode(_Stored(self._prefix, values)))
