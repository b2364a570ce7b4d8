"""Imports the application named on a command line, and the modules with its job functions."""

import importlib.util
import sys
from collections.abc import Iterable
from pathlib import Path
from types import ModuleType

from coord.workers.facade.app import App
from coord.workers.facade.django_setup import DjangoConnections, lacks_settings, set_up_django
from coord.workers.facade.importing import import_all, imported, not_found

NAMES_TOLD = 10
APPS_TOLD = 3
_FOR_DJANGO = "; for Django, set DJANGO_SETTINGS_MODULE and use coord.django.backends:default"


def load_app(path: str, include: Iterable[str] = ()) -> App:
    """Import an application and the modules that it includes.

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
        raise not_found(f"{path!r} is not of the form package.module:attribute")
    uses_django = set_up_django()  # before any module imports a model
    try:
        found = getattr(imported(path, name), attribute, None) if colon else _only_app(name)
    except Exception as error:
        if not lacks_settings(error):
            raise
        why = "Django has no settings; set DJANGO_SETTINGS_MODULE as your manage.py does"
        raise not_found(f"{path}: {why}") from error
    if not isinstance(found, App):
        raise not_found(f"{path}: {attribute!r} is not an App")
    for each in dict.fromkeys((*found.include, *include)):
        import_all(imported(each, each))
    if uses_django and not any(isinstance(each, DjangoConnections) for each in found.hooks):
        found.add_hooks(DjangoConnections(found))
    return found


def _only_app(name: str) -> App:
    """Return the one App of a module, or of the module `app` in a package."""
    outer, _, last = name.rpartition(".")
    if outer and _spec(name) is None:  # not a module, so it may be an attribute of one
        app = getattr(imported(name, outer), last, None)
        if isinstance(app, App):
            return app
    module = imported(name, name)
    apps = _apps(module)
    if not apps and hasattr(module, "__path__") and _spec(f"{name}.app") is not None:
        apps = _apps(imported(name, f"{name}.app"))
    if len(apps) == 1:
        return next(iter(apps))
    if apps:
        there = ", ".join(f"{name}:{attribute}" for attribute in apps.values())
        raise not_found(f"{name}: {len(apps)} Apps found; specify one of them: {there}")
    public = sorted(each for each in vars(module) if not each.startswith("_"))
    there = ", ".join(public[:NAMES_TOLD]) or "nothing"
    advice = _elsewhere(name) + (_FOR_DJANGO if Path("manage.py").exists() else "")
    raise not_found(f"{name}: there is no App; found: {there}{advice}")


def _elsewhere(name: str) -> str:
    """Return advice that names the Apps of the modules that were imported last, if any."""
    paths = [
        f"{module_name}:{attribute}"
        for module_name, module in list(sys.modules.items())
        if type(module) is ModuleType  # lazy modules and proxies would wake up
        for attribute, found in list(vars(module).items())
        if issubclass(type(found), App) and found._module == module_name
    ]
    return f"; make {name} import {' or '.join(paths[-APPS_TOLD:])}" if paths else ""


def _apps(module: ModuleType) -> dict[App, str]:
    """Return the Apps of a module, each with a name it has there."""
    return {found: name for name, found in vars(module).items() if isinstance(found, App)}


def _spec(name: str) -> object:
    """Return the spec of a module; None if there is no module of this name."""
    try:
        return importlib.util.find_spec(name)
    except (ImportError, ValueError):  # its parent is not a package
        return None
