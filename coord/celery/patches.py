"""Wraps functions of Celery where it has no hook, without importing it."""

import sys
from collections.abc import Callable
from functools import wraps
from typing import Any


def wrap_once(module: str, path: str, wrapper: Callable[..., Any]) -> None:
    """Replace a function, if its module is loaded and has it, and this has not happened yet.

    Args:
        module: the name of the module.
        path: "function" or "Class.method".
        wrapper: called in its place, with the original function and then the arguments.
    """
    class_name, _, name = path.rpartition(".")
    owner = sys.modules.get(module)
    if class_name:
        owner = getattr(owner, class_name, None)
    original = getattr(owner, name, None)
    if original is None or getattr(original, "coord_wrapper", None) is wrapper:
        return

    @wraps(original)
    def wrapped(*args: Any, **kwargs: Any) -> Any:
        return wrapper(original, *args, **kwargs)

    vars(wrapped)["coord_wrapper"] = wrapper
    setattr(owner, name, wrapped)
