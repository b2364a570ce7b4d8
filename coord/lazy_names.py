"""Imports the public names of a package when they are first used.

This keeps the start of commands fast. Type checkers read `__init__.pyi`, which `make api` writes.
"""

import gc
import importlib
import sys
from collections.abc import Callable, Mapping
from types import ModuleType


def lazy_names(
    package: str, modules: Mapping[str, str]
) -> tuple[list[str], Callable[[str], object]]:
    """Return the `__all__` and the `__getattr__` of a package, and give it its `__dir__`.

    Args:
        package: its full name.
        modules: the public names of each module, separated by spaces.
    """
    homes = {name: module for module, names in modules.items() for name in names.split()}

    def find(name: str) -> object:
        home = homes.get(name)
        if home is None:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return getattr(import_quickly(home), name)

    vars(sys.modules[package])["__dir__"] = public_dir(package)
    return sorted(homes), find


def import_quickly(name: str) -> ModuleType:
    """Import a module of coord without garbage collections, which would find nothing."""
    if name in sys.modules or not gc.isenabled():
        return importlib.import_module(name)
    gc.disable()
    try:
        return importlib.import_module(name)
    finally:
        gc.enable()


def import_permanently(name: str) -> ModuleType:
    """Like `import_quickly`, but later collections also skip all objects that exist by then.

    Only for the start of coord's own processes.
    """
    if name in sys.modules or not gc.isenabled():
        return importlib.import_module(name)
    gc.disable()
    try:
        return importlib.import_module(name)
    finally:
        gc.freeze()
        gc.enable()


def public_dir(module: str) -> Callable[[], list[str]]:
    """Return a module's `__dir__`, which `help` and completion use: its public names."""
    module_object = sys.modules[module]

    def list_names() -> list[str]:
        special_names = (name for name in vars(module_object) if name[:2] == "__")
        return sorted({*module_object.__all__, *special_names})

    return list_names
