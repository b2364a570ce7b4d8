"""Keeps a process of coord from mixing two releases after an upgrade in place.

A module that is imported late comes from the release that is on disk by then. In a process that has
called `refuse_other_releases`, such an import fails if that release is another one.
"""

import sys
from collections.abc import Callable

from coord import version


class ReleaseChanged(ImportError):
    """A module was not imported, because coord was upgraded or removed since the process began."""


class _Guard:
    """A finder for `sys.meta_path` that finds nothing, and raises once the release has changed."""

    def __init__(self) -> None:
        self.release: bytes | None = None
        self.on_refusal: Callable[[], object] = lambda: None
        self.has_refused = False

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        if name.startswith("coord.") and _read_release() != self.release:
            self.has_refused = True
            self.on_refusal()
            raise ReleaseChanged(
                f"cannot import {name}: this process runs coord {version.VERSION}, which is no "
                "longer installed; restart the process",
                name=name,
            )


_guard = _Guard()


def refuse_other_releases(on_refusal: Callable[[], object] | None = None) -> None:
    """Make imports of coord's modules raise ReleaseChanged after an upgrade in place.

    Args:
        on_refusal: called before each such error, on the importing thread.
    """
    if on_refusal is not None:
        _guard.on_refusal = on_refusal
    if _guard not in sys.meta_path:
        _guard.release = _read_release()
        sys.meta_path.insert(0, _guard)


def has_refused_import() -> bool:
    """Return whether this process has needed a module since coord was upgraded."""
    return _guard.has_refused


def _read_release() -> bytes | None:
    try:
        with open(version.__file__, "rb") as file:
            return file.read()
    except FileNotFoundError, NotADirectoryError:  # during an installation, or in a ZIP file
        return None
