"""Wraps functions of Celery where it has no hook, without importing it."""

import importlib
import sys
from collections.abc import Callable
from functools import wraps
from typing import Any

from coord.process.private_apis import foreign


def wrap_once(module: str, path: str, wrapper: Callable[..., Any]) -> None:
    """Replace a function, if its module is loaded, and this has not happened yet.

    Args:
        module: the name of the module.
        path: "function" or "Class.method".
        wrapper: called in its place, with the original function and then the arguments.

    Raises:
        Misuse: the module lacks it.
    """
    if module not in sys.modules:
        return
    owner = importlib.import_module(module)  # waits for a thread that is still importing it
    class_name, _, name = path.rpartition(".")
    owner = foreign(owner, class_name) if class_name else owner
    original = foreign(owner, name)
    if getattr(original, "coord_wrapper", None) is not wrapper:
        setattr(owner, name, _wrapped(original, wrapper))


def _wrapped(original: Callable[..., Any], wrapper: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(original)
    def wrapped(*args: Any, **kwargs: Any) -> Any:
        return wrapper(original, *args, **kwargs)

    vars(wrapped)["coord_wrapper"] = wrapper
    return wrapped
