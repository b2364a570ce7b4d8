r"""The names of limits, which can be made of any text, such as the name of a tenant.

A name is the text itself, except for characters that have a meaning in keys, patterns or templates,
or that cannot be seen or told apart: these are written as in Python, ``\x2f`` for a slash. A text
that is empty or too long is cut and ends in ``\#`` and a hash of the whole. Different texts thus
have different names, and every name is safe to print.

Names are stored, so the name of a text must never change.
"""

import hashlib
import re

from coord.errors import ErrorCode, error_from
from coord.workers.jobs.fields.names import BUILT_IN_LIMITS

LIMIT_BYTES_MAX = 200  # of a name in UTF-8
HEAD_BYTES_MAX = 160  # of a longer one, before its hash
QUEUE = "queue."
PATTERN_DOTS_MAX = 8  # each pattern that a limit could fit is a condition of its admissions
_HASH_CHARS = 32

# Listed here, because what `str.isprintable` says depends on the version of Python.
_SPECIAL = (
    r"/*{}"
    r"\x00-\x1f\x7f-\xa0\xad"  # controls, the no-break space and the soft hyphen
    r"\u0300-\u036f"  # accents that would look like a composed letter
    r"\u061c\u1680\u180e\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000\ufeff"  # blanks, directions
    r"\ud800-\udfff\ufff9-\uffff"
)
_CODE = r"x[0-9a-f]{2}|u[0-9a-f]{4}"
_HASH = rf"#[0-9a-f]{{{_HASH_CHARS}}}"
_TO_ESCAPE = re.compile(rf"[{_SPECIAL}]|\A | \Z|\\(?={_CODE}|{_HASH})")
_ESCAPABLE = re.compile(rf"[{_SPECIAL} \\]")
_ESCAPE = re.compile(rf"\\(?:{_CODE})")
_HASHED = re.compile(rf"(.*)(\\{_HASH})", re.DOTALL)
_USUAL = re.compile(rf"[A-Za-z0-9_.@\-]{{1,{LIMIT_BYTES_MAX}}}")


def name_of_text(text: str) -> str:
    """Return the name of the limit for a text, in which no character has a special meaning."""
    if _USUAL.fullmatch(text):
        return text
    head = text[: LIMIT_BYTES_MAX + 1]
    if text and _size_bytes(head) <= LIMIT_BYTES_MAX:
        return _escaped(text)
    while (excess := _size_bytes(head) - HEAD_BYTES_MAX) > 0:
        head = head[: -max(1, excess // len(r"\u0000"))]
    digest = hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()
    return f"{_escaped(head)}\\#{digest[:_HASH_CHARS]}"


def limit_name(typed: object) -> str:
    """Return the name of a limit, given either that name or the plain text.

    Raises:
        Misuse: it is not a str, or empty.
    """
    if not isinstance(typed, str) or not typed:
        detail = f"limit {typed!r:.200}: must be a non-empty string"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    if "\\" not in typed:
        return name_of_text(typed)
    if hashed := _HASHED.fullmatch(typed):
        head = _unescaped(hashed[1])
        if _size_bytes(head) <= HEAD_BYTES_MAX:
            return _escaped(head) + hashed[2]
    return name_of_text(_unescaped(typed))


def rule_names(limit: str) -> list[str]:
    """Return the names whose rules can apply to a limit; the first that is set does."""
    if limit.startswith((QUEUE, *BUILT_IN_LIMITS)):
        return [limit]
    parts = limit.removesuffix(".*").split(".", PATTERN_DOTS_MAX)
    return [limit, *(".".join([*parts[:count], "*"]) for count in range(len(parts) - 1, 0, -1))]


def check_limit(name: str) -> None:
    """Check the name of a limit that is about to be stored with a job.

    Raises:
        Misuse: it is not in the form of `limit_name`; the message has that form.
    """
    if (proper := limit_name(name)) != name:
        raise error_from(ErrorCode.INVALID_OPTION, f"limit {name!r:.200}: write it as {proper}")


def _escaped(text: str) -> str:
    def escape(found: re.Match[str]) -> str:
        code = ord(found[0])
        return f"\\x{code:02x}" if code <= 0xFF else f"\\u{code:04x}"

    return _TO_ESCAPE.sub(escape, text)


def _unescaped(name: str) -> str:
    r"""Undo `_escaped`; what it never writes, such as the ``\x64`` of a path, is plain text."""

    def unescape(found: re.Match[str]) -> str:
        char = chr(int(found[0][2:], 16))
        return char if _ESCAPABLE.match(char) else found[0]

    return _ESCAPE.sub(unescape, name)


def _size_bytes(text: str) -> int:
    return len(_escaped(text).encode())
