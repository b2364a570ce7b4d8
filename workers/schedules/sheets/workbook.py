"""Reads the table of an .xlsx workbook, with the same cell texts that a CSV file would have.

A cell whose meaning is unclear is rejected with its address. openpyxl is imported on first use,
because it belongs to an extra.

- several sheets: the visible sheet with the heading `name` is read, or else the one with headings.
  If there are several, name one in Worksheet or with `--sheet`.
- date and time cells: they are read by value, whatever their format. A text argument gets
  `2031-03-01` or `18:30`.
- a number in a text argument: formats such as `007`, `3.90` and `20%` are kept. Others, such as
  currencies, are rejected; enter those as text.
- formulas: their saved results are read. An error or a missing result is rejected, as is the
  placeholder 0 that libraries such as XlsxWriter save.
- a column with date cells and dates as text: it is rejected if the spreadsheet may have swapped day
  and month: it converted `3/4/2031`, but kept `24/4/2031` as text.
- merged cells: they are accepted above the headings and in ignored columns, and otherwise
  rejected.
- hidden, filtered or struck-through rows and columns: they are imported, as they would be from a
  CSV file.
"""

import asyncio
import io
import re
import warnings
import zipfile
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any

lazy from openpyxl.worksheet.cell_range import CellRange

from coord.durations import exact_text
from coord.errors import Misuse
from coord.workers.schedules.sheets.cells import NumberCell, date_order
from coord.workers.schedules.sheets.csv_file import (
    COLUMNS_MAX,
    NO_HEADINGS,
    ROWS_MAX,
    HeadingRow,
    Table,
    find_heading_row,
)

UNPACKED_BYTES_MAX = 64 * 1024 * 1024
CELLS_MAX = ROWS_MAX * COLUMNS_MAX  # including empty cells that only have a format
_EXCEL_ROWS_MAX = 1_048_576
_ROWS_PER_TURN = 200
_ZERO = (0, time(), timedelta())  # in the format of a number, a time and a duration
_EXACT_DIGITS = 15  # spreadsheets round longer numbers
# Colours, padding and locales in a number format, which add nothing to the value shown.
_FORMAT_STYLING = re.compile(r"\[(?!\$[^-])[^\]]*\]|[_*].|\\ ")
_PLAIN_FORMAT = re.compile(r"General|@|", re.IGNORECASE)
# A control character such as a carriage return, or the two UTF-16 halves of an emoji.
_ESCAPED = re.compile(r"_x00[01][\dA-F]_|_xD[89AB][\dA-F]{2}__xD[C-F][\dA-F]{2}_")

type WorkbookReader = Callable[[bytes, str], Awaitable[tuple[Table, list[str]]]]
"""`read_workbook`, or a function that calls it in another process."""


def is_workbook(data: bytes) -> bool:
    """Tell whether a file is a ZIP archive, as an .xlsx file is."""
    return data.startswith(b"PK\x03\x04")


async def read_workbook(data: bytes, sheet: str = "") -> tuple[Table, list[str]]:
    """Return the table of a workbook, and warnings.

    Args:
        data: the file.
        sheet: the name of the sheet; "" for the only visible one that has a table.

    Raises:
        Misuse: the file is invalid or too large, the sheet is ambiguous, or openpyxl is missing.
    """
    try:
        from openpyxl import load_workbook  # noqa: PLC0415
    except ImportError:
        raise Misuse(
            "reading .xlsx needs the extra `console`; install it, or save the file as CSV UTF-8"
        ) from None
    try:
        _check_size(data)
        # openpyxl warns of features that saving would lose. `catch_warnings` cannot span an await.
        warnings.filterwarnings("ignore", category=UserWarning, module="openpyxl")
        # openpyxl returns either formulas or their results, so the file is opened twice.
        with (
            closing(load_workbook(io.BytesIO(data), read_only=True, data_only=True)) as values,
            closing(load_workbook(io.BytesIO(data), read_only=True)) as formulas,
        ):
            for worksheet in (*values.worksheets, *formulas.worksheets):
                worksheet.reset_dimensions()  # some programs state a wrong size
            chosen = _choose_sheet(values.worksheets, sheet)
            other_titles = [other.title for other in values.worksheets if other is not chosen]
            warning = (
                f"only the sheet {chosen.title!r} was read, not {', '.join(other_titles):.200}"
            )
            table = await _read_sheet(chosen, formulas[chosen.title], _is_calculated(data))
            return table, [warning] if other_titles and not sheet else []
    except Misuse, MemoryError:
        raise
    except Exception as error:  # a damaged file raises many kinds, from ZIP, XML and openpyxl
        raise Misuse(
            f"the file is not a readable .xlsx workbook ({error!s:.100}); "
            "save it as .xlsx or CSV UTF-8"
        ) from error


def _check_size(data: bytes) -> None:
    # zipfile never unpacks more than the size that an entry states.
    with zipfile.ZipFile(io.BytesIO(data)) as archive:
        if sum(entry.file_size for entry in archive.infolist()) > UNPACKED_BYTES_MAX:
            raise Misuse(f"the workbook unpacks to over {UNPACKED_BYTES_MAX:,} bytes; split it")


def _is_calculated(data: bytes) -> bool:
    """Tell whether formulas have real results. Libraries save 0, and request a calculation."""
    with zipfile.ZipFile(io.BytesIO(data)) as archive:  # openpyxl reports that request for any file
        parts = (archive.read(name) for name in archive.namelist() if name.endswith("workbook.xml"))
        return not any(re.search(rb"fullCalcOnLoad=.(?:1|true)", part) for part in parts)


def _choose_sheet(sheets: list[Any], name: str) -> Any:
    """Return the named sheet, or the only visible one with a table; else raise Misuse."""
    if name:
        candidates = [
            sheet for sheet in sheets if sheet.title.strip().lower() == name.strip().lower()
        ]
        if not candidates:
            raise Misuse(f"there is no sheet {name!r:.50}; choose one of {_titles(sheets)}")
    else:
        candidates = [sheet for sheet in sheets if sheet.sheet_state == "visible"]
    found = {sheet: row for sheet in candidates if (row := _find_heading_row(sheet))}
    if not found:
        raise Misuse(f"in {_titles(candidates)}, {NO_HEADINGS}")
    tables = [sheet for sheet in found if found[sheet].has_name] or [*found]
    if len(tables) > 1:
        raise Misuse(f"the file has several sheets; choose the worksheet from {_titles(tables)}")
    return tables[0]


def _titles(sheets: list[Any]) -> str:
    return ", ".join(repr(sheet.title) for sheet in sheets)[:500]


def _find_heading_row(sheet: Any) -> HeadingRow | None:
    return find_heading_row([str(value or "").strip() for value in row] for row in sheet.values)


async def _read_sheet(sheet: Any, formulas: Any, is_calculated: bool) -> Table:
    """Return the table of a worksheet; raise Misuse if it is too large.

    `formulas` is the same worksheet, loaded with formulas instead of their results.
    """
    heading_row = _find_heading_row(sheet)
    assert heading_row is not None
    heading_number = heading_row.number
    headings: list[str] = []
    problems: dict[int, str] = {}
    rows: dict[int, list[str]] = {}
    date_cells: dict[int, list[Any]] = {}  # by column
    cell_count = 0
    for number, (cells, sources) in enumerate(zip(sheet.rows, formulas.rows, strict=True), 1):
        if len(rows) > ROWS_MAX or number > _EXCEL_ROWS_MAX:
            raise _too_many_rows_error()
        cell_count += len(cells)
        _check_width(number, cells, cell_count)
        if number % _ROWS_PER_TURN == 0:
            await asyncio.sleep(0)  # a large sheet takes seconds, and a console must keep answering
        if number < heading_number:
            continue
        row = _row_texts(cells, sources, is_calculated, problems)
        for index, cell in enumerate(cells[: len(headings)]):
            if isinstance(cell.value, date):
                date_cells.setdefault(index, []).append(cell)
        while row and not row[-1]:
            row.pop()
        if number == heading_number:
            headings = row
        elif row and row != headings:
            # A workbook omits empty cells, but they mean "the default", unlike a missing column.
            rows[number] = row + [""] * (len(headings) - len(row))
    if len(rows) > ROWS_MAX:
        raise _too_many_rows_error()
    for index, dates in date_cells.items():
        with _as_problem(problems, index):
            _check_not_swapped(dates, (row[index] for row in rows.values()))
    merged = _merged_columns(sheet, len(headings), heading_number + 1, max(rows, default=0))
    return Table(headings, rows, problems=merged | problems)


@contextmanager
def _as_problem(problems: dict[int, str], index: int) -> Iterator[None]:
    """Record a Misuse as the problem of a column. It matters only if that column is used."""
    try:
        yield
    except Misuse as error:
        problems.setdefault(index, str(error))


def _row_texts(
    cells: tuple[Any, ...], sources: tuple[Any, ...], is_calculated: bool, problems: dict[int, str]
) -> list[str]:
    """Return the texts of a row, and add its unclear cells to `problems`."""
    row = []
    for index, (cell, source) in enumerate(zip(cells[:COLUMNS_MAX], sources, strict=False)):
        row.append(str(cell.value or ""))
        with _as_problem(problems, index):
            row[index] = _cell_text(cell, source, is_calculated)
    return row


def _merged_columns(sheet: Any, width: int, first_row: int, last_row: int) -> dict[int, str]:
    """Return a problem for each column that has merged cells within the table."""
    return {
        index: f"the cells {merged} are merged; unmerge them, and fill in each one"
        for merged in _merged_ranges(sheet)
        if merged.max_row >= first_row and merged.min_row <= last_row
        for index in range(merged.min_col - 1, min(merged.max_col, width))
    }


def _check_width(row_number: int, cells: tuple[Any, ...], cell_count: int) -> None:
    """Raise Misuse if a row has too many columns, or the sheet too many cells so far."""
    if cell_count > CELLS_MAX:
        raise Misuse(f"the sheet has over {CELLS_MAX:,} cells; clear unused ones, or split it")
    if any(cell.value is not None for cell in cells[COLUMNS_MAX:]):
        raise Misuse(f"row {row_number} has over {COLUMNS_MAX} columns; delete the unused ones")


def _check_not_swapped(date_cells: list[Any], column: Iterable[str]) -> None:
    """Reject a column that was entered in another date order than the spreadsheet expected.

    The spreadsheet then converts 3/4/2027 to the wrong date, and keeps 24/4/2027 as text.
    """
    if any(cell.value.day > 12 for cell in date_cells):
        return
    swapped = next((cell for cell in date_cells if cell.value.day != cell.value.month), None)
    text = next((text for text in column if date_order([text])), None)
    if swapped is not None and text is not None:
        raise Misuse(
            f"the spreadsheet did not recognize {text!r:.50} as a date, so it may have swapped day "
            f"and month in {swapped.coordinate}; write all dates of that column like 2027-03-01"
        )


def _merged_ranges(sheet: Any) -> Iterator[Any]:
    # openpyxl lists them only when it loads all cells, which takes unbounded memory.
    with sheet._get_source() as source:
        for match in re.finditer(rb"<(?:\w+:)?mergeCell\s+ref=.([A-Z\d:]+)", source.read()):
            yield CellRange(match[1].decode())


def _cell_text(cell: Any, source: Any, is_calculated: bool) -> str:
    """Return a cell as text; raise Misuse for an error or a formula without a result.

    `source` is the same cell in the workbook that was loaded with its formulas.
    """
    is_placeholder = source.data_type == "f" and cell.value in _ZERO and not is_calculated
    value = None if is_placeholder and cell.data_type != "b" else cell.value
    if cell.data_type == "e":
        raise Misuse(f"cell {cell.coordinate} has the error {value}; fix its formula")
    match value:
        case None if source.data_type == "f" and cell.data_type != "str":
            raise Misuse(
                f"cell {source.coordinate} has a formula without a saved result; "
                "open the file in a spreadsheet program and save it again"
            )
        case None:
            return ""
        case bool():
            return str(value).upper()
        case int() | float():
            return _number_cell(cell)
        case date() | time() | timedelta():
            return _time_text(value)
    return _ESCAPED.sub(_unescape, value).strip()


def _unescape(match: re.Match[str]) -> str:
    return bytes.fromhex(re.sub("[_x]", "", match[0])).decode("utf-16-be")


def _number_cell(cell: Any) -> NumberCell:
    """Return a numeric cell with its displayed text; raise Misuse if it was rounded."""
    number = Decimal(f"{cell.value:.{_EXACT_DIGITS}g}")
    if abs(number) >= 10**_EXACT_DIGITS:
        raise Misuse(f"cell {cell.coordinate} has been rounded; type ' before a long number")
    layout = _FORMAT_STYLING.sub("", cell.number_format).partition(";")[0]
    if "%" in layout:  # as in a CSV file; a number argument rejects it, since it may be 20 or 0.2
        number_cell = NumberCell(f"{(number * 100).normalize():f}%")
        number_cell.shown = str(number_cell)
        return number_cell
    number_cell = NumberCell(f"{number:f}")
    number_cell.shown = str(number_cell) if _PLAIN_FORMAT.fullmatch(layout) else None
    if digits := re.fullmatch(r"0+(?:\.(0+))?", layout):
        padded = f"{number:0{len(layout) + (number < 0)}.{len(digits[1] or '')}f}"
        if Decimal(padded) == number:
            number_cell = NumberCell(f"{Decimal(padded):f}")
            number_cell.shown = padded
    return number_cell


def _time_text(value: date | time | timedelta) -> str:
    """Return a date or time in ISO 8601. Seconds are rounded, as it was a fraction of a day."""
    if isinstance(value, timedelta):
        if not timedelta() <= value < timedelta(days=1):
            return exact_text(round(value.total_seconds()) * 1000)
        value = (datetime.combine(date.min, time()) + value).time()
    if isinstance(value, time):
        return _time_text(datetime.combine(date.min, value)).partition(" ")[2] or "00:00"
    if not isinstance(value, datetime):
        return value.isoformat()
    text = (value + timedelta(milliseconds=500)).isoformat(" ", "seconds")
    return text.removesuffix(":00").removesuffix(" 00:00")


def _too_many_rows_error() -> Misuse:
    return Misuse(f"the sheet has more than {ROWS_MAX:,} rows; split it")
