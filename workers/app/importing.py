"""Imports the modules of an application by their names."""

import importlib
import pkgutil
from collections.abc import Callable
from types import ModuleType

from coord.workers.errors import AppNotFound


def import_all(
    module: ModuleType, on_error: Callable[[str, AppNotFound], None] | None = None
) -> None:
    """Import all modules of a package, except tests and `__main__`, which runs when imported.

    Raises:
        AppNotFound: a module cannot be imported. If given, `on_error` gets the error instead.
    """
    for _, name, _ in pkgutil.iter_modules(getattr(module, "__path__", ())):
        is_test = name in ("tests", "conftest") or name.startswith("test_")
        if name.isidentifier() and name != "__main__" and not is_test:
            submodule = f"{module.__name__}.{name}"
            try:
                import_all(import_or_raise(submodule, submodule), on_error)
            except AppNotFound as error:
                if on_error is None:
                    raise
                on_error(submodule, error)


def import_or_raise(path: str, name: str) -> ModuleType:
    """Import a module, or raise AppNotFound with `path` and the cause."""
    try:
        return importlib.import_module(name)
    except (ImportError, TypeError, ValueError) as error:  # the last two: an invalid name
        raise make_not_found_error(f"{path}: {error}") from error


def make_not_found_error(reason: str) -> AppNotFound:
    """Return the error for an application or a module that cannot be loaded."""
    return AppNotFound(reason)
