"""Finds the sheet of which a file is a new version, and the options that reading it may need.

A sheet is recognized by its rows. The name of a file proves nothing: browsers rename repeated
downloads, and different people save different files under the same name.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from itertools import count
from typing import Literal

from attrs import evolve, frozen

from coord.errors import Misuse
from coord.workers.functions.catalog import Catalog
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.schedule import Schedule, SheetLayout
from coord.workers.schedules.sheets.cells import DateOrder, may_need_date_order
from coord.workers.schedules.sheets.csv_file import Table, read_table
from coord.workers.schedules.sheets.export import EXAMPLE_NAME
from coord.workers.schedules.sheets.headings import normalize_heading, usual_columns
from coord.workers.schedules.sheets.matching import LayoutChoice, MatchedTable
from coord.workers.schedules.sheets.ownership import NO_SHEET, read_sheet_records
from coord.workers.schedules.sheets.rows import COLUMNS, REVISION
from coord.workers.schedules.sheets.times import WHEN_COLUMNS
from coord.workers.schedules.sheets.workbook import WorkbookReader, is_workbook, read_workbook
from coord.workers.timetable.times import next_due

_EXAMPLE_CHARS = 80
ReadOption = Literal["sheet", "encoding", "dates"]


@frozen
class KnownSheet:
    """A sheet that has been imported before.

    Attributes:
        source: its name; "" for the imports without a name.
        shared_count: how many of the file's rows it owns.
        missing: its schedules that can still run and have no row in the file.
    """

    source: str
    shared_count: int
    missing: tuple[str, ...]


@frozen
class FileColumn:
    """A heading, the first cell below it, and the column that it stands for; "" if none."""

    heading: str
    example: str
    column: str


@frozen
class SuggestedLayout:
    """How a file would be read.

    Attributes:
        job, columns, name_from: the arguments of the same names for its import.
        file_columns: its columns, as they are matched with these arguments.
        targets: the columns that a heading can stand for, the usual ones first.
        needs_review: whether something is open, or is not what its sheet remembers.
    """

    job: str
    columns: dict[str, str]
    name_from: tuple[str, ...]
    file_columns: tuple[FileColumn, ...]
    targets: tuple[str, ...]
    needs_review: bool


@frozen
class RecognizedFile:
    """What to ask before a file is imported, and the likely answers.

    Attributes:
        options: the options of an import that may be needed to read the file.
        row_count: how many of its rows were compared; 0 if it cannot be read.
        is_export: whether it has exported rows. Import it with `partial`, unless it is complete.
        sheets: those that the user may edit or that name the file's rows, the most similar first.
        source: the sheet of which it is probably a new version; None if there is none.
        new_source: a name that no sheet has, to import it as a new sheet.
        layout: its function and columns; None if it cannot be read.
    """

    options: tuple[ReadOption, ...]
    row_count: int
    is_export: bool
    sheets: tuple[KnownSheet, ...]
    source: str | None
    new_source: str
    layout: SuggestedLayout | None


async def recognize_file(
    context: EditContext,
    stored: Sequence[Schedule],
    catalog: Catalog,
    data: bytes,
    file_name: str,
    *,
    encoding: str = "",
    sheet: str = "",
    dates: DateOrder = "",
    choice: LayoutChoice = LayoutChoice(),  # noqa: B008  # it is frozen
    source: str | None = None,
    read_workbook: WorkbookReader = read_workbook,
) -> RecognizedFile:
    """Compare a file with all sheets. An unreadable file is no error; its preview says why.

    The layout is suggested for `source`, or else for the recognized sheet.
    """
    table, options = await _try_reading(data, encoding, sheet, read_workbook)
    records = await read_sheet_records(context)
    new_source = _unused_name(file_name, {"", NO_SHEET}.union(*records.owners.values()))
    if table is None:
        return RecognizedFile(options, 0, False, (), None, new_source, None)
    by_name = {schedule.name: schedule for schedule in stored}

    def match(choice: LayoutChoice, remembered: SheetLayout | None) -> MatchedTable:
        return MatchedTable.of(table, choice, remembered, by_name, catalog)

    plain = match(choice, None)
    is_export = any(plain.row_of(cells).get(REVISION) for cells in table.rows.values())
    names = _read_names(plain, new_source, dates)
    # Unrelated files that began as a template all have its example row.
    ignored = {EXAMPLE_NAME} & names if len(names) > 1 else set()
    names_by_sheet = defaultdict[str, set[str]](lambda: names) | {
        known: _read_names(match(LayoutChoice(), layout), known, dates)
        for known, layout in records.layouts.items()
    }
    # Imported as a new sheet, another team's file would get new names, and be sent twice.
    derived = (names_by_sheet[known] for known, each in records.layouts.items() if each.name_from)
    denied = (await context.denied([*by_name])).difference(*derived)
    compared = [by_name[name] for name in by_name if name not in denied and name not in ignored]
    sheets = _compare_sheets(compared, records.owners, names_by_sheet, context.timer.now_unix_ms())
    row_count = len(table.rows) - len(ignored)
    is_known = bool(sheets) and not is_export and _is_same_sheet(sheets[0], row_count)
    recognized = sheets[0].source if is_known else None
    chosen = recognized if source is None else source
    remembered = None if chosen is None else records.layouts.get(chosen)
    # Next month's sheet is a new one, but has the same headings.
    similar = (layout for layout in reversed([*records.layouts.values()]) if _fits(layout, table))
    is_plain = _is_plain(match(LayoutChoice(), None))
    matched = match(choice, remembered or (None if is_plain else next(similar, None)))
    return RecognizedFile(
        options=options,
        row_count=row_count,
        is_export=is_export,
        sheets=sheets,
        source=recognized,
        new_source=new_source,
        layout=_suggest_layout(matched, remembered),
    )


def _is_plain(matched: MatchedTable) -> bool:
    """Tell whether a table has valid names and only known headings, and so needs no layout."""
    is_open = any(map(matched.is_unknown, range(len(matched.columns))))
    return not is_open and len(_read_names(matched, "", "")) == len(matched.table.rows)


def _fits(layout: SheetLayout, table: Table) -> bool:
    """Tell whether a layout mentions headings, and the table has all of them."""
    mentioned = {*map(normalize_heading, (*layout.columns, *layout.name_from))}
    return bool(mentioned) and mentioned <= {*map(normalize_heading, table.headings)}


def _suggest_layout(matched: MatchedTable, remembered: SheetLayout | None) -> SuggestedLayout:
    """Describe a layout. A file without names is identified by its titles, or else by its times."""
    if not matched.identifying and "name" not in matched.columns:
        wanted = ("title",) if "title" in matched.columns else WHEN_COLUMNS
        positions = [index for index, column in enumerate(matched.columns) if column in wanted]
        matched = evolve(matched, identifying=positions)
    table = matched.table
    file_columns = []
    for index, heading in enumerate(table.headings):
        cells = (row[index] for row in table.rows.values() if index < len(row))
        example = next(filter(None, cells), "")[:_EXAMPLE_CHARS]
        file_columns.append(FileColumn(heading, example, matched.columns[index]))
    name_from = tuple(table.headings[index] for index in matched.identifying)
    is_open = any(map(matched.is_unknown, range(len(table.headings))))
    is_open |= not (matched.parameters.is_complete or matched.parameters.unknown_functions)
    is_open |= not (name_from or "name" in matched.columns)
    is_new = matched.layout != (remembered or SheetLayout())
    targets = (*usual_columns(matched.parameters), *COLUMNS, *filter(None, matched.columns))
    return SuggestedLayout(
        job=matched.layout.job,
        columns={
            heading: match
            for heading, match in zip(table.headings, matched.matches, strict=True)
            if match is not None
        },
        name_from=name_from,
        file_columns=tuple(column for column in file_columns if column.heading),
        targets=tuple(dict.fromkeys(targets)),
        needs_review=is_open or is_new or bool(name_from and not matched.layout.name_from),
    )


async def _try_reading(
    data: bytes, encoding: str, sheet: str, read_workbook: WorkbookReader
) -> tuple[Table | None, tuple[ReadOption, ...]]:
    """Return the table of a file if it can be read, and the options that may change the result."""
    option: ReadOption = "sheet" if is_workbook(data) else "encoding"
    try:
        if option == "sheet":
            table, other_worksheets = await read_workbook(data, sheet)
            is_offered = bool(other_worksheets)
        else:
            table = read_table(data, encoding)
            is_offered = True
    except Misuse:
        return None, (option,)
    options: list[ReadOption] = [option] if is_offered else []
    if any(may_need_date_order(cell) for row in table.rows.values() for cell in row):
        options.append("dates")
    return table, tuple(options)


def _read_names(matched: MatchedTable, source: str, dates: DateOrder) -> set[str]:
    """Return the valid names that the rows have in the sheet `source`."""
    dates = dates or (matched.date_order() if matched.identifying else "")
    names = set()
    for cells in matched.table.rows.values():
        with suppress(Misuse):  # the preview reports it
            names.add(matched.name_of(cells, source, dates))
    return names


def _compare_sheets(
    schedules: Sequence[Schedule],
    owners: Mapping[str, Sequence[str]],
    names_by_sheet: Mapping[str, Collection[str]],
    now_unix_ms: int,
) -> tuple[KnownSheet, ...]:
    """Return the sheets that own any of the schedules, the most similar to the file first."""
    shared = defaultdict[str, list[str]](list)
    missing = defaultdict[str, list[str]](list)
    for schedule in schedules:
        for source in owners.get(schedule.name, ()):
            if schedule.name in names_by_sheet[source]:
                shared[source].append(schedule.name)
            elif next_due(schedule.rule, now_unix_ms) is not None:
                missing[source].append(schedule.name)

    def most_similar_first(source: str) -> tuple[int, int, int, str]:
        last_imported_count = sum(owners[name][-1] == source for name in shared[source])
        return -len(shared[source]), len(missing[source]), -last_imported_count, source

    return tuple(
        KnownSheet(source, len(shared[source]), tuple(missing[source]))
        for source in sorted({*shared, *missing} - {NO_SHEET}, key=most_similar_first)
    )


def _is_same_sheet(sheet: KnownSheet, row_count: int) -> bool:
    """Tell whether the shared rows are at least half of the file, or half of the sheet."""
    new_count = row_count - sheet.shared_count
    return sheet.shared_count >= max(1, min(new_count, len(sheet.missing)))


def _unused_name(name: str, used: Collection[str]) -> str:
    candidates = (f"{name} ({number})" if number > 1 else name for number in count(1))
    return next(candidate for candidate in candidates if candidate not in used)
