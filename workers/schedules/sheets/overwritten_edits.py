"""Keeps an import in the console from silently replacing somebody else's change. Pure functions.

The console guesses which sheet a file is, so the base of a merge can come from somebody else's
file. This check does not use that base. It reads from the history who last changed each setting.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from enum import Enum, auto

from attrs import Factory, define, evolve, frozen

from coord.errors import Misuse
from coord.workers.reconcile.merge import ABSENT, Fields, changed_fields, same, with_whole_groups
from coord.workers.schedules.bulk_actions.action_plans import describe_edit
from coord.workers.schedules.edits.history import Version, source_of
from coord.workers.schedules.edits.kind import ScheduleKind
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.sheets.imported_rows import MergedRow, labels, with_fields


class Importer(Enum):
    """Who makes an import."""

    PROGRAM = auto()
    """A program or a command. It names its sheet, so the merge alone decides."""
    KNOWN_PERSON = auto()
    """A user of a console that tells people apart."""
    ANONYMOUS_PERSON = auto()
    """A user of a console that records all people under one name."""


@frozen
class _Change:
    version: Version
    old_value: object


@define
class _Setting:
    """The history of one setting: the changes that were not undone, oldest first.

    `declined_values` are values that imported rows had, but that their imports did not store.
    """

    changes: list[_Change] = Factory(list)
    declined_values: list[object] = Factory(list)

    def add_change(self, change: _Change, new_value: object) -> None:
        """Add a change, unless it is a rollback or its author's undo of the previous one."""
        edit = change.version.edit
        if self.changes and edit.what == "undo" and same(self.changes[-1].old_value, new_value):
            undone = self.changes[-1].version.edit
            is_own = (edit.by, edit.user) == (undone.by, undone.user)
            if is_own or change.version.rolled_back_action:
                self.changes.pop()
                return
        self.changes.append(change)

    def has_had(self, value: object) -> bool:
        earlier_values = (*(change.old_value for change in self.changes), *self.declined_values)
        return any(same(value, earlier) for earlier in earlier_values)


@frozen
class EditGuard:
    """Turns a row into a conflict where it would replace a change that may be somebody else's."""

    kind: ScheduleKind
    importer: Importer
    author: tuple[str, str]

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
        if self.importer is Importer.PROGRAM or by_default is None or not history:
            return merged
        if present is None:
            return self._protect_removal(history[-1], merged)
        present_fields = self.kind.fields(present)
        new_fields = self.kind.fields(by_default)
        changed_names = changed_fields(present_fields, new_fields) - self.kind.untold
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
        conflict = (
            f"{describe_edit(disputed[min(disputed)], 'edited')}, "
            f"and the file has a different {labels(disputed)}"
        )
        kept_names = with_whole_groups(disputed, self.kind.groups(present_fields, new_fields))
        current = present  # if the file's other changes do not fit the kept values
        open_base = None
        with suppress(Misuse):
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
        """Tell whether a new value would replace a change that may be somebody else's."""
        if not setting.changes:
            return False
        edit = setting.changes[-1].version.edit
        if name == "paused" and not new_value and source_of(edit) is None:
            return False  # an import never ends a person's pause
        if (edit.by, edit.user) == self.author:
            return self.importer is Importer.ANONYMOUS_PERSON and setting.has_had(new_value)
        # A sheet that is new to the row reports a conflict already, and wins with a new value.
        return merged.default == "current" or setting.has_had(new_value)

    def _protect_removal(self, removal: Version, merged: MergedRow) -> MergedRow:
        """Make it a conflict if a row would re-create a schedule that others may have removed."""
        edit = removal.edit
        is_trusted = self.importer is Importer.KNOWN_PERSON or edit.what == "undo"
        if removal.rolled_back_action or (is_trusted and (edit.by, edit.user) == self.author):
            return merged
        conflict = f"{describe_edit(removal, 'removed')}, but the file has its row"
        return MergedRow(None, merged.file, conflict)

    def _read_settings(
        self, history: Sequence[Version], names: Collection[str]
    ) -> dict[str, _Setting]:
        """Return the history of some settings. The creation of the schedule is not a change."""
        settings = {name: _Setting() for name in names}
        old_fields: Fields | None = None
        for version in history:
            if version.edit.schedule is None:
                continue
            fields = self.kind.fields(version.edit.schedule)
            imported = self.kind.fields(version.edit.imported) if version.edit.imported else fields
            for name, setting in settings.items():
                value = fields.get(name, ABSENT)
                if not same(imported_value := imported.get(name, ABSENT), value):
                    setting.declined_values.append(imported_value)
                if old_fields and not same(old_value := old_fields.get(name, ABSENT), value):
                    setting.add_change(_Change(version, old_value), value)
            old_fields = fields
        return settings
