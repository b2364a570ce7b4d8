"""Finds the line of a JSON, YAML or TOML text that a fault in its data belongs to."""

import re
import tomllib
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from typing import Any

import yaml  # type: ignore[import-untyped]

from coord.aliases import alias_of, field_name

DataPath = tuple[str | int, ...]
_PLACE = re.compile(r" - at `\$([^`]*)`")
_STEP = re.compile(r"\.([^.\[]+)|\[(\d+)\]")
_DEPTH_MAX = 3  # of the keys below an entry that a message may name


def line_of_fault(text: str, form: str, data: object, entry: DataPath, message: str) -> int:
    """Return the line of a fault, from 1.

    Args:
        text, form, data: the text, the name of its format, and what it was parsed to.
        entry: leads to the part of the data that was refused.
        message: why. A place as msgspec writes it, and a key or value that it names, lead further.
    """
    place = _PLACE.search(message)
    steps = [key or int(index) for key, index in _STEP.findall(place[1] if place else "")]
    path, part = _follow(data, (*entry, *steps))
    path += _mentioned_key_path(part, _PLACE.sub("", message))
    return _toml_line(text, path) if form == "TOML" else _yaml_line(text, path)


def _follow(data: Any, steps: Sequence[str | int]) -> tuple[DataPath, Any]:
    """Return as much of a path as exists, spelt as in the data, and what it leads to."""
    path: DataPath = ()
    for step in steps:
        if isinstance(data, dict):
            names = (step, alias_of(str(step)))
            keys = [step] if step in data else [key for key in data if field_name(key) in names]
        else:
            keys = [step] if isinstance(data, list) and step in range(len(data)) else []
        if not keys:
            break
        path = (*path, keys[0])
        data = data[keys[0]]
    return path, data


def _mentioned_key_path(part: object, message: str) -> DataPath:
    """Return the path of the key that a message names: in quotes if any, and as early as can be."""
    first_clause = message.partition("; ")[0]
    mentions = []
    for path, value in _keys(part, _DEPTH_MAX):
        key = re.escape(str(path[-1]))
        quoted = f"{key}|{re.escape(value)}" if isinstance(value, str) and value else key
        for rank, pattern in enumerate((rf"['`]({quoted})['`]", rf"\b{key}(_ms)?\b")):
            if match := re.search(pattern, first_clause, re.IGNORECASE):
                mentions.append(((rank, match.start(), len(path)), path))
    return min(mentions, key=lambda mention: mention[0])[1] if mentions else ()


def _keys(part: object, depth: int) -> Iterator[tuple[DataPath, object]]:
    if isinstance(part, dict) and depth:
        for key, value in part.items():
            yield (key,), value
            yield from (((key, *path), inner) for path, inner in _keys(value, depth - 1))


def _yaml_line(text: str, path: DataPath) -> int:
    # JSON is YAML too, but for tabs and characters that YAML does not allow.
    plain = re.sub(r"[\x7f-\x9f\u2028\u2029]", "?", text).replace("\t", " ")
    try:
        node = next(
            document
            for document in yaml.compose_all(plain, yaml.BaseLoader)
            if document.value != ""
        )
    except yaml.YAMLError, StopIteration:
        return 1
    mark = node.start_mark
    for step in path:
        if isinstance(node, yaml.SequenceNode):
            key = node = node.value[step]
        else:
            pairs = [pair for pair in node.value if pair[0].value == str(step)]
            if not pairs:  # it comes from an anchor
                break
            key, node = pairs[0]
        mark = key.start_mark
    return int(mark.line) + 1


def _toml_line(text: str, path: DataPath) -> int:
    """Search for the shortest beginning that has the path, because tomllib tells no places."""
    lines = text.split("\n")

    def has_path(count: int) -> bool:
        for end in range(count, len(lines) + 1):
            try:
                return _follow(tomllib.loads("\n".join([*lines[:end], ""])), path)[0] == path
            except tomllib.TOMLDecodeError:
                continue  # a value goes on in the next line
        return True

    return max(1, bisect_left(range(len(lines)), True, key=has_path))
