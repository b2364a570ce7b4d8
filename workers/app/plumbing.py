"""Keeps released methods that only coord itself needs out of `dir`, `help` and completion."""

from abc import ABCMeta
from collections.abc import Iterable
from typing import ClassVar


class _HidingMeta(ABCMeta):  # so that a subclass may also derive from an abstract class
    def __dir__(cls) -> list[str]:
        return _advertised(cls, super().__dir__())


class HidesPlumbing(metaclass=_HidingMeta):
    """A class that does not list the names in its `_plumbing`, or in that of its bases."""

    __slots__ = ()
    _plumbing: ClassVar[tuple[str, ...]] = ()

    def __dir__(self) -> list[str]:
        return _advertised(type(self), super().__dir__())


def _advertised(cls: type, names: Iterable[str]) -> list[str]:
    hidden = {name for base in cls.__mro__ for name in vars(base).get("_plumbing", ())}
    return [name for name in names if name not in hidden]
