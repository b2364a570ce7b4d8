"""Reads what `moved_rows` needs to know, and names the rows of a sheet that has no names."""

import asyncio
from collections.abc import Collection, Mapping
from contextlib import suppress

from attrs import evolve, frozen

from coord.errors import Misuse
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.concurrently import AT_ONCE
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.sheets.csv_file import text_cell
from coord.workers.schedules.sheets.matching import MatchedTable
from coord.workers.schedules.sheets.moved_rows import complete_names, find_moves, names_by_key
from coord.workers.schedules.sheets.ownership import SheetRecords, find_absent_rows
from coord.workers.schedules.sheets.rows import Style, with_cells

type _Rows = Mapping[str, Mapping[str, str]]  # the cells of each row, by its key


@frozen
class RowNames:
    """The schedules of a file's rows.

    Attributes:
        by_key: the name of each row's schedule.
        new_keys: by name, the keys that the import has to record.
        moved: the schedules that were found by their message.
    """

    by_key: Mapping[str, str]
    new_keys: Mapping[str, str]
    moved: tuple[str, ...]


@frozen
class RowNamer:
    """Names the rows of one file. No row takes over a schedule in `remove`."""

    context: EditContext
    catalog: Catalog
    stored: Mapping[str, Schedule]
    records: SheetRecords
    matched: MatchedTable
    style: Style
    source: str
    remove: Collection[str]

    async def find_names(self, rows: _Rows, numbers: Mapping[str, int], *, moves: bool) -> RowNames:
        """Return the names for `rows`, whose numbers in the file are in `numbers`."""
        imported = self.records.rows.get(self.source, {})
        known = names_by_key(imported, self.stored)
        found = {key: known[key] for key in rows if key in known}
        new_rows = {key: numbers[key] for key in rows if key not in found}
        formerly = self._find_former_names(new_rows, known)
        moved = await self._find_moves(rows, found) if moves and new_rows else {}
        taken = {*moved.values()}
        found = {key: name for key, name in found.items() if name not in taken} | moved
        names = complete_names(rows, found, formerly, {*self.stored, *imported})
        return RowNames(
            by_key=names,
            new_keys={
                name: key
                for key, name in names.items()
                if key != (imported[name].key if name in imported else name)
            },
            moved=tuple(name for key, name in moved.items() if name != formerly.get(key)),
        )

    def _find_former_names(
        self, numbers: Mapping[str, int], known: Mapping[str, str]
    ) -> dict[str, str]:
        """Return the schedules that rows have with the identifying columns of the last import."""
        matched = self.matched
        remembered = self.records.layouts.get(self.source)
        if not remembered or remembered.name_from == matched.layout.name_from:
            return {}
        choice = evolve(matched.choice, name_from=None)
        former = MatchedTable.of(matched.table, choice, remembered, self.stored, self.catalog)
        names = {}
        for key, number in numbers.items() if former.identifying else ():
            with suppress(Misuse):  # those cells are empty, so the row is new
                cells = matched.table.rows[number]
                name = known.get(former.name_of(cells, self.source, self.style.dates))
                if name and name not in self.remove:
                    names[key] = name
        return names

    async def _find_moves(self, rows: _Rows, found: Mapping[str, str]) -> dict[str, str]:
        source = self.source
        owners = self.records.owners
        upcoming = await find_absent_rows(self.context, self.stored, owners, source, (), ())
        movable = {
            row.name: (self.stored[row.name], self.records.rows[source][row.name].schedule)
            for row in sorted(upcoming, key=lambda row: row.next_unix_ms or 0)
            if row.sources[-1] == source and row.name not in self.remove
        }
        described = {}
        for number, (key, row) in enumerate(rows.items() if movable else (), 1):
            if not number % AT_ONCE:
                await asyncio.sleep(0)  # a console must keep answering
            cells = {**row, "job": row.get("job") or text_cell(self.matched.layout.job)}
            with suppress(Misuse):  # its plan reports the error
                described[key] = with_cells(key, None, cells, self.catalog, self.style)
        return find_moves(described, found, movable, self.catalog)
