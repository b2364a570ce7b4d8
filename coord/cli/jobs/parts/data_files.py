"""Reads and writes JSON, YAML and TOML as the same plain values; errors name the place.

In all three, what JSON does not accept as a number, true, false or null is text: `no`, `on`,
2026-11-22, 007.

YAML also accepts `True`, `TRUE`, `~` and an empty value. Its anchors and merge keys may expand to
10,000,000 values in total. The dates and times of TOML are text. The same name twice in one object
is rejected, and so are comments and trailing commas in JSON.
"""

import json
import re
import tomllib
from collections.abc import Callable
from pathlib import PurePath
from typing import Any, NoReturn, Self

import msgspec
from attrs import frozen
lazy import tomlkit

from coord.cli.jobs.parts.data_lines import DataPath, line_of_fault
from coord.cli.jobs.parts.yaml_text import parse_yaml, yaml_text
from coord.errors import Misuse
from coord.process.text_files import STDIN, read_text_file, read_text_input
from coord.workers.jobs.fields.depth import (
    DOCUMENT_DEPTH_MAX,
    TOO_DEEP,
    check_depth,
)
from coord.workers.reconcile.merge import same

BYTES_MAX = 256 * 1024 * 1024
_ENDINGS = {".json": "JSON", ".yaml": "YAML", ".yml": "YAML", ".toml": "TOML"}
_JSON_BEGINS = re.compile(r"\s*(\{|//|/\*)")
_JSON_TOKEN = re.compile(r'("(?:[^"\\]|\\.)*+")(\s*:)?|[{}]|NaN|Infinity')
_TOML_BEGINS = re.compile(r"""(\s*(#.*)?\n)*\s*(\[|[\w."' -]+=)""")


def read_data(source: str) -> object:
    """Return the contents of a file; "-" is standard input.

    The format follows from the file extension, else from the first line.

    Raises:
        Misuse: it cannot be read or has none of the three formats; the message names the file,
            cause and line.
    """
    return DataFile.read(source).data


@frozen
class DataFile:
    """A file that has been read, and can tell where a part of its data stands."""

    name: str
    text: str
    data: object

    @classmethod
    def read(cls, source: str) -> Self:
        """Read a file; see `read_data`."""
        name = STDIN if source == "-" else source
        text = read_text_input() if source == "-" else read_text_file(source, BYTES_MAX)
        return cls(name, text, parse_data(text, name))

    def line_of(self, fault: str, entry: DataPath = ()) -> int:
        """Return the line that the message of a fault in an entry is about."""
        return line_of_fault(self.text, form_of(self.name, self.text), self.data, entry, fault)


def form_of(source: str, text: str) -> str:
    """Return "JSON", "YAML" or "TOML", by the extension of a file, else by its first line."""
    return _ENDINGS.get(PurePath(source).suffix.lower()) or _looks_like(text)


def parse_data(text: str, source: str) -> object:
    """Parse a text; see `read_data`."""
    form = form_of(source, text)
    if form == "TOML" and not text.strip():  # valid, but more likely a redirection that failed
        raise Misuse(f"{source} is empty")
    return _parse(text, source, form)


def data_text(data: dict[str, Any], form: str) -> str:
    """Return plain data as the text of a file that reads back the same.

    Raises:
        Misuse: the format cannot express a value, such as bytes in JSON or null in TOML.
    """
    write: dict[str, Callable[[Any], str]] = {
        "JSON": _json_text,
        "YAML": yaml_text,
        "TOML": _toml_text,
    }
    try:
        text = write[form](data)
        if same(_load(text, form), data):
            return text
        cause = "the value would change when read back"
    except (TypeError, ValueError) as error:
        cause = str(error)
    raise Misuse(f"{form} cannot represent one of the values ({cause}); use YAML")


def _json_text(data: object) -> str:
    return json.dumps(data, ensure_ascii=False, indent=2) + "\n"


def _toml_text(data: dict[str, Any]) -> str:
    return tomlkit.dumps(data)


def parse_json(text: str, source: str) -> object:
    """Parse a JSON text; see `read_data`."""
    return _parse(text.removeprefix("\ufeff"), source, "JSON")


def _parse(text: str, source: str, form: str) -> object:
    try:
        return _load(text, form)
    except ValueError as error:
        raise Misuse(f"{source} is not {form}: {error}") from None


def _load(text: str, form: str) -> object:
    parse: Callable[[str], object] = {"JSON": _json, "YAML": parse_yaml, "TOML": _toml}[form]
    try:
        data = parse(text)
    except RecursionError:
        raise ValueError(TOO_DEEP) from None
    check_depth(data, DOCUMENT_DEPTH_MAX)
    return data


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
    except ValueError as error:  # from the two hooks, which are not told where they are
        raise ValueError(f"{error} (line {_first_faulty_line(text)})") from None


def _first_faulty_line(text: str) -> int:
    """Return the first line of a JSON text with NaN, Infinity, or a name that its object has."""
    objects: list[set[str]] = []
    for token in _JSON_TOKEN.finditer(text):
        name = json.loads(token[1]) if token[2] else None
        if token[0] in ("NaN", "Infinity") or (name is not None and name in objects[-1]):
            return text.count("\n", 0, token.start()) + 1
        if name is not None:
            objects[-1].add(name)
        elif token[0] == "{":
            objects.append(set())
        elif token[0] == "}":
            objects.pop()
    return 1


def _json_cause(error: json.JSONDecodeError) -> str:
    """Describe the error; the parser's own message only says what it expected."""
    before = error.doc[: error.pos].rstrip()
    rest = error.doc[error.pos :].lstrip()
    if rest.startswith(("//", "/*", "#")):
        return "comments are not allowed in JSON"
    after_comma = rest[1:].lstrip() if rest.startswith(",") else rest if before[-1:] == "," else ""
    if after_comma.startswith(("]", "}")):
        return "a trailing comma"
    unexpected_text = (
        repr(error.doc[error.pos]) if error.pos < len(error.doc) else "the end of the text"
    )
    return f"{error.msg.removesuffix(' at')}, found {unexpected_text}"


def _each_once(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    mapping = dict(pairs)
    if len(mapping) < len(pairs):
        names = [name for name, _ in pairs]
        twice = next(name for name in names if names.count(name) > 1)
        raise ValueError(f"{twice!r} is given twice in one object")
    return mapping


def _no_number(word: str) -> NoReturn:
    raise ValueError(f"{word} is not a number")


def _toml(text: str) -> object:
    # Dates become text, as in the other two formats.
    return msgspec.to_builtins(tomllib.loads(text))
