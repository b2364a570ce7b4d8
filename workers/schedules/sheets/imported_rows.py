"""Merges a row with the edits made since the same row was last imported. Pure functions.

Each import records in the schedule's history what its row said. That record is the base of a
three-way merge, so the next import applies only what has changed in the file.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Literal

from attrs import frozen

from coord.errors import Misuse
from coord.workers.reconcile.merge import ABSENT, Fields, changed_fields, field_label, merge, same
from coord.workers.schedules.bulk_actions.action_plans import describe_edit
from coord.workers.schedules.edits.history import Version
from coord.workers.schedules.edits.kind import ScheduleKind
from coord.workers.schedules.schedule import Edit, Schedule

Choice = Literal["current", "file"]
"""The side that wins where a row and the stored schedule disagree."""
_FIELD_WORDS = {"cron": "day or time", "at": "date or time", "job": "function", "zone": "time zone"}


@frozen
class MergedRow:
    """The two possible results of importing a row.

    Attributes:
        current: the schedule if other people's edits win; None if it stays removed.
        file: the schedule if the file wins; None if the row is not enough to create it.
        conflict: describes what both sides have changed; "" if there is no conflict.
        default: the side that wins if nobody chooses.
        open_base: the base to record while nobody has chosen, so that the next import reports the
            conflict again; None to record nothing.
        has_edits: whether even `file` may contain edits that differ from the row.
    """

    current: Schedule | None
    file: Schedule | None
    conflict: str = ""
    default: Choice = "current"
    open_base: Schedule | None = None
    has_edits: bool = False


def last_imported(
    kind: ScheduleKind, history: Sequence[Version], author: tuple[str, str], source: str
) -> Edit | None:
    """Return the last import of a row from a named sheet, or else its last import from any sheet.

    An import does not count if it was rolled back, or if `author` (`by` and `user`) has undone it.
    Somebody else's undo is a correction, which the next import keeps.
    """
    failed_actions = {version.rolled_back_action for version in history} - {""}
    imports: list[tuple[Schedule | None, Version]] = []
    previous_schedule = None
    for version in history:
        edit = version.edit
        if edit.is_import and edit.action not in failed_actions:
            imports.append((previous_schedule, version))
        elif edit.what == "undo" and edit.schedule is None:
            del imports[-1:]
        elif edit.what == "undo" and (edit.by, edit.user) == author:
            for index, (replaced, imported) in reversed([*enumerate(imports)]):
                if _reverts(
                    kind, (previous_schedule, edit.schedule), (replaced, imported.edit.schedule)
                ):
                    del imports[index:]
                    break
        previous_schedule = edit.schedule
    edits = [version.edit for _, version in imports]
    sheet_edits = [edit for edit in edits if source and edit.source == source]
    return (sheet_edits or edits)[-1] if edits else None


def merge_with_base(
    kind: ScheduleKind,
    history: Sequence[Version],
    base: Schedule,
    present: Schedule,
    wanted: Schedule,
) -> MergedRow:
    """Apply the changes from `base` to `wanted` to the `present` schedule."""
    base_fields = kind.fields(base)
    current_fields = kind.fields(present)
    row_fields = kind.fields(wanted)
    fields, conflicts = merge(
        base_fields, current_fields, row_fields, kind.groups(current_fields, row_fields)
    )
    try:
        current = with_fields(kind, present, fields, changed_fields(current_fields, fields))
        file = with_fields(kind, current, row_fields, conflicts)
    except Misuse:  # each side is valid, but their changes contradict each other
        current = present
        file = wanted
        conflicts = changed_fields(current_fields, row_fields) - kind.switches
    if not conflicts:
        return MergedRow(current, file, has_edits=True)
    open_base = None
    with suppress(Misuse):  # the old base then stays, and reports the conflict as well
        open_base = with_fields(kind, wanted, base_fields, conflicts)
    conflict = (
        f"{who_edited(kind, history, conflicts)} since the last import, "
        f"and the file also changes {labels(conflicts)}"
    )
    return MergedRow(current, file, conflict, open_base=open_base, has_edits=True)


def merge_without_base(
    kind: ScheduleKind, history: Sequence[Version], present: Schedule, wanted: Schedule
) -> MergedRow:
    """Merge a row that was never imported: it wins, but overwritten edits are a conflict."""
    changed_names = changed_fields(kind.fields(present), kind.fields(wanted)) - kind.switches
    edited_names = changed_names and changed_names & last_editors(kind, history).keys()
    if not edited_names:
        return MergedRow(wanted, wanted)
    conflict = (
        f"{who_edited(kind, history, edited_names)}, and no earlier import shows whether "
        f"{labels(edited_names)} in the file is newer"
    )
    return MergedRow(present, wanted, conflict, default="file")


def with_fields(
    kind: ScheduleKind, schedule: Schedule, source: Fields, names: Collection[str]
) -> Schedule:
    """Return a schedule with some fields taken from `source`; raise Misuse if they do not fit."""
    if not names:
        return schedule
    fields = {name: value for name, value in kind.fields(schedule).items() if name not in names}
    source_fields = {name: value for name, value in source.items() if name in names}
    return kind.build(schedule.name, fields | source_fields)


def last_editors(kind: ScheduleKind, history: Sequence[Version]) -> dict[str, Version]:
    """Return the last edit of each field that has changed."""
    versions = [
        (version, kind.fields(version.edit.schedule))
        for version in history
        if version.edit.schedule
    ]
    return {
        name: version
        for (_, before), (version, after) in pairwise(versions)
        for name in changed_fields(before, after)
    }


def who_edited(kind: ScheduleKind, history: Sequence[Version], names: Collection[str]) -> str:
    """Say who last edited one of some fields, and why."""
    editors = last_editors(kind, history)
    version = next((editors[name] for name in sorted(names) if name in editors), history[-1])
    return describe_edit(version, "edited") + (
        f" in the sheet {version.edit.source}" if version.edit.source else ""
    )


def labels(names: Collection[str]) -> str:
    """Return the names of fields for a message."""
    found = (field_label(name).removeprefix("args.") for name in names)
    return ", ".join(sorted({_FIELD_WORDS.get(label, label.replace("_", " ")) for label in found}))


type _Step = tuple[Schedule | None, Schedule | None]  # before and after an edit


def _reverts(kind: ScheduleKind, undo: _Step, edit: _Step) -> bool:
    """Tell whether an undo restores every setting that an edit has changed."""
    undone, restored, old, new = (kind.fields(side) if side else {} for side in (*undo, *edit))
    changed = changed_fields(old, new) - kind.switches
    if not changed and old.get("paused") and not new.get("paused"):
        changed = {"paused"}
    is_restored = all(same(restored.get(name, ABSENT), old.get(name, ABSENT)) for name in changed)
    return is_restored and bool(changed & changed_fields(undone, restored))
