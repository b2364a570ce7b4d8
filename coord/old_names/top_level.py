"""Lets programs import `coord.workers` and the like as `workers`, `recipes` and `transport`.

The old and the new names lead to the same modules and classes. A third-party module with such a
name has priority, wherever it is on the path. If it is a folder without `__init__.py`, its modules
come first, and ours after them.

An installation has `on_path/` last on its path (`coord.pth`), so nothing runs in programs that
never import these names. In a checkout, the names lead to the packages' own folders.
"""

import importlib
import importlib.util
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import Any

from coord.old_names.moved import SameModule


def stand_in(name: str) -> None:
    """Complete the import of an old top-level name: with a third-party module, or else with ours.

    Called by the module that was found under that name. `import` then returns the module that this
    function puts into `sys.modules`.

    Args:
        name: `workers`, `recipes` or `transport`.
    """
    spec = PathFinder.find_spec(name, [place for place in sys.path if not _is_ours(place, name)])
    if spec is not None and spec.loader is not None:
        sys.modules[name] = module = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(module)
        return
    if spec is None:
        sys.modules[name] = importlib.import_module(f"coord.{name}")
    else:
        sys.modules[name] = module = importlib.util.module_from_spec(spec)
        module.__class__ = _Folder
    if SUBMODULES not in sys.meta_path:
        sys.meta_path.insert(0, SUBMODULES)


def _is_ours(place: str, name: str) -> bool:
    """Whether `name` in a folder of `sys.path` belongs to this package or a checkout of coord."""
    folder = Path(place).absolute()
    if folder.parts[-3:] == ("coord", "old_names", "on_path"):
        return True
    own = folder / "coord" / name
    return own.exists() and own.resolve() == (folder / name).resolve()


class _Folder(ModuleType):
    """A third-party folder without `__init__.py`: a package, or just a folder for logs."""

    def __getattr__(self, name: str) -> object:
        return getattr(importlib.import_module(f"coord.{self.__name__}"), name)


class _Submodules:
    """Finds `workers.app` as `coord.workers.app`, if `workers` is ours."""

    @staticmethod
    def find_spec(
        fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the import spec for an old name; None if it is not ours."""
        above = fullname.rpartition(".")[0]
        parent = sys.modules.get(above)
        if isinstance(parent, _Folder):
            if PathFinder.find_spec(fullname, path) is not None:
                return None
        elif parent is None or parent.__name__ != f"coord.{above}":
            return None
        found = importlib.util.find_spec(f"coord.{fullname}")
        if found is None:
            return None
        is_package = found.submodule_search_locations is not None
        loader: Any = SameModule(found)
        return ModuleSpec(fullname, loader, origin=found.origin, is_package=is_package)


SUBMODULES = _Submodules()
