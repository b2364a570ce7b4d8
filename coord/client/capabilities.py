"""Tells which optional methods a client has, even if it is a proxy for another client."""

from collections.abc import Callable
from functools import cache
from typing import TypeGuard


def implements[T](client: object, protocol: Callable[..., T]) -> TypeGuard[T]:
    """Tell whether a client has all methods of a protocol.

    Use this instead of `isinstance`, which ignores a proxy's `__getattr__`.
    """
    return all(getattr(client, name, None) is not None for name in _list_methods(protocol))


@cache
def _list_methods(protocol: object) -> tuple[str, ...]:
    names = (name for name in dir(protocol) if not name.startswith("__"))
    return tuple(name for name in names if callable(getattr(protocol, name)))
