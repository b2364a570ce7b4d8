"""Converts values to plain form for sending and storing, and back to their annotated types.

Plain form contains only what JSON or msgpack can represent. These types can be restored: those that
msgspec supports (dataclasses, attrs classes, structs, enums, dates, containers), types of Pydantic,
paths, numbers of any library, and subclasses of str, int and float.
"""

import operator
import os
import typing
from fractions import Fraction
from numbers import Real
from pathlib import Path, PurePath
from typing import Any

import msgspec

from coord.errors import Misuse
from coord.workers.app.pydantic_types import is_of_pydantic, plain_form, validator_of
from coord.workers.model.job import JobId

_BYTES = (bytes, bytearray, memoryview)
_DENOMINATOR_MAX = 10**6


def to_plain(value: object) -> object:
    """Return a value in plain form.

    Raises:
        TypeError, ValueError, OverflowError, RecursionError: it has none. Code of the value, such
            as a property, may raise any other exception.
    """
    return msgspec.to_builtins(value, builtin_types=_BYTES, enc_hook=_plain)


def from_plain(plain: object, kind: Any, *, strict: bool = True) -> Any:
    """Return a value of the annotated type.

    Args:
        plain: the value in plain form.
        kind: the annotation.
        strict: whether to refuse texts where a number is expected.

    Raises:
        msgspec.ValidationError: the value does not match.
    """
    if validator := validator_of(kind):
        return validator.validated(plain)
    return msgspec.convert(plain, kind, strict=strict, builtin_types=_BYTES, dec_hook=_real)


def _plain(found: object) -> object:
    if isinstance(found, PurePath):
        return str(found)
    if isinstance(found, str):
        return str.__str__(found)
    if is_of_pydantic(type(found)):
        return plain_form(found, to_plain)
    number = _number(found)
    if number is None:
        raise TypeError(f"Encoding objects of type {type(found).__qualname__} is unsupported")
    return number


def _number(found: object) -> object:
    """Return a number of any library as one of Python's own types; None if it is not a number."""
    shape, item = getattr(found, "shape", None), getattr(found, "item", None)
    if shape is not None and callable(item):  # numpy arrays and similar types
        inner = item() if shape == () else None
        if type(inner) is not type(found):
            return inner
    try:
        return int(operator.index(found))  # type: ignore[arg-type]
    except TypeError:
        is_real = isinstance(found, Real) or hasattr(type(found), "__float__")
        return float(found) if is_real else None  # type: ignore[arg-type]


def _real(kind: Any, plain: object) -> object:
    """Create a value of a class that msgspec does not support."""
    wanted = typing.get_origin(kind) or kind
    if isinstance(plain, wanted):
        return plain
    if validator := validator_of(kind):
        return validator.validated(plain)
    if wanted is JobId:
        return _job_id(plain)
    if isinstance(plain, str):
        if wanted is os.PathLike:
            return Path(plain)
        if issubclass(wanted, (str, PurePath)):
            return wanted(plain)
    if isinstance(plain, (int, float)):
        if wanted is Fraction:
            return _simplest(plain)
        if hasattr(wanted, "__index__") or hasattr(wanted, "__float__"):
            made = wanted(plain)
            if made == plain:
                return made
    name = getattr(wanted, "__name__", wanted)
    raise ValueError(f"Expected `{name}`, got `{type(plain).__name__}`")


def _job_id(plain: object) -> JobId:
    if isinstance(plain, dict):  # as older versions store it
        plain = f"{plain.get('queue')}:{plain.get('item')}"
    try:
        return JobId.parse(str(plain))
    except Misuse as error:
        raise ValueError(str(error)) from None


def _simplest(number: float) -> Fraction:
    """Return the simplest fraction for a float, such as 1/3 for the float closest to it."""
    near = Fraction(number).limit_denominator(_DENOMINATOR_MAX)
    return near if near == number or float(near) == number else Fraction(number)
