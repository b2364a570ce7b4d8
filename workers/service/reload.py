"""Detects changed source files during development, by their modification times."""

import asyncio
import importlib.util
import os
import sys
import sysconfig
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import coord
from coord.client.concurrency.beat import next_beat
from coord.process.event_log import EventLog

POLL_S = 1.0
_INSTALLED = frozenset({"site-packages", "dist-packages"})
_SKIPPED = _INSTALLED | {".git", ".venv", "node_modules", "__pycache__"}

log = EventLog("workers")


async def call_on_change(
    folder: Path,
    changed: Callable[[], None],
    before: dict[Path, int] | None = None,
    others: Sequence[Path] = (),
) -> None:
    """Call `changed` when a Python file below `folder` or `others` was changed, added or removed.

    With `before`, an earlier result of `times`, the changes since then count too.
    """
    if before is None:
        before = await asyncio.to_thread(times, folder, *others)
    while True:
        await next_beat(POLL_S)
        now = await asyncio.to_thread(times, folder, *others)
        if now != before:
            for path, _ in now.items() - before.items():
                _delete_bytecode(path)
            before = now
            changed()


def source_folders(app: str) -> list[Path]:
    """Return the folders besides the current one from which an application imports editable code.

    Logs a warning if the application itself is an installed copy. Nothing is imported.
    """
    standard_library = sysconfig.get_path("stdlib")
    own_folders = (Path(coord.__file__).parents[1], Path(sysconfig.get_path("scripts")))
    folders = [Path(entry).absolute() for entry in sys.path]
    if (location := _location_of(app)) is not None:
        folders.append(location)  # an editable installation need not be on the path
        if _INSTALLED.intersection(location.parts):
            log.warning(
                "edits will not be reloaded, because the application is an installed copy;"
                " install it with `pip install -e`",
                folder=str(location),
            )
    return [
        folder
        for folder in folders
        if folder not in own_folders
        and not folder.is_relative_to(standard_library)
        and _INSTALLED.isdisjoint(folder.parts)
    ]


def times(folder: Path, *others: Path) -> dict[Path, int]:
    """Return the modification times of the Python files below some folders, in nanoseconds."""
    modified_ns: dict[Path, int] = {}
    visited: set[str] = set()
    for root in (folder, *others):
        for parent, folders, files in os.walk(root, followlinks=True):  # skips unreadable folders
            sources = [Path(parent, name) for name in files if name.endswith(".py")]
            is_linked_data = not sources and parent != str(root) and os.path.islink(parent)
            real_path = os.path.realpath(parent)
            if is_linked_data or real_path in visited:
                folders.clear()
                continue
            visited.add(real_path)
            folders[:] = sorted(set(folders) - _SKIPPED)
            for path in sources:
                with suppress(OSError):  # deleted since it was listed, or a broken link
                    modified_ns[path] = path.stat().st_mtime_ns
    return modified_ns


def _location_of(app: str) -> Path | None:
    """Return the folder of an application's top-level module; None if it is here, or coord's."""
    name = app.partition(":")[0].partition(".")[0]
    is_here = Path(name, "__init__.py").exists() or Path(f"{name}.py").exists()
    if is_here or name in ("", "coord", "__main__"):
        return None
    spec = importlib.util.find_spec(name)
    return Path(spec.origin).parent if spec and spec.origin else None


def _delete_bytecode(source: Path) -> None:
    """Python would reuse it after an edit that keeps the file's size, within the same second."""
    with suppress(OSError):  # there is none, or Python could not have written it either
        os.unlink(importlib.util.cache_from_source(str(source)))
