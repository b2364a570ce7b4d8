"""Finds the sheet of which a file is a new version, and the options that reading it may need.

A sheet is recognized by its rows. The name of a file proves nothing: browsers rename repeated
downloads, and different people save different files under the same name.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from itertools import count
from typing import Literal, TypeAlias

from attrs import frozen

from coord.errors import Misuse
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.sheets.cells import may_need_date_order
from coord.workers.schedules.sheets.csv_file import Table, cell_text, read_table
from coord.workers.schedules.sheets.export import EXAMPLE_NAME
from coord.workers.schedules.sheets.headings import setting_of
from coord.workers.schedules.sheets.ownership import NO_SHEET, read_owners
from coord.workers.schedules.sheets.rows import REVISION
from coord.workers.schedules.sheets.workbook import is_workbook, read_workbook
from coord.workers.timetable.times import next_due

ReadOption: TypeAlias = Literal["sheet", "encoding", "dates"]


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
class RecognizedFile:
    """What to ask before a file is imported, and the likely answers.

    Attributes:
        options: the options of an import that may be needed to read the file.
        row_count: how many of its rows were compared; 0 if it cannot be read.
        is_export: whether it has exported rows. Import it with `partial`, unless it is complete.
        sheets: the sheets with schedules that the user may edit, the most similar one first.
        source: the sheet of which it is probably a new version; None if there is none.
        new_source: a name that no sheet has, to import it as a new sheet.
    """

    options: tuple[ReadOption, ...]
    row_count: int
    is_export: bool
    sheets: tuple[KnownSheet, ...]
    source: str | None
    new_source: str


async def recognize_file(
    context: EditContext,
    stored: Sequence[Schedule],
    data: bytes,
    file_name: str,
    *,
    encoding: str = "",
    sheet: str = "",
) -> RecognizedFile:
    """Compare a file with all sheets. An unreadable file is no error; its preview says why."""
    table, options = await _try_reading(data, encoding, sheet)
    names = _read_column(table, "name")
    is_export = bool(_read_column(table, REVISION))
    owners = await read_owners(context)
    denied = await context.denied([schedule.name for schedule in stored])
    editable = [schedule for schedule in stored if schedule.name not in denied]
    # Unrelated files that began as a template all have its example row.
    own_names = names - {EXAMPLE_NAME} or names
    ignored = names - own_names
    compared = [schedule for schedule in editable if schedule.name not in ignored]
    sheets = _compare_sheets(compared, owners, own_names, context.timer.now_unix_ms())
    is_known = bool(sheets) and not is_export and _is_same_sheet(sheets[0], len(own_names))
    return RecognizedFile(
        options=options,
        row_count=len(own_names),
        is_export=is_export,
        sheets=sheets,
        source=sheets[0].source if is_known else None,
        new_source=_unused_name(file_name, {"", NO_SHEET}.union(*owners.values())),
    )


async def _try_reading(
    data: bytes, encoding: str, sheet: str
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


def _read_column(table: Table | None, setting: str) -> set[str]:
    """Return the values in the column of a setting, without empty cells."""
    settings = [setting_of(heading) for heading in table.headings] if table else []
    if table is None or setting not in settings:
        return set()
    index = settings.index(setting)
    return {cell_text(row[index]) for row in table.rows.values() if index < len(row)} - {""}


def _compare_sheets(
    schedules: Sequence[Schedule],
    owners: Mapping[str, Sequence[str]],
    names: Collection[str],
    now_unix_ms: int,
) -> tuple[KnownSheet, ...]:
    """Return the sheets that own any of the schedules, the most similar to the file first."""
    shared = defaultdict[str, list[str]](list)
    missing = defaultdict[str, list[str]](list)
    for schedule in schedules:
        for source in owners.get(schedule.name, ()):
            if schedule.name in names:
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
