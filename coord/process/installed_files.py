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
    path = os.path.abspath(filename)
    site_folders = (*site.getsitepackages(), site.getusersitepackages())
    if any(_find_entry(os.path.normpath(folder), path) for folder in site_folders):
        return True
    # After `pip install --target`, libraries can share a folder with the application.
    return any(
        (entry := _find_entry(folder, path)) and entry in _installed_names(folder)
        for folder in _list_search_folders()
    )


def _find_entry(folder: str, path: str) -> str:
    """Return the entry of a folder that leads to a path; "" if the path is outside it.

    This runs for every loaded module when an application is imported, and pathlib is slow.
    """
    prefix = os.path.join(folder, "")
    return path.removeprefix(prefix).partition(os.sep)[0] if path.startswith(prefix) else ""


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
