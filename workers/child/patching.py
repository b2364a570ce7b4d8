"""Replaces functions of the standard library. ARCHITECTURE.md lists the patches."""

import functools
from collections.abc import Callable
from types import ModuleType
from typing import Any


def wrap(owner: object, name: str, replacement: Callable[..., object]) -> None:
    """Replace a function. The replacement gets the original first; its caller is two frames up."""
    original = getattr(owner, name)

    @functools.wraps(original)
    def wrapper(*args: Any, **kwargs: Any) -> object:
        return replacement(original, *args, **kwargs)

    if isinstance(owner, ModuleType):
        # Pickle finds a function by its module, and `posix` still has the original of `os`.
        wrapper.__module__ = owner.__name__
    setattr(owner, name, wrapper)
