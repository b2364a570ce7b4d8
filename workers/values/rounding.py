"""Finds the numbers that lose digits when JSON, YAML or TOML is parsed, which makes them floats.

An unquoted number with a fraction is read as a float, which keeps at least 15 digits and drops
trailing zeros. If that would change the value, the call is rejected for a `Decimal` parameter. For
any other or unknown type, and in signals, answers and run parameters, the number is rounded with a
warning. Console forms reject it for every type.
"""

import re
from collections.abc import Iterator
from decimal import Decimal

_TEXT_OR_FLOAT = re.compile(
    r"""
    " (?: [^"\\\n] | \\. )*+ "?
    | (?<![\w.']) ( -? \d[\d_]*+ (?=[.eE]) (?: \.[\d_]++ )? (?: [eE][-+]?\d{1,9} )? ) (?![\w.])
    """,
    re.VERBOSE | re.ASCII,
)


def rounded_numbers(source: str) -> dict[float, str]:
    """Find the numbers in a text that lose digits as floats; map each float to its literal."""
    literals = (
        literal.replace("_", "") for literal in set(_TEXT_OR_FLOAT.findall(source)) if literal
    )
    return {
        float(literal): literal
        for literal in literals
        if Decimal(repr(float(literal))) != Decimal(literal)
    }


def rounding_warning(source: str) -> str:
    """Return a warning if a float cannot hold some number in a text; else ""."""
    if not (numbers := rounded_numbers(source)):
        return ""
    number, written = min(numbers.items())
    return f"the number {written:.50} is rounded to {number!r}; for a Decimal, put it in quotes"


def leaves(plain: object) -> Iterator[object]:
    """Yield the scalar values within nested dicts, lists and tuples."""
    if isinstance(plain, dict | list | tuple):
        for element in plain.values() if isinstance(plain, dict) else plain:
            yield from leaves(element)
    else:
        yield plain
