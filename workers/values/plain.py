"""Converts values to plain form, and back to their annotated types.

Plain form contains only what JSON or msgpack can represent. These types can be restored: those that
msgspec supports (dataclasses, attrs classes, structs, enums, dates, containers), types of Pydantic,
paths, IP addresses, time zones, deques and counters, numbers of any library, and subclasses of str,
int, float and the classes of `datetime`.

A `Fraction` is stored as a `float`, and restored as the simplest fraction with that `float`.
"""

import functools
import gc
import operator
import os
import sys
import typing
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Iterable
from datetime import date, datetime, time, timedelta
from fractions import Fraction
from itertools import chain
from numbers import Number, Real
from pathlib import Path, PurePath
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec

from coord.errors import Misuse
from coord.workers.jobs.fields.depth import (
    DEPTH_MAX,
    TOO_DEEP,
    check_depth,
)
from coord.workers.jobs.job import JobId
from coord.workers.values.pydantic_types import (
    dump_custom_type,
    is_of_pydantic,
    plain_form,
    remove_omitted_fields,
    validator_of,
)
lazy from coord.workers.values.excluded_fields import (
    exclusions_of,
    list_open_fields,
    remove_excluded_fields,
)

MAPPINGS = (dict, frozendict)
_BYTES = (bytes, bytearray, memoryview)
_CONTAINER_TYPES = frozenset({list, tuple, dict})
_DENOMINATOR_MAX = 10**6
_TIME_TYPES = (datetime, date, time, timedelta)


def to_plain(value: object) -> object:
    """Return a value in plain form, without the fields that its classes exclude.

    Raises:
        TypeError, ValueError, OverflowError, RecursionError: the value has no plain form.
            The value's own code, such as a property, may raise any other exception.
    """
    plain = msgspec.to_builtins(value, builtin_types=_BYTES, enc_hook=_encode_custom_type)
    if "pydantic" in sys.modules:
        remove_excluded_fields(value, plain)
    return plain


def to_checked_plain(value: object) -> object:
    """Like `to_plain`, for a value that enters coord; raise ValueError if it is too deep."""
    try:
        plain = to_plain(value)
    except RecursionError:
        raise ValueError(TOO_DEEP) from None
    level = [plain]
    for _ in range(DEPTH_MAX):  # a shortcut, which is safe because a new plain form has no aliases
        if not (level := gc.get_referents(*level)):
            return plain
    check_depth(plain)
    return plain


def from_plain(plain: object, kind: Any, *, strict: bool = True) -> Any:
    """Convert a value from plain form to the annotated type.

    Args:
        plain: the value in plain form.
        kind: the annotation.
        strict: whether to refuse texts where a number is expected.

    Raises:
        msgspec.ValidationError: the value does not match.
    """
    if validator := validator_of(kind):
        return validator.validated(plain)
    return msgspec.convert(
        plain, kind, strict=strict, builtin_types=_BYTES, dec_hook=decode_custom_type
    )


@functools.lru_cache(1024)
def is_converted_type(cls: type) -> bool:
    """Tell whether a class is converted by Pydantic within a model, and by coord elsewhere."""
    is_time_subclass = issubclass(cls, _TIME_TYPES) and cls not in _TIME_TYPES
    return is_time_subclass or issubclass(cls, deque | ZoneInfo) or _is_address_type(cls)


def is_dumped_by_pydantic(field_value: object) -> bool:
    """Tell whether the plain form of a model's field comes from the model's serializer."""
    try:
        _to_plain_in_model(field_value)
    except TypeError:
        return True
    return False


def _is_address_type(cls: type) -> bool:
    return any(base.__module__ == "ipaddress" for base in cls.__mro__)


def _to_plain_in_model(value: object) -> object:
    """Like `to_plain`, without the converted types. Stored keys have Pydantic's form of these."""
    return msgspec.to_builtins(value, builtin_types=_BYTES, enc_hook=_encode_in_model)


def _to_plain_in_open_model(value: object) -> object:
    plain = _to_plain_in_model(value)
    remove_excluded_fields(value, plain)
    return plain


def _encode_custom_type(instance: object) -> object:
    """Convert an object that msgspec does not support to plain form, or raise TypeError."""
    cls: type = type(instance)
    if not is_converted_type(cls):
        return _encode_in_model(instance)
    if isinstance(instance, deque):
        return list(instance)
    if isinstance(instance, _TIME_TYPES):
        return _to_builtin_time(instance)
    if isinstance(instance, ZoneInfo) and not instance.key:
        raise TypeError("a ZoneInfo from a file has no name")
    return str(instance)


def _to_builtin_time(value: date | time | timedelta) -> object:
    """Return an object of a subclass, as in pandas and Pendulum, as one of its built-in class."""
    if getattr(value, "nanosecond", 0) or getattr(value, "nanoseconds", 0):  # also NaT
        raise ValueError(f"{value!r} is not a time in whole microseconds; round it, or use None")
    if isinstance(value, datetime):
        return datetime.combine(datetime.date(value), datetime.timetz(value))
    if isinstance(value, date):
        return date(value.year, value.month, value.day)
    if isinstance(value, time):
        return datetime.combine(date.min, value).timetz()
    return timedelta.__add__(timedelta(), value)


def _from_builtin_time(value: Any, cls: Any) -> object:
    """Reverse `_to_builtin_time`."""
    if isinstance(value, timedelta):
        return cls(days=value.days, seconds=value.seconds, microseconds=value.microseconds)
    day = (value.year, value.month, value.day) if isinstance(value, date) else ()
    if type(value) is date:
        return cls(*day)
    return cls(*day, value.hour, value.minute, value.second, value.microsecond, tzinfo=value.tzinfo)


@functools.lru_cache(1024)
def _choose_model_encoder(cls: type) -> Callable[[object], object]:
    """Return the function that converts an object of Pydantic; most have nothing to exclude."""
    is_model = hasattr(cls, "model_construct")
    is_open = not is_model or list_open_fields(cls)
    encode = functools.partial(
        plain_form,
        to_plain=_to_plain_in_open_model if is_open else _to_plain_in_model,
        dump_custom=dump_custom_type,
    )

    def encode_with_conditions(model: object) -> object:
        plain = encode(model)
        remove_omitted_fields(model, plain)
        return plain

    return encode_with_conditions if is_model and exclusions_of(cls) else encode


def _encode_in_model(instance: Any) -> object:
    if is_of_pydantic(type(instance)) and not isinstance(instance, str | PurePath):
        cls: type = type(instance)
        return _choose_model_encoder(cls)(instance)
    if getattr(instance, "ndim", 0) and hasattr(instance, "tolist"):
        index_type = getattr(getattr(instance, "index", None), "dtype", None)
        if index_type is not None and index_type.kind not in "iu":  # labels, as in pandas
            name = type(instance).__name__
            raise TypeError(f"a {name} would lose its index; use its to_dict() or tolist()")
    return _encode_for_digest(instance)


def to_digest_form(value: object) -> object:
    """Return the plain form by which journals identify a value; raise TypeError if it has none.

    Waiting jobs depend on this form, so it does not learn new types as `to_plain` does.
    """
    return msgspec.to_builtins(value, builtin_types=_BYTES, enc_hook=_encode_for_digest)


def _encode_for_digest(instance: object) -> object:
    if isinstance(instance, PurePath):
        return str(instance)
    if isinstance(instance, str):
        return str.__str__(instance)
    if is_of_pydantic(type(instance)):
        return plain_form(instance, to_digest_form)
    if getattr(instance, "ndim", 0) and callable(tolist := getattr(instance, "tolist", None)):
        return tolist()  # an array of numpy or a similar library
    number = _to_builtin_number(instance)
    if number is None:
        raise TypeError(f"Encoding objects of type {type(instance).__qualname__} is unsupported")
    return number


def sort_sets(value: Any, plain: Any, *, sorts_numbers: bool) -> bool:
    """Sort the lists in a plain form that stand for sets, so that equal sets give equal keys.

    Return whether there is a set of numbers or UUIDs, which 0.7.0 did not sort.
    """
    if type(plain) not in _CONTAINER_TYPES:
        return False
    has_numbers = False
    parts = plain.values() if type(plain) is dict else plain
    if not _CONTAINER_TYPES.isdisjoint(map(type, parts)) and _may_hold_sets(parts):
        for original_part, part in zip(_get_original_parts(value, plain), parts, strict=False):
            has_numbers |= sort_sets(original_part, part, sorts_numbers=sorts_numbers)
    if type(value) not in (set, frozenset) or type(plain) is not list:
        return has_numbers
    if _has_unstable_hash(value):
        plain.sort(key=lambda item: (str(item), type(item).__name__))
        return has_numbers
    if sorts_numbers:  # by value, which is the order that most small sets have always had
        plain.sort(key=lambda item: (0, item) if isinstance(item, int | float) else (1, str(item)))
    return True


def _may_hold_sets(parts: Iterable[Any]) -> bool:
    """Return False for a list of flat objects, which is faster than visiting each."""
    if {*map(type, parts)} != {dict}:
        return True
    return not _CONTAINER_TYPES.isdisjoint(map(type, chain.from_iterable(map(dict.values, parts))))


def _get_original_parts(value: Any, plain: Any) -> Iterable[object]:
    """Return the elements or fields of `value` that correspond to the parts of `plain`."""
    if isinstance(value, MAPPINGS):
        return map(value.get, plain)
    if isinstance(value, list | tuple | set | frozenset | deque):
        return value
    return [getattr(value, str(name), None) for name in plain] if type(plain) is dict else ()


def _has_unstable_hash(value: object) -> bool:
    """Tell whether the hash of a value, or of one of its items, may differ between processes."""
    if isinstance(value, tuple | set | frozenset):
        return any(map(_has_unstable_hash, value))
    return not isinstance(value, Number | UUID)


def _to_builtin_number(candidate: object) -> object:
    """Return a number of any library as one of Python's own types; None if it is not a number."""
    shape = getattr(candidate, "shape", None)
    get_scalar = getattr(candidate, "item", None)
    if shape is not None and callable(get_scalar):  # numpy arrays and similar types
        scalar = get_scalar() if shape == () else None
        if type(scalar) is not type(candidate):
            return scalar
    try:
        return int(operator.index(candidate))  # type: ignore[arg-type]
    except TypeError:
        is_real = isinstance(candidate, Real) or hasattr(type(candidate), "__float__")
        return float(candidate) if is_real else None  # type: ignore[arg-type]


def decode_custom_type(kind: Any, plain: object) -> object:
    """Create a value of a class that msgspec does not support."""
    target_class = typing.get_origin(kind) or kind
    if isinstance(plain, target_class):
        return plain
    if validator := validator_of(kind):
        return validator.validated(plain)
    if target_class is JobId:
        return _parse_job_id(plain)
    if base := next((cls for cls in _TIME_TYPES if issubclass(target_class, cls)), None):
        return _from_builtin_time(from_plain(plain, base), target_class)
    if builtin := builtin_container_of(kind):
        return target_class(from_plain(plain, builtin))
    if isinstance(plain, str) and (parse := _find_parser(target_class)):
        return parse(plain)
    if isinstance(plain, (int, float)):
        if target_class is Fraction:
            return _to_simplest_fraction(plain)
        if hasattr(target_class, "__index__") or hasattr(target_class, "__float__"):
            number = target_class(plain)
            if number == plain:
                return number
    name = getattr(target_class, "__name__", target_class)
    raise ValueError(f"Expected `{name}`, got `{type(plain).__name__}`")


def builtin_container_of(kind: Any) -> Any:
    """Return `list[X]` for `deque[X]`, and likewise a dict for a counter; None for other types."""
    cls = typing.get_origin(kind) or kind
    first, second, *_ = *typing.get_args(kind), Any, Any
    if cls is deque:
        return list.__class_getitem__(first)
    return dict.__class_getitem__((first, second)) if cls in (Counter, OrderedDict) else None


def _find_parser(cls: Any) -> Callable[[str], object] | None:
    """Return the function that creates an object from its text; None if it is not stored so."""
    if cls is os.PathLike:
        return Path
    if cls is ZoneInfo:
        return _find_zone
    return cls if issubclass(cls, str | PurePath) or _is_address_type(cls) else None


def _find_zone(name: str) -> ZoneInfo:
    try:
        return ZoneInfo(name)
    except KeyError, OSError:
        raise ValueError(f"unknown time zone {name!r:.100}") from None


def _parse_job_id(plain: object) -> JobId:
    if isinstance(plain, dict):  # as older versions store it
        plain = f"{plain.get('queue')}:{plain.get('item')}"
    try:
        return JobId.parse(str(plain))
    except Misuse as error:
        raise ValueError(str(error)) from None


def _to_simplest_fraction(number: float) -> Fraction:
    """Return the simplest fraction for a float, such as 1/3 for the float closest to it."""
    approximation = Fraction(number).limit_denominator(_DENOMINATOR_MAX)
    return (
        approximation
        if approximation == number or float(approximation) == number
        else Fraction(number)
    )
