"""Finds and resolves the lazy imports in a module's global variables.

Python resolves a lazy import when code uses its name. Reading the module's dictionary instead gives
a placeholder, so code that inspects other modules has to resolve it explicitly.
"""

import importlib.util
import sys
from types import LazyImportType
from typing import Any

# Reading a module's variables again would copy the memory that a process shares with its forks.
_visited_modules: dict[tuple[str, ...], set[str]] = {}


def lazy_target(value: object) -> str:
    """Return the absolute dotted name that a placeholder will import; "" for any other value."""
    # Only the representation has that name: <lazy_import 'package.module.attribute'>.
    return repr(value).split("'")[1] if type(value) is LazyImportType else ""


def resolve_global(namespace: dict[str, Any], name: str) -> Any:
    """Return a global variable, or None. Like any use of the name, this runs its lazy import.

    Raises:
        Exception: whatever the import raises. The variable then stays lazy.
    """
    value = namespace.get(name)
    if type(value) is LazyImportType:
        value = namespace[name] = value.resolve()
    return value


def is_imported(package: str) -> bool:
    """Return whether any code has imported a top-level module or package, even if only lazily."""
    return package in sys.modules or any(
        name.partition(".")[0] == package for name in sys.lazy_modules.copy()
    )


def import_lazy_targets(packages: tuple[str, ...]) -> None:
    """Import every module in `packages` that a loaded module of coord imports lazily.

    This repeats for the modules that it loads. It skips the names that an `__init__.py` offers.
    """
    prefixes = tuple(f"{package}." for package in packages)
    visited = _visited_modules.setdefault(packages, set())
    while names := {name for name in list(sys.modules) if name.startswith("coord.")} - visited:
        for name in sorted(names):
            namespace = vars(sys.modules[name])
            for value in () if "__path__" in namespace else list(namespace.values()):
                if type(value) is LazyImportType and f"{lazy_target(value)}.".startswith(prefixes):
                    _import_module_of(lazy_target(value))
            visited.add(name)


def _import_module_of(target: str) -> None:
    """Import a module, or the module of an attribute, which may exist only for type checkers."""
    parent = importlib.import_module(target.rpartition(".")[0])
    if hasattr(parent, "__path__") and importlib.util.find_spec(target):
        importlib.import_module(target)
