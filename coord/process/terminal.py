"""Keeps control codes in users' text from acting on a terminal. Pipes get the original."""

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO, Any, TextIO

_C0 = r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]|\r(?!\n)"
_CONTROLS = re.compile(_C0 + r"|[\x80-\x9f]")
_ENCODED_CONTROLS = re.compile(_C0.encode() + rb"|\xc2[\x80-\x9f]")


def escaped(text: str) -> str:
    r"""Return text with control codes written out, as in `\x1b`; tabs and line ends stay."""
    return _CONTROLS.sub(lambda match: f"\\x{ord(match[0]):02x}", text)


def escaped_for(stream: IO[Any] | None, data: bytes) -> bytes:
    """Return UTF-8 to write to a stream: as `escaped` does if that is a terminal."""
    if not _is_terminal(stream):
        return data
    return _ENCODED_CONTROLS.sub(lambda match: b"\\x%02x" % match[0][-1], data)


class _EscapingStream:
    def __init__(self, stream: TextIO) -> None:
        self.unescaped = stream

    def write(self, text: str) -> int:
        self.unescaped.write(escaped(text))
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.unescaped, name)


@contextmanager
def escaping_output() -> Iterator[None]:
    """Escape all text that is written to standard output and error, where they are terminals."""
    before = sys.stdout, sys.stderr
    sys.stdout, sys.stderr = (
        _EscapingStream(stream) if _is_terminal(stream) else stream for stream in before
    )
    try:
        yield
    finally:
        sys.stdout, sys.stderr = before


def unescaped(stream: TextIO) -> TextIO:
    """Return the stream for a program's own control codes."""
    return getattr(stream, "unescaped", stream)


def clear_screen() -> None:
    """Clear the terminal of standard output, and move to its top."""
    print("\x1b[2J\x1b[1;1H", end="", file=unescaped(sys.stdout), flush=True)


def _is_terminal(stream: IO[Any] | None) -> bool:
    return stream is not None and not stream.closed and stream.isatty()
