"""Reads JSON, YAML and TOML into the same plain values; errors name the place.

In all three, what JSON does not accept as a number, true, false or null is text: `no`, `on`,
2026-11-22, 007.
"""

import json
import re
import tomllib
from collections.abc import Callable
from pathlib import PurePath
from typing import Any, NoReturn

import msgspec

from coord.cli.jobs.yaml_text import parse_yaml
from coord.errors import ErrorCode, Misuse
from coord.process.text_files import STDIN, read_text_file, read_text_input

BYTES_MAX = 256 * 1024 * 1024
_ENDINGS = {".json": "JSON", ".yaml": "YAML", ".yml": "YAML", ".toml": "TOML"}
_JSON_BEGINS = re.compile(r"\s*(\{|//|/\*)")
_TOML_BEGINS = re.compile(r"""(\s*(#.*)?\n)*\s*(\[|[\w."' -]+=)""")


def read_data(source: str) -> object:
    """Return the contents of a file; "-" is standard input.

    The format follows from the file extension, else from the first line.

    Raises:
        Misuse: it cannot be read or has none of the three formats; the message names the file,
            cause and line.
    """
    if source == "-":
        return parse_data(read_text_input(), STDIN)
    return parse_data(read_text_file(source, BYTES_MAX), source)


def parse_data(text: str, source: str) -> object:
    """Parse a text; see `read_data`."""
    return _parse(text, source, _ENDINGS.get(PurePath(source).suffix.lower()) or _looks_like(text))


def parse_json(text: str, source: str) -> object:
    """Parse a JSON text; see `read_data`."""
    return _parse(text.removeprefix("\ufeff"), source, "JSON")


def _parse(text: str, source: str, form: str) -> object:
    parse: Callable[[str], object] = {"JSON": _json, "YAML": parse_yaml, "TOML": _toml}[form]
    try:
        return parse(text)
    except RecursionError:
        cause = "lists or objects are nested too deeply"
    except ValueError as error:
        cause = str(error)
    raise Misuse(f"{source} is not {form}: {cause}", ErrorCode.INVALID_OPTION)


def _looks_like(text: str) -> str:
    if _JSON_BEGINS.match(text):
        return "JSON"
    return "TOML" if _TOML_BEGINS.match(text) else "YAML"


def _json(text: str) -> object:
    try:
        return json.loads(text, object_pairs_hook=_each_once, parse_constant=_no_number)
    except json.JSONDecodeError as error:
        place = f"line {error.lineno}, column {error.colno}"
        raise ValueError(f"{_json_cause(error)} ({place})") from None


def _json_cause(error: json.JSONDecodeError) -> str:
    """Describe the error; the parser's own message only says what it expected."""
    before, rest = error.doc[: error.pos].rstrip(), error.doc[error.pos :].lstrip()
    if rest.startswith(("//", "/*", "#")):
        return "comments are not allowed in JSON"
    after_comma = rest[1:].lstrip() if rest.startswith(",") else rest if before[-1:] == "," else ""
    if after_comma.startswith(("]", "}")):
        return "a trailing comma"
    found = repr(error.doc[error.pos]) if error.pos < len(error.doc) else "the end of the text"
    return f"{error.msg.removesuffix(' at')}, found {found}"


def _each_once(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        names = [name for name, _ in pairs]
        twice = next(name for name in names if names.count(name) > 1)
        raise ValueError(f"{twice!r} is given twice in one object")
    return found


def _no_number(word: str) -> NoReturn:
    raise ValueError(f"{word} is not a number")


def _toml(text: str) -> object:
    # Dates become text, as in the other two formats.
    return msgspec.to_builtins(tomllib.loads(text))
