"""Checks that the attributes that are not stored will have the same values on arrival.

Private attributes and excluded fields may be secrets, so they are not stored, and the class creates
them again in the receiver. That gives the same value if it is derived from the fields or read from
the environment. It gives another value for a random ID, or for one that was assigned later.

To tell these apart, the sender restores the object as a receiver would, and compares the two.
If the attribute is still empty in that copy, it first reads the properties that may fill it.
"""

import contextvars
import decimal
import inspect
from collections.abc import Callable, Iterable, Sized
from contextlib import suppress
from enum import Enum
from functools import lru_cache, partial
from types import FunctionType
from typing import Any

from coord.workers.values.allowed_classes import container_of, is_data_class, items_of
from coord.workers.values.classes import SCALARS, fields_of, private_attributes
from coord.workers.values.excluded_fields import list_omitted_fields
from coord.workers.values.plain import to_plain

_Pair = tuple[Any, Any]


def find_changed_attribute(sent: object, restore: Callable[[], object]) -> str:
    """Return "Class.name" of an unstored attribute that would differ on arrival; "" if none would.

    Args:
        sent: a value.
        restore: returns that value as a receiver would get it.

    Raises:
        Exception: whatever `restore` raises.
    """
    pairs: list[_Pair] = [(sent, _call_as_receiver(restore))]
    compared: set[tuple[int, int]] = set()
    while pairs:
        original, restored = pairs.pop()
        cls: type = type(original)
        restored_cls: type = type(restored)
        if cls in SCALARS:
            continue
        if is_data_class(cls) and is_data_class(restored_cls):
            fields = fields_of(original)
            unstored = {name: fields.pop(name) for name in list_omitted_fields(original)}
            for name, value in (unstored | private_attributes(original)).items():
                if not _is_recreated(restored, name, value, compared):
                    return f"{cls.__name__}.{name}"
            pairs += ((value, getattr(restored, name, None)) for name, value in fields.items())
        elif (kind := container_of(cls)) and container_of(restored_cls):
            pairs += zip(items_of(original, kind), items_of(restored, kind), strict=False)
    return ""


def _is_recreated(
    restored: object, name: str, value: object, compared: set[tuple[int, int]]
) -> bool:
    """Tell whether an object has an attribute's value, or gets it when a property is first read."""
    created = getattr(restored, name, None)
    if _is_new_cache(name, created):
        return True
    if _is_empty(created) and not (_is_resource(value) or _is_empty(value)):
        cls: type = type(restored)
        for getter in _list_getters(cls, name):
            with suppress(Exception):  # the attribute then stays different
                _call_as_receiver(partial(getter, restored))
    return _is_equivalent(value, getattr(restored, name, None), compared)


@lru_cache(1024)
def _list_getters(cls: type, name: str) -> list[Callable[[object], object]]:
    """Return the getters of the properties that use an attribute. Methods may have effects."""
    return [
        member.fget
        for _, member in inspect.getmembers_static(cls)
        if isinstance(member, property)
        and isinstance(member.fget, FunctionType)
        and name in member.fget.__code__.co_names
    ]


def _call_as_receiver(restore: Callable[[], object]) -> object:
    """Call `restore` without the sender's context variables, such as the tenant of its request."""
    context = contextvars.Context()
    context.run(decimal.setcontext, decimal.getcontext())  # a setting of the whole program
    try:
        return context.run(restore)
    except Exception:  # noqa: BLE001 - it needs a context such as Flask's, which a worker may have
        return restore()


def _is_new_cache(name: str, created: object) -> bool:
    """Tell whether an attribute is named as a cache and starts empty, so that it is refilled."""
    return "cache" in name.lower() and _is_empty(created)


def _is_empty(value: object) -> bool:
    return value is None or (isinstance(value, Sized) and not len(value))


def _is_equivalent(original: Any, created: Any, compared: set[tuple[int, int]]) -> bool:
    """Compare data by value. A resource, such as a client or a lock, only needs the same class.

    `compared` has the IDs of the pairs that were already visited, because links can form cycles.
    """
    cls: type = type(original)
    if original is created or (id(original), id(created)) in compared:
        return True
    if cls is not type(created):
        return created is None and _is_resource(original)  # it may be created on first use
    if (parts := _pair_parts(original, created)) is not None:
        compared.add((id(original), id(created)))
        return all(_is_equivalent(*pair, compared) for pair in parts)
    if _is_resource(original):
        return getattr(original, "__code__", None) is getattr(created, "__code__", None)
    try:
        return bool(original == created) or repr(original) == repr(created) == "nan"
    except TypeError, ValueError:  # the comparison of two arrays has no truth value
        return repr(original) == repr(created) and _to_list(original) == _to_list(created)


def _to_list(array: Any) -> object:
    return to_plain(array.tolist()) if hasattr(array, "tolist") else None


def _pair_parts(original: Any, created: Any) -> Iterable[_Pair] | None:
    """Return the corresponding parts of two objects of one class; None if it has no parts."""
    cls: type = type(original)
    if is_data_class(cls):
        parts = fields_of(original) | private_attributes(original)
        pairs = ((name, value, getattr(created, name, None)) for name, value in parts.items())
        return [(value, other) for name, value, other in pairs if not _is_new_cache(name, other)]
    kind = container_of(cls)
    if kind is dict:
        keys = (set(original), set(created))
        return [keys, *((value, created.get(key)) for key, value in original.items())]
    if kind in (list, tuple):
        return [(len(original), len(created)), *zip(original, created, strict=False)]
    return None


def _is_resource(value: object) -> bool:
    """Tell whether an object has no value to compare, as a client, a lock or a function."""
    cls: type = type(value)
    if value is None or isinstance(value, Enum | type) or is_data_class(cls):
        return False
    return callable(value) or not any("__eq__" in vars(base) for base in cls.__mro__[:-1])
