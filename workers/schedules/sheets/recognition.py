"""Finds the sheet of which a file is a new version, and the options that reading it may need.

A sheet is recognized by its rows. The name of a file proves nothing: browsers rename repeated
downloads, and different people save different files under the same name.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Literal

from attrs import Factory, evolve, frozen
from msgspec.structs import replace

from coord.errors import Misuse
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.job import DAY_MS
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.message import MESSAGE_NAMES, text_of
from coord.workers.schedules.pauses.gaps import without_stops
from coord.workers.schedules.schedule import Schedule, SheetLayout
from coord.workers.schedules.sheets.cells import DateOrder, may_need_date_order, read_date_time
from coord.workers.schedules.sheets.csv_file import Table, cell_text, read_table
from coord.workers.schedules.sheets.export import EXAMPLE_NAME
from coord.workers.schedules.sheets.headings import normalize_heading, usual_columns
from coord.workers.schedules.sheets.matching import MESSAGE_COLUMNS, LayoutChoice, MatchedTable
from coord.workers.schedules.sheets.ownership import (
    NO_SHEET,
    SheetRecords,
    names_by_key,
    read_sheet_records,
)
from coord.workers.schedules.sheets.pending_pushes import PAIRABLE, read_push_states
from coord.workers.schedules.sheets.row_pairs import find_similar
from coord.workers.schedules.sheets.rows import ARGS, COLUMNS, REVISION
from coord.workers.schedules.sheets.schedule_labels import schedule_label
from coord.workers.schedules.sheets.times import WHEN_COLUMNS, when_cells
from coord.workers.schedules.sheets.workbook import WorkbookReader, is_workbook, read_workbook
from coord.workers.timetable.times import next_due

_EXAMPLE_CHARS = 80
_RECENT_MS = 31 * DAY_MS  # the runs of older pushes are not read, because sheets accumulate them
ReadOption = Literal["sheet", "encoding", "dates"]


@frozen
class KnownSheet:
    """A sheet that has been imported before.

    Attributes:
        source: its name; "" for the imports without a name.
        shared_count: how many of the file's rows it owns.
        missing: its schedules that can still run and have no row in the file.
        similar_count: how many of its other upcoming or half-sent pushes have a message in it.
        is_certain: whether the file is evidently a new version of it.
    """

    source: str
    shared_count: int
    missing: tuple[str, ...]
    similar_count: int
    is_certain: bool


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
        source: the sheet of which it is evidently a new version; None if there is none.
        new_source: a name that no sheet has, to import it as a new sheet.
        layout: its function and columns; None if it cannot be read.
        is_doubtful: whether it resembles a sheet too little to be its `source`, but too much to be
            taken for a new sheet. Ask the person then.
        encoding: the encoding that its sheet had last time, if the file needs it; otherwise "".
        titles: what people call the `missing` schedules of `sheets`, by name.
    """

    options: tuple[ReadOption, ...]
    row_count: int
    is_export: bool
    sheets: tuple[KnownSheet, ...]
    source: str | None
    new_source: str
    layout: SuggestedLayout | None
    is_doubtful: bool = False
    encoding: str = ""
    titles: dict[str, str] = Factory(dict)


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
    by_name = {schedule.name: schedule for schedule in stored}
    recognize = partial(
        _recognize_table, context, by_name, catalog, records, new_source, dates, choice, source
    )
    if table is not None:
        return (await recognize(table, options))[0]
    # Any bytes can be decoded as something, so an encoding counts only for the sheet that had it.
    remembered = (layout.encoding for layout in reversed([*records.layouts.values()]))
    may_try = options == ("encoding",) and not encoding
    for candidate in dict.fromkeys(filter(None, remembered)) if may_try else ():
        table, table_options = await _try_reading(data, candidate, sheet, read_workbook)
        if table is not None:
            file, layout = await recognize(table, table_options)
            if layout and layout.encoding == candidate:
                return evolve(file, encoding=candidate)
    return RecognizedFile(options, 0, False, (), None, new_source, None)


async def _recognize_table(
    context: EditContext,
    by_name: Mapping[str, Schedule],
    catalog: Catalog,
    records: SheetRecords,
    new_source: str,
    dates: DateOrder,
    choice: LayoutChoice,
    source: str | None,
    table: Table,
    options: tuple[ReadOption, ...],
) -> tuple[RecognizedFile, SheetLayout | None]:
    """Return what is known about a table, and the layout of the sheet that it resembles most."""

    def match(choice: LayoutChoice, remembered: SheetLayout | None) -> MatchedTable:
        return MatchedTable.of(table, choice, remembered, by_name, catalog)

    plain = match(choice, None)
    is_export = any(plain.row_of(cells).get(REVISION) for cells in table.rows.values())
    days = _read_days(plain, new_source, dates)
    # Unrelated files that began as a template all have its example row.
    ignored = {EXAMPLE_NAME} & days.keys() if len(days) > 1 else set()
    days_by_sheet = defaultdict[str, dict[str, str]](lambda: days)
    for known, layout in records.layouts.items():
        matched = match(LayoutChoice(), layout)
        names = names_by_key(records.rows.get(known, {}), by_name)
        days_by_key = _read_days(matched, known, dates)
        days_by_sheet[known] = {
            name: day for key, day in days_by_key.items() for name in names.get(key, [key])
        }
    # Imported as a new sheet, another team's file would get new names, and be sent twice.
    derived = (days_by_sheet[known] for known, each in records.layouts.items() if each.name_from)
    denied = (await context.denied([*by_name])).difference(*derived)
    compared = [by_name[name] for name in by_name if name not in denied and name not in ignored]
    row_count = len(table.rows) - len(ignored)
    texts = {cell_text(cell) for cells in table.rows.values() for cell in cells} - {""}
    without_row = [
        schedule
        for schedule in compared
        if any(
            schedule.name not in days_by_sheet[known]
            for known in records.owners.get(schedule.name, ())
        )
    ]
    similar_names = await _find_similar_pushes(context, without_row, records, texts)
    now_unix_ms = context.timer.now_unix_ms()
    sheets = _compare_sheets(
        compared, records, days_by_sheet, similar_names, row_count, now_unix_ms
    )
    related = next((known for known in sheets if known.shared_count or known.similar_count), None)
    recognized = related.source if related and related.is_certain and not is_export else None
    chosen = recognized if source is None else source
    remembered = None if chosen is None else records.layouts.get(chosen)
    # Next month's sheet is a new one, but has the same headings.
    layouts = reversed([*records.layouts.values()])
    similar = next((layout for layout in layouts if _fits(layout, table)), None)
    inherited = None
    if similar and not _is_plain(match(LayoutChoice(), None)):
        inherited = _inherit(similar, match(LayoutChoice(similar.job), None))
    matched = match(choice, remembered or inherited)
    file = RecognizedFile(
        options=options,
        row_count=row_count,
        is_export=is_export,
        sheets=sheets,
        source=recognized,
        new_source=new_source,
        layout=_suggest_layout(matched, remembered),
        is_doubtful=related is not None and recognized is None and not is_export,
        titles={name: schedule_label(by_name[name]) for known in sheets for name in known.missing},
    )
    return file, remembered or (records.layouts.get(related.source) if related else similar)


async def _find_similar_pushes(
    context: EditContext,
    schedules: Sequence[Schedule],
    records: SheetRecords,
    texts: Collection[str],
) -> set[str]:
    """Return the names of the pushes that a row with one of these texts could be paired with."""
    since_unix_ms = context.timer.now_unix_ms() - _RECENT_MS
    recent = [each for each in schedules if next_due(without_stops(each.rule), since_unix_ms)]
    states = await read_push_states(context, recent)
    names = set()
    for schedule in (each for each in recent if states[each.name] in PAIRABLE):
        rows = (records.rows[source][schedule.name] for source in records.owners[schedule.name])
        messages = {text_of(schedule), *(text_of(each) for row in rows for each in row.versions)}
        is_half_sent = states[schedule.name] == "half-sent"
        if any(text in texts or (is_half_sent and find_similar(text, texts)) for text in messages):
            names.add(schedule.name)
    return names


def _inherit(similar: SheetLayout, own: MatchedTable) -> SheetLayout:
    """Return another sheet's layout without what contradicts the columns of a table."""
    name_from = own.find_positions(similar.name_from)
    own_columns = {*own.columns} - {""}
    columns = {}
    for heading, column in similar.columns.items():
        (index,) = own.find_positions([heading])
        is_name = own.columns[index] == "name" and index not in name_from
        is_taken = not own_columns.isdisjoint((column, ARGS + column)) and not own.columns[index]
        if not (is_name or is_taken):
            columns[heading] = column
    # A message gets corrected, so it identifies rows only if a person chooses that for this sheet.
    targets = [
        similar.columns.get(own.table.headings[index], own.columns[index]) for index in name_from
    ]
    has_message = any(target in (*MESSAGE_COLUMNS, *MESSAGE_NAMES) for target in targets)
    return replace(
        similar, columns=columns, name_from=() if has_message else similar.name_from, dates=""
    )


def _is_plain(matched: MatchedTable) -> bool:
    """Tell whether a table has valid names and only known headings, and so needs no layout."""
    is_open = any(map(matched.is_unknown, range(len(matched.columns))))
    return not is_open and len(_read_days(matched, "", "")) == len(matched.table.rows)


def _fits(layout: SheetLayout, table: Table) -> bool:
    """Tell whether a layout mentions headings, and the table has all of them."""
    mentioned = {*map(normalize_heading, (*layout.columns, *layout.name_from))}
    return bool(mentioned) and mentioned <= {*map(normalize_heading, table.headings)}


def _suggest_layout(matched: MatchedTable, remembered: SheetLayout | None) -> SuggestedLayout:
    """Describe a layout. A file without names is identified by its titles, or else by its times."""
    if not (matched.identifying or matched.has_names):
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
        needs_review=is_open or is_new or len(name_from) > len(matched.layout.name_from),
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


def _read_days(matched: MatchedTable, source: str, dates: DateOrder) -> dict[str, str]:
    """Return the date of each row, or "", by the valid name that it has in the sheet `source`."""
    dates = dates or matched.date_order() or matched.layout.dates
    days = {}
    for cells in matched.table.rows.values():
        with suppress(Misuse):  # the preview reports it
            name = matched.name_of(cells, source, dates)
            days[name] = ""
            row = matched.row_of(cells)
            if cell := row.get("date") or row.get("at"):
                days[name] = read_date_time(cell_text(cell), dates)[:10]
    return days


def _compare_sheets(
    schedules: Sequence[Schedule],
    records: SheetRecords,
    days_by_sheet: Mapping[str, Mapping[str, str]],
    similar_names: Collection[str],
    row_count: int,
    now_unix_ms: int,
) -> tuple[KnownSheet, ...]:
    """Return the sheets that own any of the schedules, the most similar to the file first."""
    owners = records.owners
    by_sheet = defaultdict[str, list[Schedule]](list)
    for schedule in schedules:
        for source in {*owners.get(schedule.name, ())} - {NO_SHEET}:
            by_sheet[source].append(schedule)
    ranked = []
    for source, owned in by_sheet.items():
        days = days_by_sheet[source]
        shared = [schedule.name for schedule in owned if schedule.name in days]
        missing = [
            schedule
            for schedule in owned
            if schedule.name not in days and next_due(schedule.rule, now_unix_ms) is not None
        ]
        imported = records.rows[source]
        similar_count = sum(each.name in similar_names and each.name not in days for each in owned)
        # Next month's sheet may reuse a title, so a row with another date proves nothing.
        same_count = sum(
            days[name] in ("", when_cells(imported[name].schedule.rule).get("date"))
            for name in shared
        )
        is_mostly_same = same_count > row_count - same_count and same_count >= len(missing)
        is_certain = is_mostly_same or (same_count > 0 and same_count in (len(owned), row_count))
        names = tuple(schedule.name for schedule in missing)
        last_imported_count = sum(owners[name][-1] == source for name in shared)
        rank = (
            -len(shared),
            -similar_count if not shared else 0,
            len(missing),
            -last_imported_count,
            source,
        )
        ranked.append((rank, KnownSheet(source, len(shared), names, similar_count, is_certain)))
    return tuple(sheet for _, sheet in sorted(ranked))


def _unused_name(name: str, used: Collection[str]) -> str:
    candidates = (f"{name} ({number})" if number > 1 else name for number in count(1))
    return next(candidate for candidate in candidates if candidate not in used)
