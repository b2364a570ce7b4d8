"""Preserves the fields of a newer release when a record is rewritten.

A struct that is read, changed and stored again derives from `Rewritten`, and a `Decoder` reads it.
With unknown fields, it is decoded as a subclass that has them, so that `replace` and every encoder
keep them. A definition is rebuilt from its settings, so there `check_known` refuses the edit.
"""

import functools
import types
from collections.abc import Callable
from typing import Any

import msgspec
from msgspec import inspect

from coord.errors import Refused
lazy from coord.recipes.parts.decoding import UNREADABLE

_type_info: Callable[[type], inspect.Type] = functools.cache(inspect.type_info)


# Forbidding them is how the decoder notices unknown fields at no cost to other records.
class Rewritten(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A stored struct that keeps the fields which this release does not know."""


class Decoder[T]:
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
                codec = _detect_codec(value)
                known_data = codec.decode(value)
                _remove_unknown(known_data, _type_info(self._kind), Rewritten)
                record: T = _restore_unknown(
                    decoder.decode(codec.encode(known_data)), codec.decode(value)
                )
                return record
        except UNREADABLE:
            return None


_decoder_of: Callable[[type], Decoder[Any]] = functools.cache(Decoder)


def decode_as[T](value: bytes, kind: type[T]) -> T | None:
    """Decode a stored record as `kind`, keeping unknown fields; None if it is unreadable."""
    record: T | None = _decoder_of(kind).decode(value)
    return record


def check_known(value: bytes, kind: type[msgspec.Struct], what: str) -> None:
    """Check that `kind` has all fields of a stored record, at any depth.

    Raises:
        Refused: it does not; the message begins with `what`.
    """
    try:
        unknown = _remove_unknown(
            _detect_codec(value).decode(value), _type_info(kind), msgspec.Struct
        )
    except UNREADABLE:
        return  # it has no fields at all
    if unknown:
        raise Refused(
            f"{what} has the field `{min(unknown)}` from a newer version of coord, which this"
            " program would drop; upgrade this program. Nothing was changed"
        )


def _detect_codec(value: bytes) -> Any:
    """Return the msgspec module, `json` or `msgpack`, that decodes a stored value."""
    return msgspec.json if value[:1] == b"{" else msgspec.msgpack


def _remove_unknown(data: object, kind: inspect.Type, base: type) -> set[str]:
    """Delete unknown fields from plain data in place, and return their names.

    `kind` describes the data's type. Only structs that derive from `base` are affected.
    """
    parts: list[tuple[object, inspect.Type]] = []
    removed: set[str] = set()
    match data, kind:
        case _, inspect.Metadata(type=inner_type):
            parts = [(data, inner_type)]
        case _, inspect.UnionType(types=choices):
            parts = [(data, choice) for choice in choices]
        case list() as items, inspect.CollectionType(item_type=inner_type):
            parts = [(element, inner_type) for element in items]
        case dict() as values, inspect.DictType(value_type=inner_type):
            parts = [(element, inner_type) for element in values.values()]
        case dict() as values, inspect.StructType(tag=tag, tag_field=tag_field, cls=struct):
            if tag_field is None or values.get(tag_field) == tag:
                fields = {field.encode_name: field.type for field in kind.fields}
                parts = [(values[name], fields[name]) for name in fields if name in values]
                removed = {*values} - {*fields, tag_field} if issubclass(struct, base) else set()
                for name in removed:
                    del values[name]
    return removed.union(*(_remove_unknown(*part, base) for part in parts))


def _restore_unknown(known: Any, data: Any) -> Any:
    """Return the decoded value `known`, with the unknown fields from its plain `data` added."""
    match known, data:
        case msgspec.Struct(), dict():
            kind = type(known)
            names = dict(zip(kind.__struct_encode_fields__, kind.__struct_fields__, strict=True))
            fields = {
                name: _restore_unknown(getattr(known, name), data.get(stored_name))
                for stored_name, name in names.items()
            }
            unknown = [
                stored_name
                for stored_name in data
                if stored_name not in (*names, kind.__struct_config__.tag_field)
            ]
            if unknown and isinstance(known, Rewritten):
                kind = _make_subclass_with_fields(kind, tuple(unknown))
                fields |= {f"unknown_{index}": data[name] for index, name in enumerate(unknown)}
            # As in decoding, skip the checks that a metaclass adds to the constructor.
            return msgspec.StructMeta.__call__(kind, **fields)
        case tuple() | list(), list():
            return type(known)(map(_restore_unknown, known, data, strict=False))
        case dict(), dict():
            return {key: _restore_unknown(element, data.get(key)) for key, element in known.items()}
    return known


@functools.lru_cache(256)
def _make_subclass_with_fields(
    kind: type[msgspec.Struct], names: tuple[str, ...]
) -> type[msgspec.Struct]:
    """Create a subclass of a struct with extra fields that are stored under `names`."""
    stored_names = {f"unknown_{index}": name for index, name in enumerate(names)}
    body = {
        "__module__": kind.__module__,
        "__annotations__": dict.fromkeys(stored_names, Any),
        **dict.fromkeys(stored_names, msgspec.UNSET),
    }
    options = {"rename": stored_names, "kw_only": True}
    return types.new_class(
        kind.__name__, (kind,), options, lambda namespace: namespace.update(body)
    )
