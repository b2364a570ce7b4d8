"""Adds the old names in `RENAMED` to each module as it is imported or reloaded."""

import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

from coord.old_names.renamed import RENAMED, add_old_names


class OldNamesFinder:
    """Lets the other finders locate a module, and wraps its loader; first on `sys.meta_path`.

    It does not search by itself, so that zip files and frozen programs keep their own loaders.
    """

    def __init__(self) -> None:
        # Another hook may also ask all finders, including this one.
        self._searching: set[str] = set()

    def find_spec(
        self, fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the import spec of a module that has old names; None for all other modules."""
        if fullname not in RENAMED or fullname in self._searching:
            return None
        self._searching.add(fullname)
        try:
            for finder in sys.meta_path:
                if hasattr(finder, "find_spec"):  # Python 3.11 still allows finders without it
                    spec = finder.find_spec(fullname, path, target)
                    if spec is not None:
                        return with_old_names(spec)
            return None
        finally:
            self._searching.discard(fullname)


def with_old_names(spec: ModuleSpec | None) -> ModuleSpec | None:
    """Change a finder's result so that its module gets its old names, if it has any."""
    if spec is not None and spec.name in RENAMED and hasattr(spec.loader, "exec_module"):
        loader: Any = _OldNamesLoader(spec)
        spec.loader = loader
    return spec


class _OldNamesLoader:
    """Runs a module with its real loader, and then adds the old names."""

    def __init__(self, spec: ModuleSpec) -> None:
        self._spec = spec
        self._real_loader: Any = spec.loader

    def exec_module(self, module: ModuleType) -> None:
        # The module keeps no trace of this wrapper, because tools check the type of its loader.
        self._spec.loader = self._real_loader
        module.__loader__ = self._real_loader
        self._real_loader.exec_module(module)
        add_old_names(self._spec.name)

    def __getattr__(self, name: str) -> Any:
        """Forward all other methods, such as `get_code` for `python -m`."""
        if name.startswith("_"):  # `copy` and `pickle` ask before `_real_loader` is set
            raise AttributeError(name)
        return getattr(self._real_loader, name)
