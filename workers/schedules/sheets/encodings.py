"""Decodes a CSV file. Pure functions.

Plain "CSV" from a spreadsheet is in the code page of its machine, and does not say which. Those
for Western Europe and for China are recognized if the text makes sense in exactly one of them.
"""

import codecs
import re
from contextlib import suppress

from coord.errors import Misuse
from coord.process.text_files import decode_text, marked_encoding, with_plain_ends

WESTERN = "windows-1252"
CHINESE = "gb18030"
_OLD_WORKBOOK = b"\xd0\xcf\x11\xe0"
_UTF_8 = re.compile(
    rb"(?<![\x80-\xff])(?:\xc3[\x80-\xbf]|\xe2[\x80-\x82][\x80-\xbf])(?![\x80-\xff])"
)
# What other code pages look like as the Western one: rare signs, or long runs without ASCII.
_NOT_WESTERN = re.compile(r"[ƒ†‡ˆ‰ŠšŸ˜Žž¤¦¨¬¯¸ÐðÞþ\x00]|[^\x00-\x7f]{5}|[À-ÿ]{4}|[¹³¼½¾][a-z]")
_CHINESE_WORD = re.compile(r"[\u4e00-\u9fff]{2}|(?<![A-Za-z])[\u4e00-\u9fff](?![A-Za-z])")
_RARE_SHARE_MAX = 0.1  # of characters outside GB 2312, which has all common ones


def decode_file(data: bytes, encoding: str = "") -> tuple[str, str]:
    """Decode a file, and return its text and the legacy encoding that was detected, or "".

    Raises:
        Misuse: it is no text, or not in the given encoding, or its encoding is not clear.
    """
    if data.startswith(_OLD_WORKBOOK):
        raise Misuse("the file is an .xls or encrypted workbook; save it as plain .xlsx")
    if encoding:
        return with_plain_ends(_decode_as(data, encoding).removeprefix("\ufeff")), ""
    try:
        return decode_text(data, "the file"), ""
    except Misuse as error:
        texts = {} if marked_encoding(data) or _UTF_8.search(data) else _plausible_decodings(data)
        if len(texts) != 1:
            raise Misuse(f"{error}, or name its encoding") from None
    ((name, text),) = texts.items()
    return with_plain_ends(text), name


def _decode_as(data: bytes, encoding: str) -> str:
    try:
        return data.decode(codecs.lookup(encoding).name)
    except LookupError:
        raise Misuse(f"encoding {encoding!r:.50}: unknown; try {WESTERN} or {CHINESE}") from None
    except ValueError as error:
        raise Misuse(f"the file is not in {encoding:.50}: {error}") from None


def _plausible_decodings(data: bytes) -> dict[str, str]:
    """Return the text in each legacy encoding in which it looks like real language."""
    text_by_encoding = {}
    with suppress(UnicodeDecodeError):
        if not _NOT_WESTERN.search(text := data.decode(WESTERN)):
            text_by_encoding[WESTERN] = text
    with suppress(UnicodeDecodeError):
        text = data.decode(CHINESE)
        non_ascii = re.sub(r"[\x00-\x7f]+", "", text)
        rare_count = len(non_ascii) - len(non_ascii.encode("gb2312", "ignore")) // 2
        if _CHINESE_WORD.search(text) and rare_count <= _RARE_SHARE_MAX * len(non_ascii):
            text_by_encoding[CHINESE] = text
    return text_by_encoding
