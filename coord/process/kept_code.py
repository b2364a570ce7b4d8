"""Keeps the compiled code of modules in memory, so that they can be imported after an upgrade.

An upgrade in place replaces the files that a later import would read. Importing a module in advance
avoids that, but its classes and functions take several times the memory of its compressed code.
"""

import importlib
import importlib.util
import re
import sys
import zlib
from collections.abc import Buffer, Iterable, Iterator, Mapping
from importlib.machinery import ModuleSpec, SourceFileLoader
from itertools import accumulate
from pathlib import Path
from types import CodeType
from typing import Any

# The imports that run with a module: those that are neither indented nor lazy.
_IMPORT = re.compile(r"^(?:import ([\w.]+)|from ([\w.]+) import (\([^)]*\)|[^#\n]*))", re.MULTILINE)


class _KeptLoader(SourceFileLoader):
    """Keeps the files that Python reads or writes to get a module's code, and then uses only those.

    Usually, that is just the cached bytecode.
    """

    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        self._stats = super().path_stats(path)
        self._files: dict[str, bytes] = {}
        self._is_complete = False

    def keep(self) -> CodeType:
        """Read the files, and return the module's code."""
        code = self.get_code(self.name)
        assert code is not None
        self._is_complete = True
        return code

    def path_stats(self, path: str) -> Mapping[str, Any]:
        return self._stats

    def get_data(self, path: str) -> bytes:
        if not self._is_complete:
            data = super().get_data(path)
            self._files[path] = zlib.compress(data, level=1)
            return data
        if path not in self._files:
            raise FileNotFoundError(path)
        return zlib.decompress(self._files[path])

    def set_data(self, path: str, data: Buffer, **options: Any) -> None:
        if not self._is_complete:
            self._files[path] = zlib.compress(data, level=1)
            super().set_data(path, data, **options)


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
            spec.loader = loader = _KeptLoader(spec.name, spec.origin)
            pending += _list_imports(Path(spec.origin).read_text("utf-8"), loader.keep())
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
