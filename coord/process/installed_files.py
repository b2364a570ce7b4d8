"""Tells whether a package installer has put a file where it is."""

import functools
import os
import site
import sys
from contextlib import suppress
from pathlib import Path


@functools.lru_cache(maxsize=4096)
def is_installed_file(filename: str) -> bool:
    """Return whether a file belongs to an installed package, other than an editable one."""
    path = Path(os.path.abspath(filename))
    if any(map(path.is_relative_to, (*site.getsitepackages(), site.getusersitepackages()))):
        return True
    # After `pip install --target`, libraries can share a folder with the application.
    folders = filter(path.is_relative_to, _list_search_folders())
    return any(path.relative_to(folder).parts[0] in _installed_names(folder) for folder in folders)


def _list_search_folders() -> list[str]:
    try:
        return list(map(os.path.abspath, sys.path))
    except FileNotFoundError:  # the working directory was deleted
        return list(filter(os.path.isabs, sys.path))


@functools.cache
def _installed_names(folder: str) -> frozenset[str]:
    """Return the entries of a folder that an installer has recorded as its own."""
    names: set[str] = set()
    for record in Path(folder).glob("*.dist-info/RECORD"):
        with suppress(OSError):  # the files of an unreadable record count as the application's
            rows = record.read_text(encoding="utf-8", errors="replace").splitlines()
            names.update(row.partition(",")[0].partition("/")[0] for row in rows)
    return frozenset(names)
