"""The application's own modules, as opposed to libraries, and the lazy imports among them.

A module is the application's own if it is in a package that the application names, or if it is
neither installed nor part of Python. coord's modules never are.
"""

import importlib
import logging
import os
import sys
import sysconfig
from collections.abc import Callable, Iterable, Iterator
from functools import cache, partial
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from itertools import accumulate
from pathlib import Path
from types import ModuleType

from coord.process.installed_files import is_installed_file
from coord.process.lazy_imports import lazy_target, resolve_global
from coord.process.loaded_modules import list_lazy_names, list_module_names

_STANDARD_LIBRARY = sysconfig.get_path("stdlib") + os.sep

log = logging.getLogger("coord.workers")


class OwnModules:
    """The modules of one application. `name in modules` runs no module's code."""

    def __init__(self, named_modules: Iterable[str]) -> None:
        """Count the packages of these modules, and of Django's settings, even if installed."""
        self._specs: dict[str, ModuleSpec | None] = {}
        names = (*named_modules, os.environ.get("DJANGO_SETTINGS_MODULE", ""))
        self._named = {spec.name: spec for spec in map(self._find_package, names) if spec}

    def __contains__(self, name: str) -> bool:
        """Return whether a dotted name is that of an own module, or of something in one."""
        package = self._find_package(name)
        return package is not None and (package.name in self._named or not _is_library(package))

    def find_folder(self) -> Path | None:
        """Return the folder from which the first named package is imported, if there is one."""
        package = next((spec for spec in self._named.values() if spec.has_location), None)
        if package is None:
            return None
        depth = package.name.count(".") + (package.submodule_search_locations is not None)
        return Path(os.path.abspath(str(package.origin))).parents[depth]

    def list_loaded(self) -> dict[str, ModuleType]:
        """Return the own modules that are imported, by name."""
        return {
            name: module
            for name in list_module_names()
            # A proxy might load its target.
            if type(module := sys.modules.get(name)) is ModuleType and name in self
        }

    def resolve_lazy_imports(self) -> None:
        """Import the own modules that are imported lazily, and those that they import in turn.

        A module that cannot load stays lazy, with a warning, so only the jobs that use it fail.
        Lazy imports are a common way to make a feature optional.

        Raises:
            SyntaxError, ImportError: the application's code cannot load on any machine.
        """
        tried = set[tuple[str, str]]()
        while pending := {key: run for key, run in self._find_pending() if key not in tried}:
            tried.update(pending)
            for (target, _), run_import in pending.items():
                try:
                    run_import()
                except (Exception, SystemExit) as error:
                    if self._fails_everywhere(error):
                        raise
                    reason = f"{type(error).__name__}: {error}"
                    _warn_once(f"the lazy import of {target} will fail when it is used: {reason}")

    def _fails_everywhere(self, error: BaseException) -> bool:
        """Tell whether an import has met a syntax error, or a wrong import of an own module.

        Any other error may depend on the machine: its libraries, devices, files or environment.
        """
        if isinstance(error, ImportError):
            is_relative = str(error).startswith("attempted relative import")
            return is_relative or bool(error.name and error.name in self)
        return isinstance(error, SyntaxError)

    def _find_pending(self) -> Iterator[tuple[tuple[str, str], Callable[[], object]]]:
        """Yield the target and the variable of each lazy import, with a call that runs it."""
        for module_name, module in self.list_loaded().items():
            for name, value in vars(module).copy().items():
                if (target := lazy_target(value)) and target in self:
                    yield (
                        (target, f"{module_name}.{name}"),
                        partial(resolve_global, vars(module), name),
                    )
        # `lazy import package.module` binds only the package, so no variable shows the module.
        for target in filter(self.__contains__, list_lazy_names()):
            yield (target, ""), partial(_import_dotted_name, target)

    def _find_package(self, name: str) -> ModuleSpec | None:
        """Return the outermost module of a dotted name that is not a namespace package.

        A namespace can hold libraries too, and any folder that is named like a library is one.
        """
        if name.partition(".")[0] in ("", "coord"):
            return None
        for prefix in accumulate(name.split("."), "{}.{}".format):
            if prefix not in self._specs:
                try:
                    self._specs[prefix] = find_spec(prefix)
                except ImportError, ValueError:  # such as for `__main__`, which has no spec
                    self._specs[prefix] = None
            spec = self._specs[prefix]
            if spec is None or spec.origin is not None:
                return spec
        return None


@cache
def _warn_once(message: str) -> None:
    log.warning("%s", message)


def _is_library(package: ModuleSpec) -> bool:
    file = str(package.origin)
    return not package.has_location or file.startswith(_STANDARD_LIBRARY) or is_installed_file(file)


def _import_dotted_name(name: str) -> None:
    """Import a module, or the module that has an attribute."""
    parent, _, last_part = name.rpartition(".")
    if not (parent and hasattr(importlib.import_module(parent), last_part)):
        importlib.import_module(name)
