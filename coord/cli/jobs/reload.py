"""Detects changed source files during development, by their modification times."""

import asyncio
from collections.abc import Callable
from pathlib import Path

POLL_S = 1.0
FILES_MAX = 10_000
_PASSED_OVER = {".git", ".venv", "venv", "node_modules", "__pycache__"}


async def call_on_change(folder: Path, changed: Callable[[], None]) -> None:
    """Call `changed` when a Python file below `folder` was changed, added or removed."""
    before = await asyncio.to_thread(times, folder)
    while True:
        await asyncio.sleep(POLL_S)
        now = await asyncio.to_thread(times, folder)
        if now != before:
            before = now
            changed()


def times(folder: Path) -> dict[Path, int]:
    """Return the modification times of Python files in nanoseconds; of FILES_MAX or a few more."""
    found: dict[Path, int] = {}
    folders = [folder]
    while folders and len(found) < FILES_MAX:
        for path in sorted(folders.pop().iterdir()):
            if path.is_dir() and not path.is_symlink():
                if path.name not in _PASSED_OVER:
                    folders.append(path)
            elif path.suffix == ".py":
                try:
                    found[path] = path.stat().st_mtime_ns
                except FileNotFoundError:
                    continue  # deleted since it was listed
    return found
