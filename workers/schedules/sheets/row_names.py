"""Finds the schedule of each row of a file; `row_pairs` has the rules for rows without names.

A name in a file decides. If a sheet gets a column of names later, its pushes keep their derived
names, and the import records the new names as their keys.
"""

import asyncio
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import count

from attrs import Factory, evolve, frozen

from coord.errors import Misuse
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.concurrently import AT_ONCE
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.edits.repeated_sends import due_of_single_push
from coord.workers.schedules.message import text_of
from coord.workers.schedules.schedule import Schedule, SheetLayout
from coord.workers.schedules.sheets.csv_file import text_cell
from coord.workers.schedules.sheets.matching import MESSAGE_COLUMNS, MatchedTable, may_be_derived
from coord.workers.schedules.sheets.ownership import ImportedRow, SheetRecords, names_by_key
from coord.workers.schedules.sheets.pending_pushes import RECENT_MS, read_push_states
from coord.workers.schedules.sheets.row_pairs import (
    Pairing,
    Push,
    Row,
    Traits,
    pair_rows,
    pair_unchanged,
)
from coord.workers.schedules.sheets.rows import Style, with_cells
from coord.workers.schedules.sheets.schedule_labels import (
    as_derived_name,
    schedule_label,
)
from coord.workers.schedules.sheets.times import WHEN_COLUMNS, when_cells
from coord.workers.timetable.times import next_due


@frozen
class FileRow:
    """A valid row: its key, which is its name if it has one, and its cells by column."""

    key: str
    cells: Mapping[str, str]


@frozen
class PairCandidate:
    """A push that a row may be.

    Attributes:
        name, title, text: its name, what people call it, and its message.
        time: when it is or was due, in its own zone.
        is_half_sent: whether its run has begun, and is stopped or unfinished.
    """

    name: str
    title: str
    text: str
    time: str
    is_half_sent: bool


@frozen
class RowPair:
    """A changed row without a name, and the push that it is; see `pairs` of `plan_import`.

    Attributes:
        row: its number in the spreadsheet.
        label, text: the cells that identify it, and its message.
        name: its push in this plan; "" if it is a new one, and None if that is ambiguous.
        candidates: the pushes that it may be, the most likely first.
    """

    row: int
    label: str
    text: str
    name: str | None
    candidates: tuple[PairCandidate, ...]


@frozen
class RowNames:
    """The schedules of a file's rows.

    Attributes:
        by_row: the name of each row's schedule, by row number. Ambiguous rows have none.
        new_keys: by name, the keys that the import has to record.
        pairs: the rows whose schedule is proposed, chosen or ambiguous.
    """

    by_row: Mapping[int, str]
    new_keys: Mapping[str, str] = Factory(dict)
    pairs: tuple[RowPair, ...] = ()


@frozen
class RowNamer:
    """Names the rows of one file; see `plan_import` for `remove` and `chosen`, its `pairs`.

    Unless it `proposes` pairs, a row that only resembles a push is a new one.
    """

    context: EditContext
    catalog: Catalog
    stored: Mapping[str, Schedule]
    records: SheetRecords
    matched: MatchedTable
    style: Style
    source: str
    remove: Collection[str]
    chosen: Mapping[int, str]
    proposes: bool

    @property
    def _imported(self) -> Mapping[str, ImportedRow]:
        return self.records.rows.get(self.source, {})

    async def find_names(self, rows: Mapping[int, FileRow]) -> RowNames:
        """Return the names for rows, by row number; raise Misuse for an impossible choice."""
        imported = self._imported
        names = {} if self.matched.identifying else self._find_named(rows)
        free = imported.keys() - names.values()
        if not self.matched.identifying:  # a name that a person has chosen is never replaced
            was_derived = bool(self.records.layouts.get(self.source, SheetLayout()).name_from)
            free = {name for name in free if was_derived and may_be_derived(imported[name].key)}
        keys = self._find_recorded_keys(rows, rows.keys() - names.keys())
        by_key = self._pair_by_key(keys, free)
        can_swap_keys = self.matched.is_identified_by(*WHEN_COLUMNS, *MESSAGE_COLUMNS)
        if not self.proposes or (self.matched.identifying and not can_swap_keys):
            names |= by_key
            free -= {*by_key.values()}
        described = await self._describe({n: rows[n] for n in rows if free and n not in names})
        changed = {
            number: self._to_row(keys[number], schedule) for number, schedule in described.items()
        }
        last_rows = {
            name: self._to_row(imported[name].key, imported[name].schedule)
            for name in sorted(free, key=lambda name: (name not in self.stored, name))
            if changed
        }
        names |= pair_unchanged(changed, last_rows)
        changed = {number: row for number, row in changed.items() if number not in names}
        free -= {*names.values()}
        pushes = await self._read_pushes(free, changed.values()) if changed else {}
        chosen = self._check_choices(rows, names, pushes)
        pairing = Pairing({number: name for number, name in chosen.items() if name}, {})
        if self.proposes or chosen:
            by_key = {number: name for number, name in by_key.items() if name in free}
            pairing = pair_rows(changed, pushes, by_key, chosen, has_other_pairs=bool(names))
        pairs = [
            RowPair(
                row=number,
                label=self.matched.label_of(number) or rows[number].key,
                text=text_of(schedule) if (schedule := described[number]) else "",
                name=pairing.names.get(number, chosen.get(number)),
                candidates=tuple(self._to_candidate(name, pushes) for name in candidates),
            )
            for number, candidates in pairing.candidates.items()
            if self.proposes or number in chosen
        ]
        names |= {n: name for n, name in pairing.names.items() if self.proposes or n in chosen}
        ambiguous = {pair.row for pair in pairs if pair.name is None}
        names |= self._name_new_rows(
            {n: row.key for n, row in rows.items() if n not in names and n not in ambiguous}
        )
        new_keys = {
            name: key
            for number, name in names.items()
            if (key := rows[number].key) != (imported[name].key if name in imported else name)
            and (self.matched.identifying or key != name)
        }
        return RowNames(dict(sorted(names.items())), new_keys, tuple(pairs))

    def _find_named(self, rows: Mapping[int, FileRow]) -> dict[int, str]:
        """Return the schedules of the rows whose names are known."""
        recorded = names_by_key(self._imported, self.stored)
        in_file = {row.key for row in rows.values()}
        names = {}
        for number, row in rows.items():
            earlier = [name for name in recorded.get(row.key, ()) if name not in in_file]
            if earlier and row.key not in self._imported:
                names[number] = earlier[0]
            elif row.key in self.stored or row.key in self._imported:
                names[number] = row.key
        return names

    def _find_recorded_keys(
        self, rows: Mapping[int, FileRow], numbers: Collection[int]
    ) -> dict[int, str]:
        """Return the keys that rows have with the identifying columns of the last import."""
        matched = self.matched
        keys = {number: rows[number].key for number in numbers}
        remembered = self.records.layouts.get(self.source)
        if not remembered or not (former := matched.find_positions(remembered.name_from)):
            return keys
        if former == matched.identifying:
            return keys
        known = {row.key for row in self._imported.values()}
        as_before = evolve(matched, identifying=former)
        for number in numbers:
            with suppress(Misuse):  # those cells are empty, so the row is new
                key = as_before.name_of(matched.table.rows[number], self.source, self.style.dates)
                if key in known and keys[number] not in known:
                    keys[number] = key
        return keys

    def _pair_by_key(self, keys: Mapping[int, str], free: Collection[str]) -> dict[int, str]:
        """Return the schedule of each row whose key no other row or schedule has."""
        names = names_by_key({name: self._imported[name] for name in free}, self.stored)
        row_counts = Counter(keys.values())
        return {
            number: names[key][0]
            for number, key in keys.items()
            if row_counts[key] == 1 and len(names.get(key, ())) == 1
        }

    async def _describe(self, rows: Mapping[int, FileRow]) -> dict[int, Schedule | None]:
        """Return the schedule that each row would create, if its cells are enough for that."""
        described: dict[int, Schedule | None] = dict.fromkeys(rows)
        for position, (number, row) in enumerate(rows.items(), 1):
            if not position % AT_ONCE:
                await asyncio.sleep(0)  # a console must keep answering
            cells = {**row.cells, "job": row.cells.get("job") or text_cell(self.matched.layout.job)}
            with suppress(Misuse):  # its plan reports any error
                described[number] = with_cells(row.key, None, cells, self.catalog, self.style)
        return described

    def _to_row(self, key: str, schedule: Schedule | None) -> Row:
        if schedule is None:
            return Row(key, None)
        is_past = next_due(schedule.rule, self.context.timer.now_unix_ms()) is None
        return Row(key, self._to_traits(schedule), is_past)

    def _to_traits(self, schedule: Schedule) -> Traits:
        return Traits.of(schedule, self.catalog, has_zones="zone" in self.matched.columns)

    def _last_version(self, name: str) -> Schedule:
        return self.stored.get(name) or self._imported[name].schedule

    async def _read_pushes(self, names: Collection[str], rows: Iterable[Row]) -> dict[str, Push]:
        """Return those of the sheet's schedules that some rows may take over.

        One that a person has removed elsewhere counts, so that an edited row cannot bring it back.
        So does a half-sent one that was removed with its row, so that it goes only to the rest.
        """
        records = self.records
        returning = self._find_returning(names, rows)
        own = [
            name
            for name in sorted(names)
            if (name in self.stored or name in records.removed_elsewhere or name in returning)
            and records.owners[name][-1:] == (self.source,)
            and name not in self.remove
        ]
        denied = await self.context.denied(own)
        schedules = [self._last_version(name) for name in own if name not in denied]
        states = await read_push_states(self.context, schedules)
        has_timed_keys = self.matched.is_identified_by("date", "at")
        pushes = {}
        for schedule in schedules:
            if schedule.name in returning and states[schedule.name] != "half-sent":
                continue
            row = self._imported[schedule.name]
            versions = [*map(self._to_traits, (schedule, *row.versions))]
            pushes[schedule.name] = Push(
                row.key, versions, states[schedule.name], {*row.keys} if has_timed_keys else ()
            )
        return pushes

    def _find_returning(self, names: Iterable[str], rows: Iterable[Row]) -> set[str]:
        """Return the recent single pushes that imports have removed, and whose message is back."""
        messages = {(row.traits.audience, row.traits.message) for row in rows if row.traits}
        earliest_unix_ms = self.context.timer.now_unix_ms() - RECENT_MS
        schedules = (
            self._imported[name].schedule
            for name in names
            if name not in self.stored and name not in self.records.removed_elsewhere
        )
        recent = {
            schedule.name: self._to_traits(schedule)
            for schedule in schedules
            if due_of_single_push(schedule) > earliest_unix_ms
        }
        return {name for name, it in recent.items() if (it.audience, it.message) in messages}

    def _check_choices(
        self, rows: Collection[int], certain: Mapping[int, str], pushes: Collection[str]
    ) -> dict[int, str]:
        """Return the choices that apply. A repeated request finds its rows unchanged."""
        row_counts = Counter(self.chosen.values())
        for number, name in self.chosen.items():
            if number not in rows:
                raise Misuse(f"cannot pair row {number}: the file has no valid row of that number")
            if name and name != certain.get(number):
                if number in certain:
                    cause = f"the row belongs to {certain[number]}"
                elif name not in pushes or row_counts[name] > 1:
                    cause = "it has another row, or is no push of this sheet"
                else:
                    continue
                raise Misuse(f"cannot pair row {number} with {name!r:.100}: {cause}")
        return {n: name for n, name in self.chosen.items() if pushes and n not in certain}

    def _to_candidate(self, name: str, pushes: Mapping[str, Push]) -> PairCandidate:
        schedule = self._last_version(name)
        return PairCandidate(
            name=name,
            title=schedule_label(schedule),
            text=text_of(schedule),
            time=" ".join(when_cells(schedule.rule).values()),
            is_half_sent=name in pushes and pushes[name].state == "half-sent",
        )

    def _name_new_rows(self, keys: Mapping[int, str]) -> dict[int, str]:
        """Name each row after its key, with a number if the sheet has used that name."""
        if not self.matched.identifying:
            return dict(keys)
        names = {}
        suffixes: dict[str, Iterator[int]] = {}
        for number, key in keys.items():
            stem = as_derived_name(key)
            numbered = (
                f"{stem}-{suffix}" if suffix > 1 else stem
                for suffix in suffixes.setdefault(stem, count(1))
            )
            names[number] = next(name for name in numbered if name not in self._imported)
        return names
