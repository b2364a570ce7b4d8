"""Detects changed source files during development, by their modification times."""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path

POLL_S = 1.0
FILES_MAX = 10_000
_PASSED_OVER = {".git", ".venv", "venv", "node_modules", "__pycache__"}


async def call_on_change(
    folder: Path, changed: Callable[[], None], before: dict[Path, int] | None = None
) -> None:
    """Call `changed` when a Python file below `folder` was changed, added or removed.

    With `before`, an earlier result of `times`, the changes since then count too.
    """
    if before is None:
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
    for parent, folders, files in os.walk(folder):  # it skips unreadable and deleted folders
        folders[:] = sorted(set(folders) - _PASSED_OVER, reverse=True)
        for path in (Path(parent, name) for name in files if name.endswith(".py")):
            try:
                found[path] = path.stat().st_mtime_ns
            except OSError:
                continue  # deleted since it was listed, or a broken link
        if len(found) >= FILES_MAX:
            break
    return found
