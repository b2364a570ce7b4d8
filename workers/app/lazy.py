"""Attributes that are created on first use, so that a job pays only for what it uses."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from functools import cached_property

    lazy = cached_property
else:

    class lazy:
        """Like `cached_property`, but threads that race all get the same value, without a lock."""

        def __init__(self, create: Callable[[Any], Any]) -> None:
            self._create = create
            self.__doc__ = create.__doc__

        def __get__(self, instance: object, owner: type | None = None) -> Any:
            if instance is None:
                return self
            return vars(instance).setdefault(self._create.__name__, self._create(instance))
