"""The readable outline that is stored before an encoded error.

An outline is a traceback with only the innermost frame and the class of the exception, so errors
are shown and grouped like any others. The statement and the error codes may contain secrets. A
keyed hash replaces them, which still keeps different errors of one function apart.
"""

import hashlib
import re
import traceback
from collections.abc import Callable
from pathlib import PurePath

from coord.workers.jobs.fields.encoded import START
from coord.workers.jobs.lifecycle.error_kinds import class_and_codes, kind_of_error

_HEADING = "Traceback (most recent call last):"
_OUTLINE = re.compile(
    rf"{re.escape(_HEADING)}\n  File .*\n    \(hidden statement \w+\)\n.*?: (?={re.escape(START)})"
)
_HASH_CHARS = 8


def outline_of(error: BaseException, text: str, fingerprint: Callable[[bytes], bytes]) -> str:
    """Return the outline of an error whose full text is `text`; "" if it was never raised."""
    frames = list(traceback.walk_tb(error.__traceback__))
    if not frames:
        return ""
    frame, line = frames[-1]
    kind = kind_of_error("", text)
    _, *codes = class_and_codes(kind.text)
    digest = hashlib.sha256(fingerprint(repr((kind.origin, codes)).encode())).hexdigest()
    return (
        f"{_HEADING}\n"
        f'  File "{PurePath(frame.f_code.co_filename).name}", line {line}, '
        f"in {frame.f_code.co_name}\n"
        f"    (hidden statement {digest[:_HASH_CHARS]})\n"
        f"{type(error).__name__}: "
    )


def without_outlines(text: str) -> str:
    """Remove the outline before each encoded error in a text."""
    return _OUTLINE.sub("", text)
