"""Imports the application named on a command line, and the modules with its job functions."""

import importlib.util
import sys
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from types import ModuleType

from coord.process.lazy_imports import resolve_global
from coord.workers.app.app import App
from coord.workers.app.django_setup import (
    DjangoConnections,
    find_transaction_support,
    lacks_settings,
    set_up_django,
)
from coord.workers.app.importing import import_all, import_or_raise, make_not_found_error
from coord.workers.functions.own_modules import OwnModules

NAMES_LISTED = 10
APPS_SHOWN_MAX = 3
_FOR_DJANGO = "; for Django, set DJANGO_SETTINGS_MODULE and use coord.django.backends:default"


def load_app(path: str, include: Iterable[str] = ()) -> App:
    """Import an application and the modules that it includes.

    Lazy imports of the application's own modules are resolved, so that all its job functions are
    declared, and a syntax error in one of them fails now.

    If DJANGO_SETTINGS_MODULE is set, Django is set up first, and broken or old database connections
    are closed around each job.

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
        raise make_not_found_error(f"{path!r} is not of the form package.module:attribute")
    uses_django = set_up_django()  # before any module imports a model
    try:
        app = (
            getattr(import_or_raise(path, name), attribute, None)
            if colon
            else _import_only_app(name)
        )
    except Exception as error:
        if not lacks_settings(error):
            raise
        reason = "Django has no settings; set DJANGO_SETTINGS_MODULE as your manage.py does"
        raise make_not_found_error(f"{path}: {reason}") from error
    if not isinstance(app, App):
        raise make_not_found_error(f"{path}: {attribute!r} is not an App")
    included = dict.fromkeys((*app.include, *include))
    for module_name in included:
        import_all(import_or_raise(module_name, module_name))
    _resolve_lazy_imports(path, (name, *included))
    if uses_django and not any(isinstance(hook, DjangoConnections) for hook in app.hooks):
        app.add_hooks(DjangoConnections(app))
    if uses_django and (django := find_transaction_support()):
        django.share_outboxes(app)
    return app


def _resolve_lazy_imports(path: str, named_modules: Iterable[str]) -> None:
    try:
        OwnModules(named_modules).resolve_lazy_imports()
    except ImportError as error:
        raise make_not_found_error(f"{path}: {error}") from error


def _import_only_app(name: str) -> App:
    """Return the one App of a module, or of the module `app` in a package."""
    parent, _, last_part = name.rpartition(".")
    if parent and _find_spec(name) is None:  # not a module, so it may be an attribute of one
        app = getattr(import_or_raise(name, parent), last_part, None)
        if isinstance(app, App):
            return app
    module = import_or_raise(name, name)
    apps = _find_apps(module)
    if not apps and hasattr(module, "__path__") and _find_spec(f"{name}.app") is not None:
        apps = _find_apps(import_or_raise(name, f"{name}.app"))
    if len(apps) == 1:
        return next(iter(apps))
    if apps:
        listing = ", ".join(f"{name}:{attribute}" for attribute in apps.values())
        raise make_not_found_error(
            f"{name}: {len(apps)} Apps found; specify one of them: {listing}"
        )
    public_names = sorted(attribute for attribute in vars(module) if not attribute.startswith("_"))
    listing = ", ".join(public_names[:NAMES_LISTED]) or "nothing"
    advice = _suggest_imports(name) + (_FOR_DJANGO if Path("manage.py").exists() else "")
    raise make_not_found_error(f"{name}: there is no App; found: {listing}{advice}")


def _suggest_imports(name: str) -> str:
    """Return advice that names the Apps of the modules that were imported last, if any."""
    paths = [
        f"{module_name}:{attribute}"
        for module_name, module in list(sys.modules.items())
        if type(module) is ModuleType  # lazy modules and proxies would be loaded
        for attribute, member in list(vars(module).items())
        if issubclass(type(member), App) and member._module == module_name
    ]
    return f"; make {name} import {' or '.join(paths[-APPS_SHOWN_MAX:])}" if paths else ""


def _find_apps(module: ModuleType) -> dict[App, str]:
    """Return the Apps of a module, each with a name it has there."""
    _resolve_lazy_imports(module.__name__, [module.__name__])
    namespace = vars(module)
    apps = {member: name for name, member in namespace.items() if isinstance(member, App)}
    if not apps:  # it may import its App lazily from an installed package
        for name in list(namespace):
            with suppress(ImportError):  # a library that is not installed has no App
                if isinstance(member := resolve_global(namespace, name), App):
                    return {member: name}
    return apps


def _find_spec(name: str) -> object:
    """Return the spec of a module; None if there is no module of this name."""
    try:
        return importlib.util.find_spec(name)
    except ImportError, ValueError:  # its parent is not a package
        return None
