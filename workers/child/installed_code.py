"""Tells installed libraries from the application's code, wherever they were installed."""

import functools
import os
import site
import sys
from contextlib import suppress
from pathlib import Path
from types import FrameType

from coord.workers.flows.source import is_library


def is_installed(frame: FrameType, app_module: str) -> bool:
    """Return whether a frame runs library code. The application's own package never counts."""
    if is_library(frame, app_module):
        return True
    package = str(frame.f_globals.get("__name__")).partition(".")[0]
    return package != app_module.partition(".")[0] and _is_installed_file(frame.f_code.co_filename)


@functools.lru_cache(maxsize=4096)
def _is_installed_file(filename: str) -> bool:
    path = Path(os.path.abspath(filename))
    if any(map(path.is_relative_to, (*site.getsitepackages(), site.getusersitepackages()))):
        return True
    # After `pip install --target`, libraries can share a folder with the application.
    folders = filter(path.is_relative_to, map(os.path.abspath, sys.path))
    return any(path.relative_to(folder).parts[0] in _installed_names(folder) for folder in folders)


@functools.cache
def _installed_names(folder: str) -> frozenset[str]:
    """Return the entries of a folder that an installer has recorded as its own."""
    names: set[str] = set()
    for record in Path(folder).glob("*.dist-info/RECORD"):
        with suppress(OSError):  # the files of an unreadable record count as the application's
            rows = record.read_text(encoding="utf-8", errors="replace").splitlines()
            names.update(row.partition(",")[0].partition("/")[0] for row in rows)
    return frozenset(names)
