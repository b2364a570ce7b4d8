"""Applies a sheet's layout to a table: which column is which, and what names each row. No I/O.

A sheet without a column of names gets them from the cells that identify a row. Such a name ends in
a hash of those cells and of the sheet, so that two sheets can each have a row "Lunch". If a file
has names, other columns identify nothing, whatever the layout says.

If a role for `push-*` imports a sheet first, its derived names begin with `push-`.
"""

import hashlib
import re
import unicodedata
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Self

from attrs import Factory, evolve, frozen
from msgspec.structs import replace

from coord.errors import Misuse
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fields.names import NAME_CHARS_MAX, is_name
from coord.workers.schedules.message import MESSAGE_NAMES
from coord.workers.schedules.schedule import Schedule, SheetLayout
from coord.workers.schedules.sheets.cells import DateOrder, read_text
from coord.workers.schedules.sheets.csv_file import Table, cell_text
from coord.workers.schedules.sheets.heading_zones import split_zone
from coord.workers.schedules.sheets.headings import (
    ZONED_COLUMNS,
    NeedsMatching,
    Parameters,
    check_unknown_heading,
    column_of,
    find_columns,
    find_parameters,
    is_notes,
    normalize_heading,
    setting_of,
)
from coord.workers.schedules.sheets.rows import ARGS, REVISION, Style, canonical_cell, date_order_of

_WORDS_CHARS_MAX = 40  # of a derived name
_LAYOUT_CHARS_MAX = 8_000  # each edit of an import stores the layout
MESSAGE_COLUMNS = tuple(ARGS + name for name in MESSAGE_NAMES)


@frozen
class LayoutChoice:
    """What an importer says about a file; the rest comes from the layout that its sheet remembers.

    The fields are those of `SheetLayout`. `name_from` is None if it is not chosen.
    """

    job: str = ""
    columns: Mapping[str, str] = Factory(dict)
    name_from: Sequence[str] | None = None

    def applied_to(self, remembered: SheetLayout) -> SheetLayout:
        """Return a layout in which this choice replaces what was remembered."""
        chosen = {*map(normalize_heading, self.columns)}
        kept = {
            heading: column
            for heading, column in remembered.columns.items()
            if normalize_heading(heading) not in chosen
        }
        name_from = remembered.name_from if self.name_from is None else tuple(self.name_from)
        columns = kept | dict(self.columns)
        return replace(
            remembered, job=self.job or remembered.job, columns=columns, name_from=name_from
        )


@frozen
class MatchedTable:
    """A table whose headings are matched to columns, as far as that is possible.

    Attributes:
        table: the file.
        choice: what the importer has said.
        layout: that choice, completed by what the sheet remembers.
        matches: for each heading, the column that the layout gives it, or None.
        columns: for each heading, its column; "" if it is ignored or unknown.
        identifying: the positions of the cells from which names are derived; empty if they are not.
        parameters: those of the functions in the table.
    """

    table: Table
    choice: LayoutChoice
    layout: SheetLayout
    matches: Sequence[str | None]
    columns: Sequence[str]
    identifying: Sequence[int]
    parameters: Parameters

    @classmethod
    def of(
        cls,
        table: Table,
        choice: LayoutChoice,
        remembered: SheetLayout | None,
        stored: Mapping[str, Schedule],
        catalog: Catalog,
    ) -> Self:
        """Match the headings of a table. Only `check` raises errors."""
        keys = [normalize_heading(heading) for heading in table.headings]
        # An export has coord's own headings, whatever its sheet looks like.
        if remembered is None or REVISION in {*keys} - {
            *map(normalize_heading, remembered.columns)
        }:
            remembered = SheetLayout()
        layout = choice.applied_to(remembered)
        by_key = {normalize_heading(heading): column for heading, column in layout.columns.items()}
        matches = [by_key.get(key) for key in keys]
        settings = [
            setting_of(heading if match is None else match)
            for heading, match in zip(table.headings, matches, strict=True)
        ]
        functions = _function_names(table, settings, layout.job, stored)
        parameters = find_parameters(functions, catalog)
        columns = find_columns(table.headings, matches, parameters)
        matched = cls(table, choice, layout, matches, columns, [], parameters)
        identifying = matched.find_positions(layout.name_from)
        if matched.has_names and columns.index("name") not in identifying:
            return matched
        return evolve(matched, identifying=identifying)

    @property
    def has_names(self) -> bool:
        """Whether the table has a column of names that is not empty."""
        rows = self.table.rows.values()
        return "name" in self.columns and any(self.row_of(cells).get("name") for cells in rows)

    def is_identified_by(self, *columns: str) -> bool:
        """Tell whether one of some columns is among those that identify a row."""
        return any(self.columns[index] in columns for index in self.identifying)

    def find_positions(self, headings: Sequence[str]) -> list[int]:
        """Return the positions of some headings; none unless the table has them all."""
        keys = [*map(normalize_heading, self.table.headings)]
        wanted = [*map(normalize_heading, headings)]
        return [keys.index(key) for key in wanted] if {*wanted} <= {*keys} else []

    def zone_label(self) -> str:
        """Return the time zone that the headings of the times name, or ""; Misuse for several."""
        headings = (text for column, text in self.own_headings().items() if column in ZONED_COLUMNS)
        labels = sorted({split_zone(heading)[1] for heading in headings} - {""})
        if labels[1:]:
            raise Misuse(f"the headings name the time zones {' and '.join(labels)}; keep only one")
        return "".join(labels)

    def check(self) -> list[str]:
        """Return warnings about ignored columns.

        Raises:
            NeedsMatching: the layout does not fit the file, or leaves an important column open.
            Misuse: a cell of a workbook is unclear, in a column that is not ignored.
        """
        headings = self.table.headings
        listed = ", ".join(repr(heading) for heading in headings if heading)[:500]
        keys = {normalize_heading(heading) for heading in headings if heading}
        for heading in (*self.choice.columns, *(self.choice.name_from or ())):
            if normalize_heading(heading) not in keys:
                raise NeedsMatching(f"the file has no column {heading!r:.100}; it has {listed}")
        if len(repr(self.layout)) > _LAYOUT_CHARS_MAX:
            raise Misuse("too many columns are matched; delete the unused ones from the file")
        if not self.identifying and "name" not in self.columns:
            raise NeedsMatching(
                "no column has the heading 'name'; choose the columns that identify a row, "
                f"from {listed}"
            )
        warnings = []
        if self.choice.name_from and not self.identifying:
            warnings.append("the file has names, so no other column identifies a row")
        for index, (heading, match) in enumerate(zip(headings, self.matches, strict=True)):
            column = self.columns[index]
            if column and (first := self.columns.index(column)) < index:
                raise NeedsMatching(
                    f"the column {column} appears twice, as {headings[first]!r:.100} and "
                    f"{heading!r:.100}; ignore or delete one of them"
                )
            if match and not column:
                column_of(match, self.parameters)
            if self.is_unknown(index):
                warnings.append(check_unknown_heading(heading, self.parameters))
        for index, problem in self.table.problems.items():
            is_ignored = any(headings[index : index + 1]) and not self.columns[index]
            if not is_ignored or index in self.identifying:
                raise Misuse(problem)
        return warnings

    def is_unknown(self, index: int) -> bool:
        """Tell whether neither the layout nor coord knows the heading at a position."""
        heading = self.table.headings[index]
        is_open = self.matches[index] is None and index not in self.identifying
        return is_open and bool(heading) and not self.columns[index] and not is_notes(heading)

    def row_of(self, cells: Sequence[str]) -> dict[str, str]:
        """Return the cells of a row by column, without the ignored ones."""
        return {column: cell for column, cell in zip(self.columns, cells, strict=False) if column}

    def has_content(self, cells: Sequence[str]) -> bool:
        """Tell whether a row has more than ignored cells, such as a note or a subheading."""
        return any(
            cell and (column or index in self.identifying)
            for index, (column, cell) in enumerate(zip(self.columns, cells, strict=False))
        )

    def own_headings(self) -> dict[str, str]:
        """Return the file's heading for each column."""
        return dict(zip(self.columns, self.table.headings, strict=True))

    def label_of(self, number: int) -> str:
        """Return the cells that identify a row, as the file has them; "" if it has a name."""
        cells = self.table.rows[number]
        return " ".join(
            cell_text(cell) for index in self.identifying for cell in cells[index : index + 1]
        ).strip()[:100]

    def date_order(self) -> DateOrder:
        """Return the order of day and month that the table reveals, if any."""
        return date_order_of(map(self.row_of, self.table.rows.values()))

    def name_of(self, cells: Sequence[str], source: str, dates: DateOrder) -> str:
        """Return the name of a row's schedule in the sheet `source`, or raise Misuse."""
        if self.identifying:
            return self._derive_name(cells, source, dates)
        name = cell_text(read_text(self.row_of(cells).get("name", "")))
        if not name:
            raise Misuse("the column name is empty; enter the schedule's name in this row")
        if not is_name(name):
            raise Misuse(
                f"a name has up to {NAME_CHARS_MAX} letters from A to Z, digits and _ . @ -; "
                "change it, or choose this column as the one that identifies a row"
            )
        return name

    def _derive_name(self, cells: Sequence[str], source: str, dates: DateOrder) -> str:
        """Return a name that does not depend on case, spaces, or how dates are written."""
        values = {}
        for index in self.identifying:
            cell = cells[index] if index < len(cells) else ""
            with suppress(Misuse):  # the row reports an invalid cell with its column
                cell = canonical_cell(self.columns[index], cell, Style(dates=dates))
            text = unicodedata.normalize("NFKD", cell_text(cell)).casefold()
            values[self.table.headings[index]] = " ".join(text.split())
        if not any(values.values()):
            raise Misuse(f"{' and '.join(values)} must be filled in, to identify the row")
        # Stored schedules have these names, so this must never change.
        texts = sorted(values.values())
        digest = hashlib.sha256("\n".join((source, *texts)).encode()).hexdigest()
        words = re.findall(r"[a-z0-9]+", " ".join(texts).encode("ascii", "ignore").decode())
        stem = "-".join(words)[:_WORDS_CHARS_MAX].rstrip("-") or "row"
        return f"{self.layout.name_prefix}{stem}-{digest[:8]}"


def may_be_derived(key: str) -> bool:
    """Tell whether the key of a row ends like one that is derived from its cells."""
    return re.search(r"-[0-9a-f]{8}\Z", key) is not None


def _function_names(
    table: Table, settings: Sequence[str], chosen: str, stored: Mapping[str, Schedule]
) -> set[str]:
    """Return the functions that are chosen, that the rows name, or that their schedules start."""
    functions = {chosen}
    for cells in table.rows.values():
        row = dict(zip(settings, cells, strict=False))
        schedule = stored.get(cell_text(row.get("name", "")))
        functions.add(cell_text(row.get("job", "")) or (schedule.job.name if schedule else ""))
    if not table.rows:  # a sheet from which all rows were deleted still has their headings
        functions |= {schedule.job.name for schedule in stored.values()}
    return functions - {""}
