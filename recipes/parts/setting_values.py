"""The values of settings: from the text that people type to the declared type, and back."""

import math
from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal
from pathlib import PurePath
from typing import Any

import msgspec

from coord.client import ops
from coord.recipes.parts.decoding import UNREADABLE

_WORDS: dict[str, bool | None] = {
    **dict.fromkeys(("true", "t", "yes", "y", "on", "enabled"), True),
    **dict.fromkeys(("false", "f", "no", "n", "off", "disabled"), False),
    **dict.fromkeys(("none", "null", ""), None),
}


def parse(raw: bytes, kind: Any, default: object = None) -> Any:
    """Return a stored value as `kind`: the first of its interpretations that has that type.

    NaN slips through a check such as `if value > most`, and an infinity makes a timeout endless.
    Each is valid only if `default` has it too, which shows that the program expects it.

    Raises:
        ValueError: it does not have that type; the message says why.
    """
    if kind is bytes:
        return raw
    text = raw.decode()
    if kind is str:
        return text
    errors = []
    for reading in _readings(text):
        try:
            value = msgspec.convert(reading, kind, strict=False, dec_hook=_custom)
        except Exception as error:  # noqa: BLE001 - the checks of a class may raise anything
            errors.append(error)
            continue
        typed = find_not_finite(reading, in_text=True)  # a class may also have them as defaults
        if typed and (unexpected := (typed & find_not_finite(value)) - find_not_finite(default)):
            raise ValueError(f"Expected a finite number, got {min(unexpected)}")
        return value
    first = errors[0]
    why = str(first) if isinstance(first, ValueError) else f"{type(first).__name__}: {first}"
    raise ValueError(why) from first


def to_bytes(value: object) -> bytes:
    """Return a value in its stored form: text and paths as they are, everything else as JSON.

    Raises:
        TypeError: it has no such form.
    """
    if isinstance(value, PurePath):
        value = str(value)
    if isinstance(value, str | bytes):
        return ops.text_bytes(value)
    if isinstance(value, float) and not math.isfinite(value):
        return str(value).encode()
    raw = msgspec.json.encode(value, enc_hook=_plain)
    if lost := find_not_finite(value) - find_not_finite(msgspec.json.decode(raw), in_text=True):
        raise TypeError(f"JSON cannot represent {min(lost)}; write it as text")
    return raw


def find_not_finite(value: object, *, in_text: bool = False) -> set[str]:
    """Return which of "NaN", "inf" and "-inf" a value contains, at any depth."""
    spellings: set[str] = set()
    parts = [msgspec.to_builtins(value, builtin_types=(Decimal,), enc_hook=_fields)]
    while parts:
        part = parts.pop()
        if isinstance(part, dict | list | tuple):
            parts += part.values() if isinstance(part, dict) else part
        elif isinstance(part, float | Decimal) or (in_text and isinstance(part, str)):
            with suppress(ValueError):  # text that is no number
                if not math.isfinite(number := float(part)):
                    spellings.add("NaN" if math.isnan(number) else str(number))
    return spellings


def _fields(value: Any) -> object:
    return value.model_dump() if hasattr(value, "model_dump") else None


def _readings(text: str) -> Iterator[object]:
    """Yield the interpretations of a text: as JSON, as plain text, and as a word like "yes"."""
    try:
        yield msgspec.json.decode(text)
    except UNREADABLE:
        yield text  # for example a date or an address, which people write without quotes
    else:
        if not text.lstrip().startswith(("[", "{", '"')):
            yield text  # a name or a path that looks like a number
    if (word := text.strip().lower()) in _WORDS:
        yield _WORDS[word]


def _custom(kind: Any, value: object) -> object:
    if hasattr(kind, "model_validate_json"):  # Pydantic
        return kind.model_validate_json(msgspec.json.encode(value))
    if isinstance(kind, type) and issubclass(kind, PurePath):
        if not isinstance(value, str) or not value:
            raise ValueError("Expected a path")
        return kind(value)
    raise TypeError(f"a setting cannot have the type {kind!r}")


def _plain(value: Any) -> object:
    if isinstance(value, PurePath):
        return str(value)
    if not hasattr(value, "model_dump_json"):
        raise TypeError(f"a setting cannot have the type {type(value).__name__}")
    text = value.model_dump_json(by_alias=True, round_trip=True)
    if value.model_validate_json(text).model_dump() != value.model_dump():  # secrets become stars
        raise TypeError(f"this {type(value).__name__} changes when it is written as JSON")
    return msgspec.Raw(text)
