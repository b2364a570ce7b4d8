"""Keeps an import in the console from silently replacing a newer value. Pure functions.

The invariant: a row without a revision replaces a value without a conflict only if

- the importer's name made the last change of that setting. A creation, an undo and a restore are
  changes; only a rollback is not. Anybody may correct a creation with a row that has no days or
  date, because such a row was written for the existing schedule.
- the setting has never had the row's value, and
- the file was saved after that last change.

The last two conditions also hold where all people have one name, as in a console without logins.
The console guesses which sheet a file is, so this check reads the history, and not a sheet's base.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress

from attrs import Factory, define, evolve, frozen

from coord.errors import Misuse
from coord.workers.older.edits import source_of
from coord.workers.reconcile.merge import ABSENT, Fields, changed_fields, same, with_whole_groups
from coord.workers.schedules.bulk_actions.action_plans import describe_edit
from coord.workers.schedules.edits.history import Version
from coord.workers.schedules.edits.kind import ScheduleKind
from coord.workers.schedules.schedule import Edit, Schedule
from coord.workers.schedules.sheets.imported_rows import MergedRow, labels, with_fields


@frozen
class Importer:
    """Who makes an import.

    Attributes:
        is_person: whether it is a user of the console. A program or a command names its sheet, so
            the merge alone decides.
        saved_unix_ms: when the person's file was last saved; None if that is unknown.
    """

    is_person: bool = False
    saved_unix_ms: int | None = None

    def has_file_older_than(self, edit: Edit) -> bool:
        """Tell whether the file is known to have been saved before an edit."""
        return self.saved_unix_ms is not None and self.saved_unix_ms < edit.at_unix_ms


PROGRAM = Importer()
_BEFORE_CREATION = sentinel("_BEFORE_CREATION")


@frozen
class _Change:
    version: Version
    old_value: object


@define
class _Setting:
    """The history of one setting: the changes that were not rolled back, oldest first.

    `declined_values` are values that imported rows had, but that their imports did not store.
    """

    changes: list[_Change] = Factory(list)
    declined_values: list[object] = Factory(list)

    def add_change(self, change: _Change, new_value: object) -> None:
        """Add a change, unless it is the rollback of the previous one."""
        is_rollback = change.version.rolled_back_action
        if is_rollback and self.changes and same(self.changes[-1].old_value, new_value):
            self.changes.pop()
        else:
            self.changes.append(change)

    def has_had(self, value: object) -> bool:
        earlier_values = (*(change.old_value for change in self.changes), *self.declined_values)
        return any(same(value, earlier) for earlier in earlier_values)


@frozen
class EditGuard:
    """Turns a row into a conflict where it would replace a value that may be newer.

    `can_create` tells whether the row says when its schedule runs.
    """

    kind: ScheduleKind
    importer: Importer
    author: tuple[str, str]
    can_create: bool

    def protect(
        self,
        history: Sequence[Version],
        present: Schedule | None,
        merged: MergedRow,
        from_row: Schedule,
    ) -> MergedRow:
        """Return the merge of a row, in which other people's changes stay unless the user chooses.

        Args:
            history: all edits of the schedule.
            present: the stored schedule.
            merged: the merge of the row with the base that the sheet has.
            from_row: the schedule that the row describes.
        """
        by_default = merged.file if merged.default == "file" else merged.current
        if not self.importer.is_person or by_default is None or not history:
            return merged
        if present is None:
            return self._protect_removal(history[-1], merged)
        present_fields = self.kind.fields(present)
        new_fields = self.kind.fields(by_default)
        changed_names = changed_fields(present_fields, new_fields) - self.kind.unreported_switches
        if not changed_names:
            return merged
        settings = self._read_settings(history, changed_names)
        disputed = {
            name: setting.changes[-1].version
            for name, setting in settings.items()
            if self._is_disputed(name, setting, new_fields.get(name, ABSENT), merged)
        }
        if not disputed:
            return merged
        last_change = disputed[min(disputed)]
        verb = "created" if last_change is history[0] else "edited"
        file = (
            "the older file" if self.importer.has_file_older_than(last_change.edit) else "the file"
        )
        conflict = (
            f"{describe_edit(last_change, verb)}, and {file} has a different {labels(disputed)}"
        )
        kept_names = with_whole_groups(disputed, self.kind.groups(present_fields, new_fields))
        current = present  # if the file has no other changes, or they do not fit the kept values
        open_base = None
        with suppress(Misuse):
            # A rebuilt schedule can differ in its bookkeeping, which would count as a change.
            if changed_names.difference(kept_names):
                current = with_fields(self.kind, by_default, present_fields, kept_names)
            next_base = merged.open_base if merged.conflict else from_row
            open_base = next_base and with_fields(self.kind, next_base, present_fields, kept_names)
        return evolve(
            merged,
            current=current,
            conflict=merged.conflict or conflict,
            default="current",
            open_base=open_base,
        )

    def _is_disputed(
        self, name: str, setting: _Setting, new_value: object, merged: MergedRow
    ) -> bool:
        """Tell whether a new value may be older than the one that it would replace."""
        if not setting.changes:
            return False
        edit = setting.changes[-1].version.edit
        if name == "paused" and not new_value and source_of(edit) is None:
            return False  # an import never ends a person's pause
        if setting.has_had(new_value) or self.importer.has_file_older_than(edit):
            return True
        if setting.changes[-1].old_value is _BEFORE_CREATION and not self.can_create:
            return False
        # A sheet that is new to the row reports a conflict already, and wins with a new value.
        return (edit.by, edit.user) != self.author and merged.default == "current"

    def _protect_removal(self, removal: Version, merged: MergedRow) -> MergedRow:
        """Make it a conflict if a row would re-create a removed schedule."""
        if removal.rolled_back_action:
            return merged
        conflict = f"{describe_edit(removal, 'removed')}, but the file has its row"
        return MergedRow(None, merged.file, conflict)

    def _read_settings(
        self, history: Sequence[Version], names: Collection[str]
    ) -> dict[str, _Setting]:
        """Return the history of some settings."""
        settings = {name: _Setting() for name in names}
        old_fields: Fields = {"paused": False}  # anybody may pause what was never paused
        for version in history:
            if version.edit.schedule is None:
                continue
            fields = self.kind.fields(version.edit.schedule)
            imported = self.kind.fields(version.edit.imported) if version.edit.imported else fields
            for name, setting in settings.items():
                value = fields.get(name, ABSENT)
                if not same(imported_value := imported.get(name, ABSENT), value):
                    setting.declined_values.append(imported_value)
                if not same(old_value := old_fields.get(name, ABSENT), value):
                    is_creation = version is history[0]
                    change = _Change(version, _BEFORE_CREATION if is_creation else old_value)
                    setting.add_change(change, value)
            old_fields = fields
        return settings
