"""Imports one row: finds its base, merges it, and applies the user's choice.

Choosing the file restores a removed schedule with its pause and skips. To keep it removed, delete
its row. If a schedule has no recorded import, the row wins by default, and the preview lists the
edits that it overwrites. A program that undoes its own import can apply the same file again. Any
other undo counts as a correction.
"""

from collections.abc import Mapping, Sequence

from attrs import Factory, evolve, frozen
from msgspec.structs import replace

from coord.errors import Misuse
from coord.workers.older.edits import source_of
from coord.workers.reconcile.merge import changed_fields
from coord.workers.schedules.bulk_actions.action_plans import describe_edit
from coord.workers.schedules.bulk_actions.action_records import find_action
from coord.workers.schedules.checks import check_schedule
from coord.workers.schedules.edits.history import Version, read_history
from coord.workers.schedules.edits.kind import ScheduleKind
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.sheets.csv_file import cell_text
from coord.workers.schedules.sheets.exported_rows import Origin, merge_with_export
from coord.workers.schedules.sheets.imported_rows import (
    Choice,
    MergedRow,
    labels,
    last_editors,
    last_imported,
    merge_with_base,
    merge_without_base,
    with_fields,
)
from coord.workers.schedules.sheets.overwritten_edits import EditGuard, Importer
from coord.workers.schedules.sheets.ownership import NO_SHEET, Owners
from coord.workers.schedules.sheets.rows import REVISION, Style, with_cells
from coord.workers.schedules.sheets.times import KINDS
from coord.workers.timetable.calendar import as_stored

_DELETED = "the exported schedule has been deleted since the export"
_UNCOMPARABLE = "it was edited so much since the last import that the row cannot be merged"


@frozen
class RowResult:
    """What the import of a row does.

    Attributes:
        merged: both possible results.
        choice: the one that applies.
        base: what to record for the next import; None if there is nothing new to record.
        is_exported: whether the row was merged against its export.
        is_new_to_sheet: whether a named sheet becomes an owner of the schedule.
        other_source: the sheet that last imported it, if this one is no owner yet; otherwise "".
        owner: the sheet that last imported it, or `NO_SHEET`.
    """

    merged: MergedRow
    choice: Choice
    base: Schedule | None = None
    is_exported: bool = False
    is_new_to_sheet: bool = False
    other_source: str = ""
    owner: str = NO_SHEET

    @property
    def schedule(self) -> Schedule | None:
        """The schedule after the import; None if it stays removed."""
        return self.merged.file if self.choice == "file" else self.merged.current


@frozen
class RowImporter:
    """Imports the rows of one file; see `plan_import` for `choices`, `overwrite` and `source`.

    Each row is a three-way merge with the stored schedule. Its "base" is the version that the row
    was exported from, or else what the row said at its last import. A "sheet" is a source of
    imports, named by `source`; several sheets can have a row for the same schedule.
    """

    kind: ScheduleKind
    rows: Mapping[str, Mapping[str, str]]
    style: Style
    origin: Origin
    author: tuple[str, str]
    choices: Mapping[str, Choice]
    overwrite: bool
    source: str
    importer: Importer
    _is_import: dict[str, bool] = Factory(dict)  # by action

    async def result(self, name: str, present: Schedule | None) -> RowResult:
        """Merge the row `name` with the stored schedule, and apply the user's choice.

        Raises:
            Misuse: the row is invalid.
        """
        context = self.kind.context
        history = await read_history(context.client, context.places, name)
        if merged := await self._merge_exported(name, history, present):
            result = evolve(self._choose(name, merged), is_exported=True)
        else:
            result = self._import_without_revision(name, history, present)
        sources = Owners(version.edit for version in history).sources
        owners = [source for source in sources if source != NO_SHEET]
        result = evolve(result, owner=owners[-1]) if owners else result
        if not self.source or present is None or self.source in sources:
            return result
        other_source = next(filter(None, reversed(sources)), "")
        # An export contains the rows of all sheets, which does not mean that they have moved to it.
        is_copy = result.is_exported and bool(other_source)
        return evolve(result, is_new_to_sheet=not is_copy, other_source=other_source)

    def _import_without_revision(
        self, name: str, history: Sequence[Version], present: Schedule | None
    ) -> RowResult:
        """Merge a row against its last import, and choose the base for the next import."""
        last_import = last_imported(self.kind, history, self.author, self.source)
        if present is None and history and history[-1].edit.source == self.source:
            last_import = None  # this sheet removed the schedule, and now has its row again
        base = (last_import.imported or last_import.schedule) if last_import else None
        merged, from_row = self._merge_imported(name, history, base, present)
        is_base_own = last_import is None or source_of(last_import) == self.source
        if present and last_import and not merged.conflict:
            if is_base_own:
                merged = self._keep_other_sheet(name, history, merged, from_row)
            elif last_import.source:
                merged = self._override_other_sheet(last_import.source, present, merged)
        can_create = any(self.rows[name].get(column) for column in KINDS)
        guard = EditGuard(self.kind, self.importer, self.author, can_create)
        merged = guard.protect(history, present, merged, from_row)
        result = self._choose(name, merged)
        is_unresolved = merged.conflict and result.choice == "current" and name not in self.choices
        next_base = merged.open_base if is_unresolved else from_row
        if result.schedule is None or next_base is None:
            return result
        if self._is_different(base, next_base) or (self.source and not is_base_own):
            return evolve(result, base=next_base)
        return result

    def _override_other_sheet(self, other: str, present: Schedule, merged: MergedRow) -> MergedRow:
        """Report a row that is new to this sheet and contradicts another. The newer row wins."""
        disputed = self._changed_settings(present, merged.current or present)
        if not disputed:
            return merged
        conflict = _describe_disagreement(other, disputed)
        return MergedRow(present, merged.current, conflict, "file", has_edits=merged.has_edits)

    def _keep_other_sheet(
        self, name: str, history: Sequence[Version], merged: MergedRow, from_row: Schedule
    ) -> MergedRow:
        """Report unchanged cells that another sheet has overridden. The newer values stay."""
        current = merged.current
        if current is None or not merged.has_edits:
            return merged
        set_by = {
            setting: source
            for setting, version in last_editors(self.kind, history).items()
            if (source := source_of(version.edit)) is not None and source != self.source
        }
        try:
            row = self._apply_row(name, current)
            disputed = self._changed_settings(current, row) & set_by.keys()
            file = with_fields(self.kind, current, self.kind.fields(row), disputed)
        except Misuse:  # the row no longer fits the edits, which stay
            return merged
        if not disputed:
            return merged
        conflict = _describe_disagreement(set_by[min(disputed)], disputed)
        return MergedRow(current, file, conflict, open_base=from_row, has_edits=True)

    def _changed_settings(self, old: Schedule, new: Schedule) -> set[str]:
        return changed_fields(self.kind.fields(old), self.kind.fields(new)) - self.kind.switches

    async def _merge_exported(
        self, name: str, history: Sequence[Version], present: Schedule | None
    ) -> MergedRow | None:
        """Merge a row against the version in its column `revision`; None if there is none."""
        cell = cell_text(self.rows[name].get(REVISION, ""))
        revision, is_from_here = self.origin.read(name, cell)
        versions_since = [version for version in history if version.revision >= revision]
        if (
            versions_since
            and versions_since[0].revision == revision
            and (exported := versions_since[0].edit.schedule)
        ):
            from_row = self._apply_row(name, exported)
            if exported == present and not versions_since[1:]:
                return MergedRow(from_row, from_row)
            imports = await self._imports_among(versions_since[1:])
            return merge_with_export(
                kind=self.kind,
                since=versions_since,
                present=present,
                wanted=from_row,
                author=self.author,
                imports=imports,
                importer=self.importer,
            )
        # The exported schedule was deleted if the history of this name starts after the export. A
        # schedule that was written directly as a key exists without a history.
        was_deleted = history[0].revision > revision if history else present is None
        if not (is_from_here and was_deleted):
            return None
        try:
            from_row = self._apply_row(name, present)
        except Misuse:  # such as a hidden value, which was deleted with the schedule
            if self.overwrite or self.choices.get(name) == "file":
                raise
            return MergedRow(present, None, _DELETED)
        return MergedRow(present, from_row, _DELETED if from_row != present else "")

    def _merge_imported(
        self, name: str, history: Sequence[Version], base: Schedule | None, present: Schedule | None
    ) -> tuple[MergedRow, Schedule]:
        """Return the merge against the last import, and the schedule that the row describes."""
        if base is None or (present and not self._is_different(base, present)):
            from_row = self._apply_row(name, present)
            if base is None and present is not None:
                return merge_without_base(self.kind, history, present, from_row), from_row
            return MergedRow(from_row, from_row), from_row
        try:
            from_row = self._apply_row(name, base)
        except Misuse:  # the row may rely on an edit, such as a new function
            from_row = self._apply_row(name, present)
            return MergedRow(
                present, from_row, _UNCOMPARABLE if from_row != present else ""
            ), from_row
        if present is not None:
            return merge_with_base(self.kind, history, base, present, from_row), from_row
        removal_text = describe_edit(history[-1], "removed")
        conflict = f"{removal_text} since the last import, but the file changes it"
        return MergedRow(
            None, from_row, conflict if self._is_different(base, from_row) else ""
        ), from_row

    def _choose(self, name: str, merged: MergedRow) -> RowResult:
        """Apply the user's choice. Without a conflict, "file" stands for the whole row."""
        choice = self.choices.get(name, "file" if self.overwrite else merged.default)
        if merged.has_edits and merged.conflict:
            merged = self._keep_missing_columns(name, merged)
        if merged.has_edits and (self.overwrite or not merged.conflict):
            try:
                merged = evolve(merged, file=self._apply_row(name, merged.file))
            except Misuse:  # the row no longer fits the edits, which matters only if it must win
                if choice == "file":
                    raise
        return RowResult(merged, choice)

    def _keep_missing_columns(self, name: str, merged: MergedRow) -> MergedRow:
        """Complete the file's side of a conflict from the current schedule, not from the base.

        One setting can span several columns, as a cron rule spans `days` and `time`. A file that
        has only `time` must not bring back the old days.
        """
        current = merged.current
        if current is None or merged.file is None:
            return merged
        disputed = changed_fields(self.kind.fields(current), self.kind.fields(merged.file))
        try:
            row = self.kind.fields(self._apply_row(name, current))
            return evolve(merged, file=with_fields(self.kind, current, row, disputed))
        except Misuse:  # the row fits only the base, and the conflict shows all that would change
            return merged

    def _apply_row(self, name: str, old: Schedule | None) -> Schedule:
        """Return `old` with a row's cells applied, in stored form so that it can be compared."""
        cells = {column: cell for column, cell in self.rows[name].items() if column != REVISION}
        new = with_cells(name, old, cells, self.kind.catalog, self.style)
        if new is old:
            return new
        if new.rule.calendar is not None:
            check_schedule(new)
            new = replace(new, rule=replace(new.rule, calendar=as_stored(new.rule.calendar)))
        return new

    async def _imports_among(self, versions: Sequence[Version]) -> set[str]:
        """Return the IDs of the imports among the bulk actions that made these edits."""
        context = self.kind.context
        actions = {version.edit.action for version in versions} - {""}
        for action in actions - self._is_import.keys():
            record = await find_action(context.client, context.places, action)
            self._is_import[action] = record is not None and record.what == "import"
        return {action for action in actions if self._is_import[action]}

    def _is_different(self, old: Schedule | None, new: Schedule) -> bool:
        """Tell whether two schedules differ in more than their gaps; True if `old` is None."""
        if old is None or old.says_the_same(new):
            return old is None
        return bool(
            changed_fields(self.kind.fields(old), self.kind.fields(new))
            - self.kind.unreported_switches
        )


def _describe_disagreement(source: str, settings: set[str]) -> str:
    sheet = f"the sheet {source}" if source else "an unnamed sheet"
    return f"{sheet} has a different value for {labels(settings)}"
