"""Names classes and functions as MODULE:NAME, and finds them again without an import."""

import sys


def qualified_name(defined: object) -> str:
    """Return MODULE:NAME for a function or a class."""
    name = getattr(defined, "__qualname__", None) or getattr(defined, "__name__", "")
    return f"{getattr(defined, '__module__', None) or 'builtins'}:{name}"


def find_loaded(name: str) -> object:
    """Return the object named MODULE:NAME, or None, without importing anything.

    For a local function or class, return its code object.
    """
    module, _, path = name.partition(":")
    outer, _, local = path.partition(".<locals>.")
    target: object = sys.modules.get(module)
    for part in outer.split("."):
        target = getattr(target, part, None)
    if not local or target is None:
        return target
    while inner := getattr(target, "__wrapped__", None) or getattr(target, "function", None):
        target = inner
    target = getattr(target, "__code__", None)
    for part in local.replace(".<locals>", "").split("."):
        constants = getattr(target, "co_consts", ())
        target = next(
            (constant for constant in constants if getattr(constant, "co_name", "") == part), None
        )
    return target
