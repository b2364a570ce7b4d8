"""Merges the row of an export with what people have changed since. Pure functions.

What an import does with changes since the export:

- A setting was changed, but not in the file: keeps it, and names the schedule.
- It was changed, and differently in the file: keeps it, and reports a conflict.
- The user has imported a value, and the file now has a new one: takes it, but reports a return to
  an earlier one as a conflict.
- The user's import has been corrected or undone: keeps the correction, and reports a conflict.
- The schedule was removed or forgotten: leaves it removed, and reports a conflict.

A row without a `revision` is merged against its last import, so emptying that cell forces nothing.
"""

import hashlib
from collections.abc import Collection, Sequence

from attrs import frozen

from coord.errors import Misuse
from coord.workers.reconcile.merge import ABSENT, changed_fields, merge, same
from coord.workers.schedules.bulk_actions.action_plans import describe_edit
from coord.workers.schedules.edits.history import Version
from coord.workers.schedules.edits.kind import ScheduleKind
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.sheets.imported_rows import (
    MergedRow,
    labels,
    last_editors,
    who_edited,
    with_fields,
)
from coord.workers.schedules.sheets.overwritten_edits import Importer


@frozen
class Origin:
    """The cluster and the space that rows are exported from.

    The cell `revision` ends in a hash of these and the name. So the row of a schedule that has
    been deleted with its history differs from a copied row, and from that of another space.
    """

    cluster: int
    space: bytes

    def cell(self, name: str, revision: int) -> str:
        """Return the cell for a revision of a schedule."""
        digest = hashlib.sha256(repr((self.cluster, self.space, name)).encode())
        return f"{revision}_{digest.hexdigest()[:6]}"

    def read(self, name: str, cell: str) -> tuple[int, bool]:
        """Return the revision in a cell, or 0, and whether it was exported here for this name."""
        number = cell.partition("_")[0]
        revision = int(number) if number.isdecimal() and len(number) < 20 else 0
        return revision, cell == self.cell(name, revision)


def merge_with_export(
    kind: ScheduleKind,
    since: Sequence[Version],
    present: Schedule | None,
    wanted: Schedule,
    author: tuple[str, str],
    imports: Collection[str],
    importer: Importer,
) -> MergedRow:
    """Merge a row with the current schedule, using the exported version as the base.

    Args:
        kind: converts a schedule to and from its fields.
        since: the exported version, and all edits after it.
        present: the current schedule.
        wanted: the exported version with the row applied.
        author: `by` and `user` of the import. A new value replaces what this person has imported
            since, so that they can keep working in the same file. It replaces no other edit.
        imports: the IDs of the actions in `since` that were imports.
        importer: only a program can apply a file again after its own undo.
    """
    if present is None:
        return MergedRow(None, wanted, f"{describe_edit(since[-1], 'removed')} since the export")
    versions = [
        (version, kind.fields(version.edit.schedule)) for version in since if version.edit.schedule
    ]
    base = dict(versions[0][1])
    current_fields = kind.fields(present)
    row_fields = kind.fields(wanted)
    editors = last_editors(kind, since)
    actions = {version.edit.action for version in since} - {""}
    reverted_fields = []
    for name, last_version in editors.items():
        is_new = not any(
            same(version_fields.get(name, ABSENT), row_fields.get(name, ABSENT))
            for _, version_fields in versions
        )
        is_own = (last_version.edit.by, last_version.edit.user) == author
        is_withdrawn = last_version.edit.what == "undo" and (
            (is_own and not importer.is_person) or last_version.rolled_back_action in actions
        )
        is_exported = same(base.get(name, ABSENT), row_fields.get(name, ABSENT))
        if is_own and not is_new and last_version.edit.action in imports:
            reverted_fields.append(name)  # it may be an older copy, which must change nothing
        is_newer = is_new and not importer.has_file_older_than(last_version.edit)
        if is_newer and is_own and (is_withdrawn or last_version.edit.action in imports):
            base[name] = current_fields.get(name, ABSENT)
        elif not (is_new or is_exported or is_withdrawn):
            # The row's value was corrected, if only back to the exported one: both sides differ.
            base[name] = object()
    fields, conflicts = merge(
        base, current_fields, row_fields, kind.groups(current_fields, row_fields)
    )
    merged = kind.build(present.name, fields) if changed_fields(current_fields, fields) else present
    kept_fields = {*reverted_fields} & {*changed_fields(fields, row_fields)}
    conflict = ""
    if kept_fields and conflicts <= kept_fields:
        conflict = (
            f"it goes back to an earlier {labels(kept_fields)}, as an old copy of the file would"
        )
    elif conflicts:
        conflict = (
            f"{who_edited(kind, since, conflicts)} since the export, "
            f"and the file also changes {labels(conflicts)}"
        )
    try:
        file = with_fields(kind, merged, row_fields, conflicts | kept_fields)
    except Misuse:  # the changes of the two sides contradict each other
        file = wanted
    return MergedRow(merged, file, conflict, has_edits=True)
