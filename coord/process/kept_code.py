"""Keeps the compiled code of modules in memory, so that they can be imported after an upgrade.

An upgrade in place replaces the files that a later import would read. Importing a module in advance
avoids that, but its classes and functions take several times the memory of its compressed code.
"""

import importlib
import importlib.util
import marshal
import re
import sys
import zlib
from collections.abc import Iterable, Iterator
from importlib.machinery import ModuleSpec, SourceFileLoader
from itertools import accumulate
from types import CodeType

# The imports that run with a module: those that are neither indented nor lazy.
_IMPORT = re.compile(r"^(?:import ([\w.]+)|from ([\w.]+) import (\([^)]*\)|[^#\n]*))", re.MULTILINE)


class _KeptLoader(SourceFileLoader):
    """Loads a module from a copy of its code, whatever has become of its file."""

    def __init__(self, name: str, path: str, code: CodeType) -> None:
        super().__init__(name, path)
        self._code = zlib.compress(marshal.dumps(code), level=1)

    def get_code(self, fullname: str) -> CodeType:
        code: CodeType = marshal.loads(zlib.decompress(self._code))
        return code


class _KeptFinder:
    """A finder for `sys.meta_path` that finds the kept modules."""

    def __init__(self) -> None:
        self.specs: dict[str, ModuleSpec] = {}

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return self.specs.get(name)


_finder = _KeptFinder()


def keep_code(targets: Iterable[str]) -> None:
    """Make modules of coord, and all that they import, importable without their files. This blocks.

    Packages, other libraries and modules in archives are imported immediately instead.

    Args:
        targets: dotted names of modules, or of their attributes.

    Raises:
        ImportError: coord was upgraded in place, or a module is missing.
    """
    if _finder not in sys.meta_path:
        sys.meta_path.insert(0, _finder)  # before the finder that refuses other releases
    pending = list(targets)
    while pending:
        if spec := _find_unloaded_module(pending.pop()):
            assert spec.origin is not None
            source = SourceFileLoader(spec.name, spec.origin)
            code = source.get_code(spec.name)
            assert code is not None
            pending += _list_imports(source.get_data(spec.origin).decode(), code)
            spec.loader = _KeptLoader(spec.name, spec.origin, code)
            _finder.specs[spec.name] = spec


def _find_unloaded_module(target: str) -> ModuleSpec | None:
    """Return the module of a dotted name if it has yet to be kept; import what cannot be kept."""
    module = None
    for name in accumulate(target.split("."), "{}.{}".format):
        if name in _finder.specs:
            return None
        if name not in sys.modules:
            spec = importlib.util.find_spec(name)
            if spec is not None and _can_keep(spec):
                return spec
            if spec is None and hasattr(module, name.rpartition(".")[2]):
                return None  # a name that a package offers, which this check has imported
        module = importlib.import_module(name)
        if not hasattr(module, "__path__"):
            return None
    return None


def _can_keep(spec: ModuleSpec) -> bool:
    is_module = spec.submodule_search_locations is None
    return is_module and spec.name.startswith("coord.") and type(spec.loader) is SourceFileLoader


def _list_imports(source: str, code: CodeType) -> Iterator[str]:
    """Yield the targets of a module's imports. A parser would take longer than the import."""
    for module, origin, names in _IMPORT.findall(source):
        if (module or origin) not in code.co_names:  # this line is part of a string
            continue
        if module:
            yield module
        for name in re.findall(r"(?:^|[(,])\s*(\w+)", names):
            yield f"{origin}.{name}"
