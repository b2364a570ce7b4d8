"""Limits `dir`, `help` and completion to the public names of a module."""

import sys
from collections.abc import Callable


def public_dir(module: str) -> Callable[[], list[str]]:
    """Return a module's `__dir__`, which lists its `__all__` and its special names."""
    module_object = sys.modules[module]

    def list_names() -> list[str]:
        special_names = (name for name in vars(module_object) if name[:2] == "__")
        return sorted({*module_object.__all__, *special_names})

    return list_names
