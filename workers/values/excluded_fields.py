"""Finds the fields that a class excludes from serialization, and removes them from plain forms.

A field is excluded with Pydantic's `Field(exclude=True)` or `Field(exclude_if=...)`. Any data class
can have one, as a default or within `Annotated`. msgspec knows nothing of this, so the plain form
that it makes has to be corrected.
"""

import dataclasses
import functools
import gc
import sys
import typing
from collections import deque
from collections.abc import Iterable, Mapping
from datetime import timedelta
from decimal import Decimal
from itertools import chain, compress, repeat
from typing import Any

import attrs
import msgspec

_CACHE_SIZE = 4096
_SCALARS = frozenset({type(None), bool, int, float, str, bytes})
_MAPPINGS = (dict, frozendict)
_SEQUENCES = (list, tuple, set, frozenset, deque)
_CAN_BE_EMPTY = _SCALARS | {Decimal, timedelta, *_MAPPINGS, *_SEQUENCES}
_PLAIN = _SCALARS | {dict, list, tuple}


@functools.lru_cache(_CACHE_SIZE)
def exclusions_of(cls: Any) -> Mapping[str, Any]:
    """Return Pydantic's `FieldInfo` of each field that a class excludes, always or sometimes."""
    fields: Iterable[tuple[str, Any]] = getattr(cls, "__pydantic_fields__", {}).items()
    if not fields and "pydantic" in sys.modules and _map_fields_to_keys(cls):
        defaults = getattr(cls, "__dataclass_fields__", {})
        fields = [(name, field.default) for name, field in defaults.items()]
        for name, hint in _resolve_hints(cls).items():
            fields += zip(repeat(name), getattr(hint, "__metadata__", ()), strict=False)
    return {
        name: field
        for name, field in fields
        if is_field_info(field) and (field.exclude or getattr(field, "exclude_if", None))
    }


def is_field_info(candidate: object) -> bool:
    """Tell whether an object was made by Pydantic's `Field`."""
    return isinstance(candidate, getattr(sys.modules.get("pydantic.fields"), "FieldInfo", ()))


def list_omitted_fields(instance: Any) -> list[str]:
    """Return the fields of an object that must not be stored.

    `exclude_if` often only shortens the output, by omitting values such as None and 0. These reveal
    nothing, and are stored.
    """
    cls: type = type(instance)
    return [
        name
        for name, field in exclusions_of(cls).items()
        if field.exclude or _meets_condition(getattr(instance, name, None), field)
    ]


def _meets_condition(value: object, field: Any) -> bool:
    is_empty = type(value) in _CAN_BE_EMPTY and not value
    return not is_empty and bool(field.exclude_if(value))


def remove_excluded_fields(value: Any, plain: Any) -> None:
    """Delete the omitted fields from a value's plain form, except within Pydantic models."""
    cls: type = type(value)
    if not (_can_have_exclusions(cls) and _has_exclusions(value)):
        return
    keys = _map_fields_to_keys(cls)
    parts: Iterable[tuple[object, object]]
    if keys and type(plain) is dict:
        for name in list_omitted_fields(value):
            plain.pop(keys[name], None)
        parts = ((getattr(value, name, None), plain.get(key)) for name, key in keys.items())
    elif keys:
        if omitted := list_omitted_fields(value):
            name = type(value).__name__
            raise TypeError(f"{name} is stored as a list, so it cannot exclude {omitted[0]}")
        is_tagged = isinstance(value, msgspec.Struct) and value.__struct_config__.tag is not None
        parts = zip(map(getattr, repeat(value), keys), plain[is_tagged:], strict=False)
    elif isinstance(value, _MAPPINGS):
        parts = zip(value.values(), plain.values(), strict=True)
    else:
        parts = zip(value, plain, strict=True)
    for part, plain_part in parts:
        remove_excluded_fields(part, plain_part)


def _has_exclusions(value: object) -> bool:
    """Tell whether a value has an object with exclusions, outside Pydantic models.

    Nearly no value has one, so this examines a whole level at a time, in loops that run in C.
    """
    level: list[Any] = [value]
    while classes := {*map(type, level)} - _SCALARS:
        if classes <= _PLAIN:
            level = gc.get_referents(*level)  # the items of the containers
            continue
        parts: list[Any] = []
        for cls in filter(_can_have_exclusions, classes):
            if exclusions_of(cls):
                return True
            objects = [*compress(level, map({cls}.__contains__, map(type, level)))]
            if _map_fields_to_keys(cls):
                for name in list_open_fields(cls):
                    parts += map(getattr, objects, repeat(name), repeat(None))
            elif issubclass(cls, _MAPPINGS):
                parts += chain.from_iterable(map(cls.values, objects))
            else:
                parts += chain.from_iterable(objects)
        level = parts
    return False


@functools.lru_cache(_CACHE_SIZE)
def _can_have_exclusions(cls: type) -> bool:
    if _map_fields_to_keys(cls):
        return bool(exclusions_of(cls) or list_open_fields(cls))
    return issubclass(cls, _MAPPINGS + _SEQUENCES)


@functools.lru_cache(_CACHE_SIZE)
def list_open_fields(cls: Any) -> tuple[str, ...]:
    """Return the fields whose annotations allow objects other than scalars and Pydantic models."""
    if hasattr(cls, "model_construct"):
        hints = {name: field.annotation for name, field in cls.model_fields.items()}
        if cls.model_config.get("extra") == "allow":
            hints["model_extra"] = Any
    else:
        hints = dict.fromkeys(_map_fields_to_keys(cls), Any) | _resolve_hints(cls)
    return tuple(name for name, hint in hints.items() if _is_open(hint))


def _is_open(hint: Any) -> bool:
    origin = typing.get_origin(hint)
    if origin is typing.Annotated:
        return _is_open(hint.__origin__)
    if origin in (typing.Union, *_MAPPINGS, *_SEQUENCES) and (arguments := typing.get_args(hint)):
        return any(map(_is_open, arguments))
    is_scalar = isinstance(hint, type) and hint in _SCALARS
    return not (is_scalar or hint is ... or hasattr(hint, "model_construct"))


def _resolve_hints(cls: type) -> dict[str, Any]:
    """Return the annotations of the fields of a class; nothing if one cannot be resolved."""
    try:
        hints = typing.get_type_hints(cls, include_extras=True)
    except Exception:  # noqa: BLE001 - an annotation is user code
        return {}
    return {name: hints[name] for name in _map_fields_to_keys(cls) if name in hints}


@functools.lru_cache(_CACHE_SIZE)
def _map_fields_to_keys(cls: Any) -> Mapping[str, str]:
    """Return each field's key in the plain form; nothing unless msgspec converts the class."""
    if issubclass(cls, msgspec.Struct):
        return dict(zip(cls.__struct_fields__, cls.__struct_encode_fields__, strict=True))
    if dataclasses.is_dataclass(cls):
        return {field.name: field.name for field in dataclasses.fields(cls)}
    if attrs.has(cls):
        return {field.name: field.name for field in attrs.fields(cls)}
    return {name: name for name in getattr(cls, "_fields", ())} if issubclass(cls, tuple) else {}
