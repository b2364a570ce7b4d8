"""Reads text files in UTF-8, UTF-16 or UTF-32, with any line endings.

All commands read text files and standard input through this module. Files in other encodings are
refused, because these cannot be recognized reliably; the error names the place.
"""

import codecs
import os
import sys

from coord.errors import Misuse
from coord.transport.secret_paths import HIDDEN_PATH, is_evidently_path

STDIN = "standard input"

# UTF-32 before UTF-16, because its byte-order mark begins with that of UTF-16.
_MARKS = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
# Without a byte-order mark, the zero bytes around an ASCII character identify the encoding.
_ZEROS = {
    (True, True, True, False): "utf-32-be",
    (False, True, True, True): "utf-32-le",
    (True, False, True, False): "utf-16-be",
    (False, True, False, True): "utf-16-le",
}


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
    """Return the lines of standard input; text with a byte-order mark is converted to UTF-8."""
    data = sys.stdin.buffer.read()
    if marked_encoding(data) is not None:
        data = decode_text(data, STDIN).encode()
    return data.splitlines()


def decode_text(data: bytes, source: str, *, is_secret: bool = False) -> str:
    r"""Decode bytes to text, without the byte-order mark, and with \n as line ending.

    Args:
        data: a whole file.
        source: its name for error messages.
        is_secret: whether errors must not quote the text.

    Raises:
        Misuse: not UTF-8, UTF-16 or UTF-32; the message names the source and the line.
    """
    encoding = marked_encoding(data) or "utf-8"
    try:
        return with_plain_ends(data.decode(encoding))
    except UnicodeDecodeError as error:
        whole = error.object  # without the byte-order mark
        before = with_plain_ends(whole[: error.start].decode(encoding, errors="replace"))
        line = before.count("\n") + 1
        preceding = before.rpartition("\n")[2][-20:]
        place = "" if is_secret else f" (byte 0x{whole[error.start]:02x} after {preceding!r})"
        name = encoding.upper().removesuffix("-SIG")
        raise Misuse(
            f"{source}, line {line}: not in {name}{place}; save the file as UTF-8"
        ) from None


def marked_encoding(data: bytes) -> str | None:
    """Recognize the encoding by a byte-order mark, or by zero bytes in the first character."""
    for mark, encoding in _MARKS:
        if data.startswith(mark):
            return encoding
    return _ZEROS.get(tuple(byte == 0 for byte in data[:4]))  # type: ignore[arg-type]  # of any length


def with_plain_ends(text: str) -> str:
    r"""Return the text with all line endings converted to \n."""
    return text.replace("\r\n", "\n").replace("\r", "\n")
