"""No program drops a field of a newer release when it rewrites a record.

A struct that is read, changed and stored again derives from `Rewritten`, and a `Decoder` reads it.
With unknown fields, it is decoded as a subclass that has them, so that `replace` and every encoder
keep them. A definition is built anew from its settings, so there `check_known` refuses the edit.
"""

import functools
import types
from collections.abc import Callable
from typing import Any, Generic, TypeVar

import msgspec
from msgspec import inspect

from coord.errors import Refused
from coord.recipes.parts.decoding import UNREADABLE

T = TypeVar("T")
_type_info: Callable[[type], inspect.Type] = functools.cache(inspect.type_info)


# Forbidding them is how the decoder notices unknown fields at no cost to other records.
class Rewritten(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A stored struct that keeps the fields which this release does not know."""


class Decoder(Generic[T]):
    """Decodes records of one type, from JSON if they begin with a brace, else from msgpack."""

    def __init__(self, kind: type[T]) -> None:
        self._kind = kind
        self._json = msgspec.json.Decoder(kind)
        self._msgpack = msgspec.msgpack.Decoder(kind)

    def decode(self, value: bytes) -> T | None:
        """Return a decoded record; None if the value is not one."""
        decoder = self._json if value[:1] == b"{" else self._msgpack
        try:
            try:
                return decoder.decode(value)
            except msgspec.ValidationError:
                form = _form_of(value)
                known = form.decode(value)
                _remove_unknown(known, _type_info(self._kind), Rewritten)
                found: T = _with_unknown(decoder.decode(form.encode(known)), form.decode(value))
                return found
        except UNREADABLE:
            return None


_decoder_of: Callable[[type], Decoder[Any]] = functools.cache(Decoder)


def decode_as(value: bytes, kind: type[T]) -> T | None:
    """Like `Decoder.decode`, for a caller with several types."""
    found: T | None = _decoder_of(kind).decode(value)
    return found


def check_known(value: bytes, kind: type[msgspec.Struct], what: str) -> None:
    """Check that `kind` has all fields of a stored record, at any depth.

    Raises:
        Refused: it does not; the message begins with `what`.
    """
    try:
        unknown = _remove_unknown(_form_of(value).decode(value), _type_info(kind), msgspec.Struct)
    except UNREADABLE:
        return  # it has no fields at all
    if unknown:
        raise Refused(
            f"{what} has the field `{min(unknown)}` from a newer version of coord, which this"
            " program would drop; upgrade this program. Nothing was changed"
        )


def _form_of(value: bytes) -> Any:
    return msgspec.json if value[:1] == b"{" else msgspec.msgpack


def _remove_unknown(data: object, kind: inspect.Type, base: type) -> set[str]:
    """Delete the unknown fields of all structs with this base from plain data; return them."""
    parts: list[tuple[object, inspect.Type]] = []
    removed: set[str] = set()
    match data, kind:
        case _, inspect.Metadata(type=inner):
            parts = [(data, inner)]
        case _, inspect.UnionType(types=choices):
            parts = [(data, each) for each in choices]
        case list() as items, inspect.CollectionType(item_type=inner):
            parts = [(each, inner) for each in items]
        case dict() as values, inspect.DictType(value_type=inner):
            parts = [(each, inner) for each in values.values()]
        case dict() as values, inspect.StructType(tag=tag, tag_field=tag_field, cls=struct):
            if tag_field is None or values.get(tag_field) == tag:
                fields = {each.encode_name: each.type for each in kind.fields}
                parts = [(values[name], fields[name]) for name in fields if name in values]
                removed = {*values} - {*fields, tag_field} if issubclass(struct, base) else set()
                for name in removed:
                    del values[name]
    return removed.union(*(_remove_unknown(*each, base) for each in parts))


def _with_unknown(known: Any, data: Any) -> Any:
    """Return a decoded value with all that only its plain data have."""
    match known, data:
        case msgspec.Struct(), dict():
            kind = type(known)
            names = dict(zip(kind.__struct_encode_fields__, kind.__struct_fields__, strict=True))
            fields = {
                name: _with_unknown(getattr(known, name), data.get(stored))
                for stored, name in names.items()
            }
            unknown = [it for it in data if it not in (*names, kind.__struct_config__.tag_field)]
            if unknown and isinstance(known, Rewritten):
                kind = _widened(kind, tuple(unknown))
                fields |= {f"unknown_{at}": data[name] for at, name in enumerate(unknown)}
            return kind(**fields)
        case tuple() | list(), list():
            return type(known)(map(_with_unknown, known, data))
        case dict(), dict():
            return {key: _with_unknown(each, data.get(key)) for key, each in known.items()}
    return known


@functools.lru_cache(256)
def _widened(kind: type[msgspec.Struct], names: tuple[str, ...]) -> type[msgspec.Struct]:
    """Return a subclass with further fields, which are stored under these names."""
    stored = {f"unknown_{at}": name for at, name in enumerate(names)}
    body = {"__annotations__": dict.fromkeys(stored, Any), **dict.fromkeys(stored, msgspec.UNSET)}
    options = {"rename": stored, "kw_only": True}
    return types.new_class(kind.__name__, (kind,), options, lambda space: space.update(body))
