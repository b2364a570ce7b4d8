"""Checks the functions that a program passes in, so that none is accepted and then never runs."""

import inspect
from collections.abc import Callable

from coord.errors import Misuse


def is_async(function: Callable[..., object]) -> bool:
    """Tell whether a function, or the `__call__` of an object, is an `async def`."""
    return any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))


def check_callback(name: str, function: object, *, may_be_async: bool = False) -> None:
    """Check the argument `name`, which may be None.

    Raises:
        Misuse: a call would not run its body, or nobody would await it.
    """
    if function is None:
        return
    if not callable(function):
        problem = f"must be a function, not {type(function).__name__}"
    elif inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        problem = "must not contain yield"
    elif is_async(function) and not may_be_async:
        problem = "must be a plain function, not an async def"
    else:
        return
    raise Misuse(f"{name} {problem}")
