"""Reads text files in UTF-8, UTF-16 or UTF-32, with any line endings.

All commands read text files and standard input through this module. Files in other encodings are
refused, because these cannot be recognized reliably; the error names the place.
"""

import os
import sys
from json import detect_encoding

from coord.errors import Misuse
from coord.transport.secret_paths import HIDDEN_PATH, is_evidently_path

STDIN = "standard input"


def read_text_file(path: str, bytes_max: int, *, is_secret: bool = False) -> str:
    r"""Return the text of a file, without its byte-order mark, and with \n as line ending.

    With `is_secret`, errors quote neither the content nor a `path` that may be the secret itself.

    Raises:
        Misuse: it cannot be read, has more than `bytes_max` bytes, or has an unknown encoding; the
            message names the file, cause and place.
    """
    try:
        with open(path, "rb") as file:
            data = file.read(bytes_max + 1)
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        shown = HIDDEN_PATH if is_secret and not is_evidently_path(str(path)) else path
        raise Misuse(f"{shown}: {reason}") from None
    if len(data) > bytes_max:
        raise Misuse(f"{path}: more than {bytes_max} bytes")
    return decode_text(data, path, is_secret=is_secret)


def lasting_path(path: str) -> str:
    """Return the path at which any process can read a file again; "" for a pipe or descriptor."""
    path = os.path.abspath(path)
    is_descriptor = path.startswith(("/dev/stdin", "/dev/fd/", "/proc/"))
    return path if os.path.isfile(path) and not is_descriptor else ""


def read_text_input() -> str:
    """Return the text of standard input; see `read_text_file`."""
    return decode_text(sys.stdin.buffer.read(), STDIN)


def read_input_lines() -> list[bytes]:
    """Return the lines of standard input; UTF-16 and UTF-32 are converted to UTF-8."""
    data = sys.stdin.buffer.read()
    if detect_encoding(data) != "utf-8":
        data = decode_text(data, STDIN).encode()
    return data.splitlines()


def decode_text(data: bytes, source: str, *, encoding: str = "", is_secret: bool = False) -> str:
    r"""Decode bytes to text, without the byte-order mark, and with \n as line ending.

    Args:
        data: a whole file.
        source: its name for error messages.
        encoding: its encoding; "" for UTF-8, UTF-16 or UTF-32.
        is_secret: whether errors must not quote the text.

    Raises:
        Misuse: it is not in that encoding; the message names the source and the line.
    """
    encoding = encoding or detect_encoding(data)
    try:
        return _with_plain_ends(data.decode(encoding).removeprefix("\ufeff"))
    except UnicodeDecodeError as error:
        whole = error.object  # without the byte-order mark
        before = _with_plain_ends(whole[: error.start].decode(encoding, errors="replace"))
        line = before.count("\n") + 1
        preceding = before.rpartition("\n")[2][-20:]
        place = "" if is_secret else f" (byte 0x{whole[error.start]:02x} after {preceding!r})"
        name = encoding.upper().removesuffix("-SIG")
        raise Misuse(
            f"{source}, line {line}: not in {name}{place}; save the file as UTF-8"
        ) from None


def _with_plain_ends(text: str) -> str:
    r"""Return the text with all line endings converted to \n."""
    return text.replace("\r\n", "\n").replace("\r", "\n")
