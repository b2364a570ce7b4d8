"""Finds the table in a CSV file, and writes one. Pure functions.

A spreadsheet runs a cell that begins like a formula, and rewrites one that looks like a number or
a date. Such a text is written with an apostrophe before it, which reading takes away again.
"""

import csv
import io
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from json import detect_encoding
from typing import Literal

from attrs import Factory, frozen

from coord.errors import Misuse
from coord.process.text_files import decode_text
lazy from coord.workers.functions.catalog import guess

Separator = Literal[",", ";"]
ROWS_MAX = 50_000  # as many as one action takes
COLUMNS_MAX = 256
TITLE_ROWS_MAX = 50
NO_HEADINGS = "there is no row of headings; add one, with headings such as Title, Date and Time"
_OLD_WORKBOOK = b"\xd0\xcf\x11\xe0"
_FORMULA = r"[=+\-@\uff1d\uff0b\uff0d\uff20]"  # with the full-width forms
_NO_TEXT = re.compile(
    rf"\s*{_FORMULA}|#[A-Z/0]+[!?]?\Z|[\d\s.,:/%$€£¥Ee+-]*\Z|(?i:true|false|wahr|falsch)\Z"
)
# A program that expects another separator splits the cell at these places.
_AFTER_SEPARATOR = re.compile(rf"(?<=[,;\t\r\n])(?=['\"]*{_FORMULA})")
_MARK_AFTER_SEPARATOR = re.compile(rf"(?<=[,;\t\r\n])'(?=['\"]*{_FORMULA})")


@frozen
class Table:
    """The cells of a file.

    Attributes:
        headings: the cells in its row of headings.
        rows: the rows below it, by their numbers in a spreadsheet.
        separator, encoding: those of a CSV file; "" for a workbook.
        problems: by position, why a column of a workbook cannot be used.
    """

    headings: Sequence[str]
    rows: Mapping[int, Sequence[str]]
    separator: str = ""
    encoding: str = ""
    problems: Mapping[int, str] = Factory(dict)


@frozen
class HeadingRow:
    """The row of headings, and its number in a spreadsheet."""

    number: int
    cells: Sequence[str]
    has_name: bool


def read_table(data: bytes, encoding: str = "") -> Table:
    """Return the table of a CSV file from its row of headings on, without empty rows.

    Without `encoding`, the file must be in UTF-8, UTF-16 or UTF-32.

    Raises:
        Misuse: it has another encoding, it has no headings, a quotation mark is not closed, or
            the table is too large.
    """
    encoding = encoding or detect_encoding(data)
    text = _decode(data, encoding)
    headers = [header for separator in ",;\t|" if (header := _find_header(text, separator))]
    if not headers:
        raise Misuse(NO_HEADINGS)
    _, separator, heading_row = min(headers)
    headings = heading_row.cells
    rows = dict[int, list[str]]()
    number = 0
    try:
        for number, row in enumerate(_parse_rows(text, separator), 1):
            if any(row[COLUMNS_MAX:]):
                raise Misuse(f"row {number} has over {COLUMNS_MAX} columns; delete the unused ones")
            if number > heading_row.number and any(row) and row != headings:
                rows[number] = row[:COLUMNS_MAX]
            if len(rows) > ROWS_MAX:
                raise Misuse(f"the file has more than {ROWS_MAX:,} rows; split it")
    except csv.Error as error:
        problem = f"its quotation marks do not match ({error})"
        if "field limit" in str(error):  # the module has no other way to tell
            limit = csv.field_size_limit()
            problem = f"a cell has over {limit:,} characters, or lacks its closing quotation mark"
        raise Misuse(f"row {number + 1}: {problem}") from None
    return Table(headings[:COLUMNS_MAX], rows, separator, encoding.lower().removesuffix("-sig"))


def find_heading_row(rows: Iterable[Sequence[str]]) -> HeadingRow | None:
    """Find the row of headings among the first rows of a file; None if there is none.

    It is the first row with the heading "name". Otherwise it is the first of the fullest rows in
    which no cell begins with a digit, as dates and times do.
    """
    fullest = None
    filled_max = 1
    for number, row in enumerate(islice(rows, TITLE_ROWS_MAX), 1):
        filled = [cell.lower() for cell in row if cell]
        if "name" in filled:
            return HeadingRow(number, row, has_name=True)
        if len(filled) > filled_max and not any(cell[0].isdecimal() for cell in filled):
            fullest = HeadingRow(number, row, has_name=False)
            filled_max = len(filled)
    return fullest


def write_table(
    headings: Sequence[str], rows: Iterable[Mapping[str, str]], separator: str
) -> bytes:
    """Return a CSV file in UTF-8, with the byte-order mark that spreadsheets need."""
    buffer = io.StringIO()
    writer = csv.writer(buffer, delimiter=separator)
    writer.writerow(map(text_cell, headings))
    writer.writerows([row.get(heading, "") for heading in headings] for row in rows)
    return buffer.getvalue().encode("utf-8-sig")


def decimal_mark_of(separator: str) -> str:
    """Return the decimal mark that a CSV separator implies: "," for ";", and "" if unknown."""
    return {";": ",", "": ""}.get(separator, ".")  # a workbook has no separator, and does not tell


def text_cell(text: str) -> str:
    """Return the cell for a text, which a spreadsheet neither runs nor rewrites."""
    return ("'" if _needs_mark(text) else "") + escape_inner_formulas(text)


def escape_inner_formulas(text: str) -> str:
    """Insert an apostrophe wherever a separator in a text is followed by a formula."""
    return _AFTER_SEPARATOR.sub("'", text)


def is_marked(cell: str) -> bool:
    """Tell whether a cell begins with the apostrophe that makes it a text."""
    return cell[:1] == "'" and _needs_mark(_MARK_AFTER_SEPARATOR.sub("", cell))


def cell_text(cell: str) -> str:
    """Return the text of a cell, without the apostrophes that escape it."""
    return _MARK_AFTER_SEPARATOR.sub("", cell[1:] if is_marked(cell) else cell)


def _decode(data: bytes, encoding: str) -> str:
    """Return the text of a CSV file, or raise Misuse with advice for its author."""
    if data.startswith(_OLD_WORKBOOK):
        raise Misuse("the file is an .xls or encrypted workbook; save it as plain .xlsx")
    examples = "such as windows-1252 (Western) or gb18030 (Chinese)"
    try:
        return decode_text(data, "the file", encoding=encoding, is_secret=True)  # quotes no bytes
    except Misuse as error:
        raise Misuse(
            f"{error} or .xlsx, or choose its encoding, {examples}. Only UTF-8, UTF-16 and UTF-32 "
            "are recognized, because a wrong guess would garble your texts"
        ) from None
    except LookupError, ValueError:
        raise Misuse(f"the encoding {encoding!r:.50} is unknown; choose one {examples}") from None


def _needs_mark(text: str) -> bool:
    """Tell whether a text needs a leading apostrophe to be read back as text."""
    bare = text.lstrip("'")
    return bool(_NO_TEXT.match(bare)) or guess(bare) != bare


def _parse_rows(text: str, separator: str) -> Iterable[list[str]]:
    """Lazily split CSV text into stripped cells; bad quoting raises csv.Error."""
    # Padding after a closing quotation mark is harmless, but `strict` would refuse it.
    quoted = rf'(?<![^{separator}\n]) *+"(?:[^"]|"")*+"(?: +(?=[{separator}\n]|\Z))?'
    unpadded = re.sub(quoted, lambda match: match[0].rstrip(" "), text)
    reader = csv.reader(
        io.StringIO(unpadded), delimiter=separator, skipinitialspace=True, strict=True
    )
    return ([cell.strip() for cell in row] for row in reader)


def _find_header(text: str, separator: str) -> tuple[tuple[int, ...], str, HeadingRow] | None:
    """Find the headings when splitting at `separator`, and return them with a rank and `separator`.

    The earliest row with "name" sorts first, or else the headings as wide as the most rows. Of
    equal ones, the widest does.
    """
    start = "\n".join(text.split("\n", TITLE_ROWS_MAX)[:TITLE_ROWS_MAX])
    rows: list[list[str]] = []
    with suppress(csv.Error):  # then it has another separator, or a later row reports the error
        rows.extend(_parse_rows(start, separator))
    if (found := find_heading_row(rows)) is None:
        return None
    width = len(found.cells)
    fit = found.number if found.has_name else -sum(len(row) == width for row in rows)
    return (not found.has_name, fit, -width), separator, found
