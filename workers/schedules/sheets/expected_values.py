"""Says in plain words what a cell must contain. Pure functions."""

import re
from enum import Enum

from coord.errors import Misuse
from coord.workers.functions.catalog import guess
from coord.workers.functions.shapes import shape_of


def check_setting_cell(text: str, kind: object) -> None:
    """Like `check_cell`, for the type of a setting."""
    if isinstance(kind, type) and issubclass(kind, Enum):
        check_cell(text, ["literal", *(member.value for member in kind)])
    check_cell(text, shape_of(kind))


def check_cell(text: str, shape: object) -> None:
    """Raise Misuse if a text evidently does not have a shape; the message says what is allowed."""
    if expected := _unmet_expectation(text, shape):
        raise Misuse(f"{text!r:.50} is not allowed; enter {expected}")


def spell_as_declared(text: str, shape: object) -> str:
    """Return the only allowed value that a text spells, as "New customers" does "new-customers".

    Any other text is returned unchanged.
    """
    if not _unmet_expectation(text, shape):
        return text
    similar = [value for value in _allowed_texts(shape) if _words(value) == _words(text)]
    return similar[0] if len(similar) == 1 else text


def _allowed_texts(shape: object) -> set[str]:
    match shape:
        case ["union", *members]:
            return {*_allowed_texts(member) for member in members}
        case ["literal", *values]:
            return {value for value in values if isinstance(value, str)}
    return set()


def _words(text: str) -> list[str]:
    return re.split(r"[\s_-]+", text.casefold())


def _unmet_expectation(text: str, shape: object) -> str:
    """Describe the values of a shape; "" if the text may be one of them."""
    match shape:
        case ["union", *members]:
            unmet = [_unmet_expectation(text, member) for member in members if member != "NoneType"]
            return ", or ".join(unmet) if all(unmet) else ""
        case ["literal", *values] if text not in values and guess(text) not in values:
            return f"one of {', '.join(map(str, values))}"
        case "int" if (number := _number(text)) is None or not number.is_integer():
            return "a whole number"
        case "float" | "Decimal" if _number(text) is None:
            return "a number"
        case ["list", *_] if not isinstance(guess(text), list):
            return 'a list in square brackets, such as [1, 2] or ["a", "b"]'
        case ["dict" | "object", *_] if not isinstance(guess(text), dict):
            return 'names and values in curly brackets, such as {"a": 1}'
    return ""


def _number(text: str) -> float | None:
    try:
        return float(text)
    except ValueError:
        return None
