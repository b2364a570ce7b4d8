"""The types of settings as data, so that other processes can check a value. No I/O.

The invariant: the type that is rebuilt from a description accepts every value that the original
accepts. Whatever cannot be described, such as a validator written in Python, accepts anything.
"""

import enum
import operator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import reduce
from pathlib import PurePath
from typing import Annotated, Any, Literal
from uuid import UUID

import msgspec
lazy from msgspec import inspect

_ANY = "any"
_SCALARS: dict[str, Any] = {
    "None": None,
    "bool": bool,
    "int": int,
    "float": float,
    "str": str,
    "bytes": bytes,
    "datetime": datetime,
    "date": date,
    "time": time,
    "timedelta": timedelta,
    "UUID": UUID,
    "Decimal": Decimal,
    "Path": PurePath,
}
_SCALAR_NAMES = {f"{name.lower()}type": name for name in _SCALARS}
_LIMITS = ("gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "pattern", "tz")
_DEPTH_MAX = 6  # also ends a recursive type


class SettingType(msgspec.Struct, frozen=True, omit_defaults=True):
    """The description of a type.

    Attributes:
        name: a name of a scalar type, or "literal", "union", "list", "tuple", "dict", "object" or
            "any". Readers treat an unknown name like "any".
        parts: the types of its items, alternatives, or key and value.
        choices: the values of a literal.
        fields, required: the fields of an object by name, and the names of those without a default.
        limits: its constraints, as arguments of `msgspec.Meta`.
        has_validator: the program may reject values that fit this part of the description.
    """

    name: str
    parts: tuple[SettingType, ...] = ()
    choices: tuple[int | str | bool | None, ...] = ()
    fields: dict[str, SettingType] = {}
    required: tuple[str, ...] = ()
    limits: dict[str, int | float | str | bool] = {}
    has_validator: bool = False

    @property
    def is_exact(self) -> bool:
        """Whether the program accepts every value that fits the description."""
        inner = (*self.parts, *self.fields.values())
        return not self.has_validator and all(part.is_exact for part in inner)

    def __str__(self) -> str:
        match self.name:
            case "literal":
                text = " | ".join(map(repr, self.choices))
            case "union":
                text = " | ".join(map(str, self.parts))
            case "object":
                text = f"{{{', '.join(f'{name}: {kind}' for name, kind in self.fields.items())}}}"
            case _:
                text = self.name + (f"[{', '.join(map(str, self.parts))}]" if self.parts else "")
        limits = ", ".join(f"{name}={value!r}" for name, value in self.limits.items())
        return f"{text} ({limits})" if limits else text


_UNKNOWN = SettingType(_ANY, has_validator=True)


def describe_type(kind: Any) -> SettingType:
    """Return the description of a setting's type."""
    try:
        return _describe(inspect.type_info(kind), _DEPTH_MAX)
    except Exception:  # noqa: BLE001 - resolving the annotations of a class may raise anything
        return _UNKNOWN


def rebuild_type(described: SettingType, *, checks_fields: bool = False) -> Any:
    """Return a type for `parse`.

    Args:
        described: the description.
        checks_fields: reject unknown fields, and ignore all constraints.

    Raises:
        TypeError, ValueError: the description was not made by `describe_type`.
    """
    parts = [rebuild_type(part, checks_fields=checks_fields) for part in described.parts]
    kind: Any
    match described.name, parts:
        case "literal", _:
            kind = Literal[described.choices]
        case "union", [first, *others]:
            kind = reduce(operator.or_, others, type(None) if first is None else first)
        case "list", [item]:
            kind = list[item]  # type: ignore[valid-type]
        case "tuple", _:
            kind = tuple[*parts]  # type: ignore[valid-type]
        case "dict", [key, value]:
            kind = dict[key, value]  # type: ignore[valid-type]
        case "object", _:
            kind = _rebuild_object(described, checks_fields=checks_fields)
        case name, _:
            kind = _SCALARS.get(name, Any)
    limits: dict[str, Any] = {} if checks_fields else described.limits
    return Annotated[kind, msgspec.Meta(**limits)] if limits else kind


def _rebuild_object(described: SettingType, *, checks_fields: bool) -> type:
    # A stored name need not be an identifier, so the attributes are numbered.
    names = {f"field_{number}": name for number, name in enumerate(described.fields)}
    fields = [
        (
            attribute,
            rebuild_type(described.fields[name], checks_fields=checks_fields),
            msgspec.NODEFAULT if name in described.required and not checks_fields else None,
        )
        for attribute, name in names.items()
    ]
    return msgspec.defstruct(
        "Setting", fields, rename=names, kw_only=True, forbid_unknown_fields=checks_fields
    )


def _describe(info: inspect.Type, depth: int) -> SettingType:
    if depth == 0:
        return _UNKNOWN
    limits = {name: value for name in _LIMITS if (value := getattr(info, name, None)) is not None}

    def containing(name: str, *parts: inspect.Type) -> SettingType:
        return SettingType(name, tuple(_describe(part, depth - 1) for part in parts), limits=limits)

    match info:
        case inspect.Metadata():
            return _describe(info.type, depth)
        case inspect.UnionType():
            union = containing("union", *info.types)
            return _UNKNOWN if any(part.name == _ANY for part in union.parts) else union
        case inspect.CollectionType():
            return containing("list", info.item_type)
        case inspect.TupleType():
            return containing("tuple", *info.item_types)
        case inspect.DictType():
            return containing("dict", info.key_type, info.value_type)
        case inspect.StructType() | inspect.DataclassType() | inspect.TypedDictType():
            return _describe_object(info, depth)
    return _describe_leaf(info, limits)


def _describe_leaf(info: inspect.Type, limits: dict[str, Any]) -> SettingType:
    match info:
        case inspect.AnyType():
            return SettingType(_ANY)
        case inspect.LiteralType():
            return SettingType("literal", choices=info.values)
        case inspect.EnumType():
            return _describe_enum(info.cls)
        case inspect.CustomType():
            return _describe_custom(info.cls)
    name = _SCALAR_NAMES.get(type(info).__name__.lower())
    return _UNKNOWN if name is None else SettingType(name, limits=limits)


def _describe_object(
    info: inspect.StructType | inspect.DataclassType | inspect.TypedDictType, depth: int
) -> SettingType:
    if isinstance(info, inspect.StructType) and (info.array_like or info.tag_field):
        return _UNKNOWN
    return SettingType(
        "object",
        fields={field.encode_name: _describe(field.type, depth - 1) for field in info.fields},
        required=tuple(field.encode_name for field in info.fields if field.required),
        has_validator=hasattr(info.cls, "__post_init__") or hasattr(info.cls, "__attrs_attrs__"),
    )


def _describe_enum(kind: Any) -> SettingType:
    is_closed = kind._missing_.__func__ is enum.Enum._missing_.__func__  # type: ignore[attr-defined]
    values = tuple(member.value for member in kind)
    return SettingType("literal", choices=values) if is_closed else _UNKNOWN


def _describe_custom(kind: Any) -> SettingType:
    if hasattr(kind, "model_validate_json"):
        return _describe_pydantic_model(kind)
    is_path = isinstance(kind, type) and issubclass(kind, PurePath)
    return SettingType("Path") if is_path else _UNKNOWN


def _describe_pydantic_model(model: Any) -> SettingType:
    """Describe only the names of the fields, because Pydantic converts values by its own rules."""
    aliases = [field.validation_alias or name for name, field in model.model_fields.items()]
    takes_other_names = (
        model.model_config.get("extra") == "allow"
        or model.__pydantic_root_model__
        or model.__pydantic_custom_init__
        or model.__pydantic_decorators__.model_validators
        or model.__pydantic_decorators__.root_validators
        or not all(isinstance(alias, str) for alias in aliases)
    )
    if takes_other_names:
        return _UNKNOWN
    by_name = any(map(model.model_config.get, ("populate_by_name", "validate_by_name")))
    names = [*aliases, *(model.model_fields if by_name else ())]
    return SettingType("object", fields=dict.fromkeys(names, _UNKNOWN))
