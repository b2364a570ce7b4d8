"""Merges the row of an export with what people have changed since. Pure functions."""

import hashlib
from collections.abc import Collection, Sequence
from itertools import pairwise

from attrs import frozen

from coord.workers.reconcile.merge import ABSENT, Fields, changed_fields, field_label, merge, same
from coord.workers.schedules.changes.history import Version
from coord.workers.schedules.changes.kind import ScheduleKind
from coord.workers.schedules.many.action_plans import did, why_set_back
from coord.workers.schedules.schedule import Schedule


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


def merged_row(
    kind: ScheduleKind,
    since: Sequence[Version],
    present: Schedule | None,
    wanted: Schedule,
    author: tuple[str, str],
    imports: Collection[str],
) -> tuple[Schedule | None, str]:
    """Return what a row makes of a schedule, and which of its changes are left out, or "".

    Args:
        kind: gives the fields of a schedule.
        since: the exported version, and all edits after it.
        present: the schedule now.
        wanted: what the row makes of the exported version.
        author: `by` and `user` of the import. A new value replaces what this person has imported
            since, so that one can go on working in the same file. The file knows of no other edit.
        imports: those actions in `since` that were imports.
    """
    if present is None:
        return None, f"{did(since[-1], 'removed')} since the export, so it stays removed"
    versions = [(it, kind.fields(it.edit.schedule)) for it in since if it.edit.schedule]
    base, ours, theirs = dict(versions[0][1]), kind.fields(present), kind.fields(wanted)
    editors = _editors(versions)
    failures = {why_set_back(it.edit.action) for it in since}
    taken_back = []
    for name, last in editors.items():
        is_new = not any(same(it.get(name, ABSENT), theirs.get(name, ABSENT)) for _, it in versions)
        is_own = (last.edit.by, last.edit.user) == author
        is_withdrawn = last.edit.what == "undo" and (is_own or last.edit.why in failures)
        is_exported = same(base.get(name, ABSENT), theirs.get(name, ABSENT))
        if is_own and not is_new and last.edit.action in imports:
            taken_back.append(name)  # or it is an older copy of the file, which must change nothing
        if is_new and is_own and (is_withdrawn or last.edit.action in imports):
            base[name] = ours.get(name, ABSENT)
        elif not (is_new or is_exported or is_withdrawn):
            # The row's value was corrected, if only back to the exported one: both sides differ.
            base[name] = object()
    fields, conflicts = merge(base, ours, theirs, kind.groups(ours, theirs))
    new = kind.build(present.name, fields) if changed_fields(ours, fields) else present
    stays = {*taken_back} & {*changed_fields(fields, theirs)}
    if stays and {*conflicts} <= stays:
        names = ", ".join(sorted(map(field_label, stays)))
        return new, (
            f"it goes back to an earlier {names}, as an old file would, so your last import stays; "
            "to change it, use a new export"
        )
    if not conflicts:
        return new, ""
    last = next((editors[name] for name in sorted(conflicts) if name in editors), since[-1])
    names = ", ".join(sorted(map(field_label, conflicts)))
    return new, f"{did(last, 'edited')} since the export, so your change of {names} is left out"


def replaced_edit(
    kind: ScheduleKind, history: Sequence[Version], old: Schedule, new: Schedule
) -> str:
    """Return a warning if a row without a revision replaces an edit that it may not know, or "".

    A new value after an action on many is no such case: that is how people work in a file.
    """
    versions = [(it, kind.fields(it.edit.schedule)) for it in history if it.edit.schedule]
    theirs, failures = kind.fields(new), {why_set_back(it.edit.action) for it in history}
    changed = changed_fields(kind.fields(old), theirs) - kind.switches

    def is_return(name: str) -> bool:
        return any(same(it.get(name, ABSENT), theirs.get(name, ABSENT)) for _, it in versions)

    lost = {
        name: last
        for name, last in _editors(versions).items()
        if name in changed and last.edit.why not in failures
        if is_return(name) or not last.edit.action
    }
    if not lost:
        return ""
    names = ", ".join(sorted(map(field_label, lost)))
    return (
        f"{did(lost[min(lost)], 'edited')}, and this row replaces that {names}, since it has no "
        "revision; to keep the edit, use a new export"
    )


def _editors(versions: Sequence[tuple[Version, Fields]]) -> dict[str, Version]:
    """Return the last edit of each field that has changed."""
    return {
        name: version
        for (_, before), (version, after) in pairwise(versions)
        for name in changed_fields(before, after)
    }
