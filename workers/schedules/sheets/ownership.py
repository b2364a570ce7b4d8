"""Finds the schedules whose rows have been deleted from a sheet, and the sheet's layout.

Each import records the name of its sheet, the *source*, in the history of its schedules. A sheet
owns every schedule that it has imported since that schedule was created.

The console asks which sheet a file is. It preselects the answer from the file's rows, whatever the
file is called:

- has cells in the column `revision`: an export. Its rows stay in their sheets, and no row counts as
  deleted. In `plan_import`, this is `partial=True`.
- most of its rows are in a sheet with the same dates, and they are at least half of that sheet;
  or it has all rows of a sheet, or only rows of it: a new version of that sheet.
- has no row and no upcoming message in common with any sheet: a new sheet.
- any other file: nothing is preselected.

With several sheets:

- A second sheet gets a row with a different value: a conflict. The second sheet wins unless you
  choose Keep current, or it would undo somebody else's change in the console.
- The first sheet is imported again, with its old value: a conflict, until the sheets agree. The
  current value stays unless you choose Use file.
- You import an export as a sheet: it becomes an owner of another sheet's rows only if it changes
  them.
- A row has moved to another sheet: the first sheet lists it as deleted, but Remove all omits it.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from operator import itemgetter

from attrs import frozen

from coord.recipes.parts.paging import Pages
from coord.workers.older.edits import source_of
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.message import text_of
from coord.workers.schedules.pauses.gaps import describe_upcoming_gaps
from coord.workers.schedules.schedule import Edit, Schedule, SheetLayout, decode
from coord.workers.schedules.sheets.pending_pushes import read_overdue_times
from coord.workers.schedules.sheets.schedule_labels import schedule_label
from coord.workers.timetable.times import next_due

NO_SHEET = "(export)"
"""The source that a partial import records for a row that belongs to no sheet."""
_PAGE_EDITS = 1_000
_VERSIONS_MAX = 20  # by which the row of an old copy is recognized


@frozen
class AbsentRow:
    """A schedule that an earlier import contained, and that has no row in this file.

    Attributes:
        name, title, text: its name, what people call it, and its message.
        sources: the sheets that own it, in the order of their last change; "" is an unnamed sheet.
        next_unix_ms: its next run if it stays; None if it is paused.
        is_removed: whether the plan removes it; see `remove` of `plan_import`.
    """

    name: str
    title: str
    text: str
    sources: tuple[str, ...]
    next_unix_ms: int | None
    is_removed: bool


@frozen
class ImportedRow:
    """What a sheet has said about a schedule, newest first; see `row_pairs` for keys."""

    keys: tuple[str, ...]
    versions: tuple[Schedule, ...]

    @property
    def key(self) -> str:
        """The key that its row has now."""
        return self.keys[0]

    @property
    def schedule(self) -> Schedule:
        """What the last import said."""
        return self.versions[0]


@frozen
class SheetRecords:
    """What the histories of all schedules say about sheets.

    Attributes:
        owners: the sheets that own each schedule.
        layouts: the last recorded layout of each sheet that has one, the newest last.
        rows: the rows that each sheet has ever imported, by the names of their schedules.
        removed_elsewhere: the schedules that were last removed, and not by an import or an undo.
    """

    owners: Mapping[str, tuple[str, ...]]
    layouts: Mapping[str, SheetLayout]
    rows: Mapping[str, Mapping[str, ImportedRow]]
    removed_elsewhere: Collection[str]


class Owners:
    """Collects the sheets that own a schedule from its edits, oldest first."""

    def __init__(self, edits: Iterable[Edit] = ()) -> None:
        self.sources: tuple[str, ...] = ()
        self._is_removed = False
        for edit in edits:
            self.add(edit)

    def add(self, edit: Edit) -> None:
        """Update `sources` with the schedule's next edit."""
        if self._is_removed and edit.what == "set":  # a new schedule, unlike one that is restored
            self.sources = ()
        self._is_removed = edit.schedule is None
        source = source_of(edit)
        if source is not None and not self._is_removed:
            self.sources = (*(other for other in self.sources if other != source), source)


def names_by_key(
    imported: Mapping[str, ImportedRow], stored: Collection[str]
) -> dict[str, list[str]]:
    """Return the schedules of each key of a sheet. Removed ones count only if none exists."""
    existing: dict[str, list[str]] = {}
    removed: dict[str, list[str]] = {}
    for name, row in imported.items():
        (existing if name in stored else removed).setdefault(row.key, []).append(name)
    return removed | existing


async def find_absent_rows(
    context: EditContext,
    stored: Mapping[str, Schedule],
    owners: Mapping[str, tuple[str, ...]],
    source: str,
    in_file: Collection[str],
    remove: Collection[str],
) -> list[AbsentRow]:
    """Return the schedules of a sheet that its file lacks, if they can still run.

    A file that takes rows from another sheet may be a renamed copy, so the remaining schedules of
    that sheet are included. Schedules that the user may not edit are omitted.
    """
    sheets = {source}
    for name in in_file:
        if source not in (sources := owners.get(name, ())):
            sheets.update(sources)
    now_unix_ms = context.timer.now_unix_ms()
    without_row = [
        stored[name]
        for name in sorted(stored)
        if name not in in_file and not sheets.isdisjoint(owners.get(name, ()))
    ]
    overdue = await read_overdue_times(context, without_row)
    rows = []
    for schedule in without_row:
        name = schedule.name
        due = overdue.get(name) or next_due(schedule.rule, now_unix_ms)
        if due is not None or name in remove:
            due = None if schedule.paused else due
            text = text_of(schedule)
            rows.append(
                AbsentRow(
                    name=name,
                    title=schedule_label(schedule),
                    text=text,
                    sources=owners[name],
                    next_unix_ms=due,
                    is_removed=name in remove,
                )
            )
    denied = await context.denied([row.name for row in rows])
    return [row for row in rows if row.name not in denied]


def rename_warnings(deleted: Iterable[Schedule], now_unix_ms: int) -> Iterator[str]:
    """Name the pauses, skips and moves that deleted rows would lose if they were only renamed."""
    for schedule in deleted:
        lost = (
            "its pause" if schedule.paused else describe_upcoming_gaps(schedule.rule, now_unix_ms)
        )
        if lost:
            yield (
                f"{schedule_label(schedule)} has no row in this file. If you renamed it, the new "
                f"schedule does not inherit {lost}; keep the name and change the title instead"
            )


def _with_edit(row: ImportedRow | None, edit: Edit, schedule: Schedule) -> ImportedRow:
    """Add an edit that a sheet has made, and that has resulted in `schedule`."""
    version = edit.imported or schedule
    if row is None:
        return ImportedRow((edit.row_key or schedule.name,), (version,))
    return ImportedRow(
        keys=(edit.row_key, *row.keys)[:_VERSIONS_MAX] if edit.row_key else row.keys,
        versions=(version, *row.versions)[:_VERSIONS_MAX] if edit.is_import else row.versions,
    )


async def read_sheet_records(context: EditContext) -> SheetRecords:
    """Read all edits in the space for what they say about sheets."""
    prefix = context.places.histories
    by_name: dict[str, Owners] = {}
    layouts: dict[str, tuple[int, SheetLayout]] = {}  # each with its revision
    rows: dict[str, dict[str, ImportedRow]] = {}
    removed_elsewhere = set[str]()
    async for page in Pages(context.client, prefix, limit=_PAGE_EDITS):
        for kv in page.kvs:
            name = kv.key.removeprefix(prefix).partition(b"/")[0].decode(errors="replace")
            if edit := decode(kv.value, Edit):
                by_name.setdefault(name, Owners()).add(edit)
                removed_elsewhere.discard(name)
                if edit.what == "remove" and edit.source is None:
                    removed_elsewhere.add(name)
                if edit.schedule and (source := source_of(edit)) is not None:
                    sheet = rows.setdefault(source, {})
                    sheet[name] = _with_edit(sheet.get(name), edit, edit.schedule)
                if edit.layout is not None and edit.source is not None:
                    found = (kv.mod_revision, edit.layout)
                    layouts[edit.source] = max(
                        layouts.get(edit.source, found), found, key=itemgetter(0)
                    )
    return SheetRecords(
        {name: owners.sources for name, owners in by_name.items()},
        {source: layouts[source][1] for source in sorted(layouts, key=lambda key: layouts[key][0])},
        rows,
        removed_elsewhere,
    )
