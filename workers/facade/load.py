"""Imports the application named on a command line, and the modules with its job functions."""

import importlib
import importlib.util
import pkgutil
from collections.abc import Callable, Iterable
from types import ModuleType

from coord.errors import ErrorCode
from coord.workers.errors import AppNotFound
from coord.workers.facade.app import App
from coord.workers.facade.django_setup import DjangoConnections, set_up_django

NAMES_TOLD = 10


def load_app(path: str, include: Iterable[str] = ()) -> App:
    """Import an application and the modules that it includes.

    If DJANGO_SETTINGS_MODULE is set, Django is set up first, and its connections are looked after.

    Args:
        path: "package.module:attribute", or only a module. That module, or its submodule `app`,
            must then have exactly one App.
        include: further modules to import; see `App`.

    Raises:
        AppNotFound: it cannot be imported, or is not an App; the message says why, and what was
            found.
    """
    name, colon, attribute = path.partition(":")
    if not name or (colon and not attribute):
        raise _not_found(f"{path!r} is not of the form package.module:attribute")
    uses_django = set_up_django()  # before any module imports a model
    if colon:
        found = getattr(_imported(path, name), attribute, None)
        if not isinstance(found, App):
            raise _not_found(f"{path}: {attribute!r} is not an App")
    else:
        found = _only_app(name)
    for each in dict.fromkeys((*found.include, *include)):
        import_all(_imported(each, each))
    if uses_django and not any(isinstance(each, DjangoConnections) for each in found.hooks):
        found.add_hooks(DjangoConnections(found))
    return found


def _only_app(name: str) -> App:
    """Return the one App of a module, or of the module `app` in a package."""
    outer, _, last = name.rpartition(".")
    if outer and _spec(name) is None:  # not a module, so it may be an attribute of one
        app = getattr(_imported(name, outer), last, None)
        if isinstance(app, App):
            return app
    module = _imported(name, name)
    apps = _apps(module)
    if not apps and hasattr(module, "__path__") and _spec(f"{name}.app") is not None:
        apps = _apps(_imported(name, f"{name}.app"))
    if len(apps) == 1:
        return next(iter(apps))
    if apps:
        there = ", ".join(f"{name}:{attribute}" for attribute in apps.values())
        raise _not_found(f"{name}: {len(apps)} Apps found; name one of them: {there}")
    public = sorted(each for each in vars(module) if not each.startswith("_"))
    there = ", ".join(public[:NAMES_TOLD]) or "nothing"
    raise _not_found(f"{name}: there is no App; found: {there}")


def _apps(module: ModuleType) -> dict[App, str]:
    """Return the Apps of a module, each with a name it has there."""
    return {found: name for name, found in vars(module).items() if isinstance(found, App)}


def import_all(
    module: ModuleType, on_error: Callable[[str, AppNotFound], None] | None = None
) -> None:
    """Import all modules of a package, except tests and `__main__`, which runs when imported.

    Raises:
        AppNotFound: one cannot be imported, and there is no `on_error` to take its name and that.
    """
    for _, name, _ in pkgutil.iter_modules(getattr(module, "__path__", ())):
        is_test = name in ("tests", "conftest") or name.startswith("test_")
        if name.isidentifier() and name != "__main__" and not is_test:
            below = f"{module.__name__}.{name}"
            try:
                import_all(_imported(below, below), on_error)
            except AppNotFound as error:
                if on_error is None:
                    raise
                on_error(below, error)


def _spec(name: str) -> object:
    """Return the spec of a module; None if there is no module of this name."""
    try:
        return importlib.util.find_spec(name)
    except (ImportError, ValueError):  # its parent is not a package
        return None


def _imported(path: str, name: str) -> ModuleType:
    try:
        return importlib.import_module(name)
    except (ImportError, TypeError, ValueError) as error:  # the last two: an invalid name
        raise _not_found(f"{path}: {error}") from error


def _not_found(why: str) -> AppNotFound:
    return AppNotFound(why, ErrorCode.INVALID_OPTION)
