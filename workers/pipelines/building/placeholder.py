"""Placeholders for results while a pipeline is built. Using one as a value raises an error."""

from collections.abc import Iterable, Mapping
from typing import Literal, NoReturn

import attrs
import msgspec

from coord.errors import Misuse
from coord.workers.errors import BadArguments

# `repr` must not raise, so this prefix is used to detect strings that were built with it.
_MARK = "<placeholder for "
_ADVICE = "pass the placeholder unchanged as an argument, and process its value inside the job"
_SCALAR_TYPES = frozenset({int, float, bool, bytes, type(None)})


class Placeholder:
    """Stands for an argument that a stage gets when it opens.

    Its attribute names end with an underscore, so that they cannot be mistaken for a result's.
    """

    __slots__ = ("_text", "kind_", "source_")

    def __init__(
        self,
        source: object,
        stage: str,
        kind: Literal["result", "results", "each", "each_result", "failures"],
    ) -> None:
        self.source_ = source
        self.kind_ = kind
        self._text = f"{stage}.{kind}()"

    def __repr__(self) -> str:
        return f"{_MARK}{self._text}>"

    def __bool__(self) -> bool:
        raise Misuse(f"{self._text} has no value yet; to branch, pass it to a job that raises Skip")

    def __getattr__(self, name: str) -> NoReturn:
        if name.startswith("_"):  # libraries probe such names to detect an object's type
            raise AttributeError(name)
        self._refuse()

    def _refuse(self, *_: object) -> NoReturn:
        raise Misuse(f"{self._text} has no value yet; {_ADVICE}")

    __str__ = __format__ = __fspath__ = __int__ = __float__ = __len__ = _refuse
    __iter__ = __getitem__ = __contains__ = __eq__ = __lt__ = __le__ = __gt__ = __ge__ = _refuse
    __add__ = __radd__ = __sub__ = __rsub__ = __mul__ = __rmul__ = __truediv__ = _refuse
    __hash__ = object.__hash__


def refuse_nested(function: str, value: object, *others: type) -> None:
    """Raise BadArguments if a value contains a placeholder or an instance of `others`."""
    unvisited = [value]
    seen = dict[int, object]()
    while unvisited:
        part = unvisited.pop()
        if type(part) in _SCALAR_TYPES or id(part) in seen:
            continue
        seen[id(part)] = part
        if isinstance(part, (Placeholder, *others)) or (isinstance(part, str) and _MARK in part):
            raise BadArguments(
                f"{function}: {part!r:.200} cannot be nested inside another value; {_ADVICE}"
            )
        unvisited += _list_parts(part)


def _list_parts(value: object) -> Iterable[object]:
    """Return the keys, elements or field values directly inside a container or model."""
    if isinstance(value, Mapping):
        return (*value.keys(), *value.values())
    if isinstance(value, list | tuple | set | frozenset):
        return value
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.astuple(value)
    if attrs.has(type(value)):
        return attrs.astuple(value, recurse=False)  # type: ignore[arg-type]  # `has` has checked it
    kind = type(value)
    names = getattr(kind, "__dataclass_fields__", None) or getattr(kind, "__pydantic_fields__", ())
    return [getattr(value, name, None) for name in names]
