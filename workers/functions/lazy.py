"""Attributes that are created on first use, so that a job pays only for what it uses."""

from functools import cached_property
from typing import TYPE_CHECKING


class lazy[T](cached_property[T]):
    """A `cached_property` that gives threads which race the same value, without a lock."""

    if not TYPE_CHECKING:

        def __get__(self, instance: object, owner: type | None = None) -> object:
            if instance is None:
                return self
            return vars(instance).setdefault(self.attrname, self.func(instance))
