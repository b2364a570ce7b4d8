"""Keeps the released names of classes, functions and methods that were renamed or moved.

A module with such names ends with `add_old_names(__name__)`. If the module itself has moved,
importing it by its old path makes that call. Type checkers do not see the old names, so new code
cannot use them.
"""

import importlib
import sys

RENAMED: dict[str, str] = {}
"""For each module: `OLD=NEW`, `OLD=module:NEW` or `Class.OLD=NEW`, separated by spaces."""


class _Alias:
    """Forwards to another attribute by name, so that overrides in subclasses apply."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> object:
        return getattr(owner if instance is None else instance, self._name)

    def __set__(self, instance: object, value: object) -> None:
        setattr(instance, self._name, value)


def add_old_names(module_name: str) -> None:
    """Give an imported module, and its classes, the old names that `RENAMED` has for them."""
    namespace = vars(sys.modules[module_name])
    elsewhere: dict[str, str] = {}
    for entry in RENAMED.get(module_name, "").split():
        old, new = entry.split("=")
        owner, _, attribute = old.rpartition(".")
        if owner:
            setattr(namespace[owner], attribute, _Alias(new))
        elif ":" in new:
            elsewhere[old] = new
        else:
            namespace[old] = namespace[new]

    def find(name: str) -> object:
        # Imported on first use, because the other module may import this one.
        if name not in elsewhere:
            raise AttributeError(f"module {module_name!r} has no attribute {name!r}")
        home, new = elsewhere[name].split(":")
        return getattr(importlib.import_module(home), new)

    if elsewhere:
        namespace["__getattr__"] = find
