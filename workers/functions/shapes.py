"""Describes an argument's type as plain data, so that values can be checked without the code.

A shape is the name of a simple type, or a list: the kind of a container, then its parts. What it
cannot express is "any", so the type made from a shape accepts all that the real type accepts.
"""

import functools
import operator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from pathlib import PurePath
from typing import Any, Literal, NotRequired, TypedDict
from uuid import UUID

import msgspec
from msgspec import inspect as info

from coord.workers.values.pydantic_types import validator_of

ANY = "any"
DEPTH_MAX = 4  # also ends recursive types
_SIMPLE: dict[type, type] = {
    info.NoneType: type(None),
    info.BoolType: bool,
    info.IntType: int,
    info.FloatType: float,
    info.StrType: str,
    info.BytesType: bytes,
    info.DateTimeType: datetime,
    info.DateType: date,
    info.TimeType: time,
    info.TimeDeltaType: timedelta,
    info.UUIDType: UUID,
    info.DecimalType: Decimal,
}
_BY_NAME = {kind.__name__: kind for kind in _SIMPLE.values()}


def shape_of(hint: object) -> object:
    """Return the shape of a type hint. Pydantic's validators may accept anything."""
    try:
        return ANY if validator_of(hint) else _build_shape(info.type_info(hint), DEPTH_MAX)
    except TypeError, NameError:
        return ANY


def type_of(shape: object) -> Any:
    """Return a type for a shape; Any for one that this version does not know."""
    generic: Any
    match shape:
        case str():
            return _BY_NAME.get(shape, Any)
        case ["list", item]:
            return list.__class_getitem__(type_of(item))
        case ["dict", value]:
            return dict.__class_getitem__((Any, type_of(value)))
        case ["union", *members]:
            return functools.reduce(operator.or_, map(type_of, members))
        case ["literal", *values]:
            generic = Literal
            return generic[tuple(values)]
        case ["object", dict(required), dict(optional)]:
            fields: dict[str, Any] = {
                name: type_of(field_shape) for name, field_shape in required.items()
            }
            fields |= {
                name: NotRequired[type_of(field_shape)] for name, field_shape in optional.items()
            }
            generic = TypedDict
            return generic("object", fields)
    return Any


def _build_shape(kind: msgspec.inspect.Type, depth: int) -> object:
    """Return the shape of a msgspec type; containers nested beyond `depth` become "any"."""
    if type(kind) in _SIMPLE:
        return _SIMPLE[type(kind)].__name__
    match kind if depth else None:
        case info.Metadata(type=inner):
            return _build_shape(inner, depth)
        case info.CustomType(cls=cls) if PurePath in getattr(cls, "__mro__", ()):
            return "str"
        case info.CollectionType(item_type=item):
            return ["list", _build_shape(item, depth - 1)]
        case info.DictType(value_type=value):
            return ["dict", _build_shape(value, depth - 1)]
        case info.UnionType(types=types):
            members = [_build_shape(member_type, depth) for member_type in types]
            return ANY if ANY in members else ["union", *members]
        case info.LiteralType(values=values):
            return ["literal", *values]
        case info.EnumType(cls=cls) if cls._missing_.__qualname__ == "Enum._missing_":
            values = tuple(member.value for member in cls)
            return ["literal", *values] if {*map(type, values)} in ({str}, {int}) else ANY
        case (
            info.DataclassType(fields=fields)
            | info.TypedDictType(fields=fields)
            | info.StructType(fields=fields, array_like=False, tag=None)
        ):
            shapes = [(field, _build_shape(field.type, depth - 1)) for field in fields]
            required = {field.encode_name: shape for field, shape in shapes if field.required}
            optional = {field.encode_name: shape for field, shape in shapes if not field.required}
            return ["object", required, optional]
    return ANY
