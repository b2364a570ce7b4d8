"""The files in the shared directory that jobs pass to each other: file lists, and words.

The store contains only the names of these files, however large the corpus is.
"""

import os
import zlib
from pathlib import Path

import msgspec

from coord.demo.corpus import NotText, Reason, read_text
from coord.demo.keys import Root
from coord.demo.words import words_of


class ParsedFile(msgspec.Struct, frozen=True, array_like=True):
    """One file of a partial: its words, separated by spaces, and its compressed text."""

    path: str
    words: str
    text: bytes = b""


class LeftOut(msgspec.Struct, frozen=True):
    """A file that is not in the index, and why."""

    path: str
    reason: Reason
    detail: str = ""


class Parsed(msgspec.Struct, frozen=True, array_like=True):
    """The result of one batch."""

    files: list[ParsedFile]
    left_out: list[LeftOut] = []


def write_list(path: Path, files: list[str]) -> None:
    """Write file names, which may contain any bytes."""
    path.write_bytes(msgspec.msgpack.encode([os.fsencode(file) for file in files]))


def read_list(path: Path) -> list[str]:
    """Read file names."""
    return [
        os.fsdecode(file) for file in msgspec.msgpack.decode(path.read_bytes(), type=list[bytes])
    ]


def write_partial(path: Path, parsed: Parsed) -> None:
    """Write the result of a batch; the same files always give the same bytes."""
    path.write_bytes(msgspec.msgpack.encode(parsed))


def read_partial(path: Path) -> Parsed:
    """Read the result of a batch."""
    return msgspec.msgpack.decode(path.read_bytes(), type=Parsed)


def as_shown(file: str) -> str:
    """Return the name of a file as text, with bytes that are not UTF-8 escaped."""
    return os.fsencode(file).decode(errors="backslashreplace")


def parse_file(root: Root, file: str) -> ParsedFile | LeftOut:
    """Read one file of a root."""
    name = as_shown(f"{root.name}/{file}" if root.name else file)
    try:
        text = read_text(Path(root.path, file))
    except NotText as error:
        return LeftOut(name, error.reason, error.detail)
    return ParsedFile(name, words_of(text), zlib.compress(text.encode(), zlib.Z_BEST_SPEED))
