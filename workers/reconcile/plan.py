"""Decides what a declaration changes. Pure functions.

Each job argument is a separate setting. A whole pipeline, a gate's condition, and a rate with its
period are each one setting. If the source or a manual edit selects a different job function, the
function, its arguments and its options are treated as one setting. If the combined changes would be
invalid, the schedule is not changed, and coord reports a conflict.

The first time that a source declares an entry, it replaces any existing entry with that name. A
paused schedule stays paused, even with `paused: false`. If an earlier version in the schedule's
history equals the declaration, the edits made since that version are kept.
"""

from collections.abc import Callable, Collection
from typing import Literal

from attrs import frozen

from coord.errors import Misuse
from coord.workers.reconcile.kind import Definition, Kind, LastDeclared
from coord.workers.reconcile.merge import (
    Difference,
    changed_fields,
    differences,
    merge,
    without_implied,
)

EXISTS = "exists"  # the field of a difference in which only one side has the definition


@frozen
class Drift:
    """How a stored definition differs from what its source has declared.

    Attributes:
        source: the name of the source; "" for a program that declares it singly.
        edits: the fields that people have changed; only "exists" if one side has removed it.
        conflicts: the names of those that the source has changed too.
    """

    source: str
    edits: tuple[Difference, ...] = ()
    conflicts: tuple[str, ...] = ()


@frozen
class Change:
    """The effect of applying a declaration to one schedule, gate or limit.

    Attributes:
        kind: "schedule", "gate" or "limit".
        name: its name.
        action: "add", "change", "remove", or "keep" if it stays as it is.
        changed: with "change", the fields that get their declared values.
        drift: how it differs from the source afterwards.
        taken_from: the other source that had declared it until now; "" if none.
    """

    kind: str
    name: str
    action: Literal["add", "change", "remove", "keep"]
    changed: tuple[Difference, ...]
    drift: Drift
    taken_from: str = ""


@frozen
class Plan[T]:
    """A change, with the definition and the record to store; None stands for their absence.

    `changes_held_switch` tells whether the source has changed a switch that people have also set.
    """

    change: Change
    value: T | None
    record: LastDeclared | None
    new_conflicts: tuple[str, ...]
    changes_held_switch: bool = False


def plan[T](
    definition: Definition[T],
    source: str,
    stored: T | None,
    record: LastDeclared | None,
    removed: T | None = None,
    restore_switches: Callable[[T], T] | None = None,
    blocked: Collection[str] = (),
) -> Plan[T]:
    """Return what a declaration changes, given the stored definition and the last declaration.

    A "switch" is a setting that several parties may turn on, such as a pause. The `record` holds
    the last declaration, which is the base of the three-way merge.

    If the declaration restores the version `removed`, that version's pause and skips are kept.
    `restore_switches` is the result of `Kind.read_manual_switches`, and `blocked` that of
    `Kind.find_blocked_fields`.
    """
    kind = definition.kind
    declared = definition.value
    if stored is not None and declared is not None:
        kind.check_comparable(stored, declared)
    base = kind.decode(record.value) if record else None
    value, conflicts = _merge_definition(definition, base, stored)
    if blocked and stored is not None and value is not None:
        kept = {name: field for name, field in kind.fields(stored).items() if name in blocked}
        value = kind.build(definition.name, {**kind.fields(value), **kept})
        conflicts.update(blocked)
    if removed is not None and value is not None:
        value = _overwrite_stored(definition, removed)
    changes_held_switch = False
    if restore_switches and value is not None and not definition.overwrite:
        value = restore_switches(value)
        redeclared = {difference.field for difference in _diff_versions(kind, base, declared)}
        changes_held_switch = bool(redeclared & kind.switches)
    known_conflicts = record.conflicts if record else ()
    owner = record.source if record else ""
    drift = drift_of(kind, source or owner, value, declared, {*conflicts, *known_conflicts})
    if declared is not None and _diff_versions(kind, base, declared):
        record = LastDeclared(value=kind.encode(declared))
        known_conflicts = ()
    if record is not None:
        record = LastDeclared(
            value=record.value,
            source=drift.source,
            conflicts=drift.conflicts,
            has_left=declared is None,
        )
    changed = _diff_versions(kind, stored, value)
    action: Literal["add", "change", "remove", "keep"] = "change" if changed else "keep"
    if (stored is None) != (value is None):
        action = "add" if stored is None else "remove"
        changed = ()
    taken_from = "" if owner == drift.source else owner
    return Plan(
        Change(
            kind=kind.name,
            name=definition.name,
            action=action,
            changed=changed,
            drift=drift,
            taken_from=taken_from,
        ),
        value,
        None if declared is None and value is None else record,
        tuple(sorted(conflicts - set(known_conflicts))),
        changes_held_switch,
    )


def drift_of[T](
    kind: Kind[T], source: str, stored: T | None, declared: T | None, conflicts: Collection[str]
) -> Drift:
    """Return how two versions differ; a conflict is over once they agree on its field."""
    edits = tuple(
        difference
        for difference in _diff_versions(kind, stored, declared)
        if difference.field not in kind.unreported_switches
    )
    return Drift(source, edits, tuple(edit.field for edit in edits if edit.field in conflicts))


def _diff_versions[T](
    kind: Kind[T], stored: T | None, declared: T | None
) -> tuple[Difference, ...]:
    if stored is None or declared is None:
        return differences({EXISTS: stored is not None}, {EXISTS: declared is not None})
    stored_fields = kind.fields(stored)
    declared_fields = kind.fields(declared)
    found = differences(stored_fields, declared_fields)
    groups = kind.groups(stored_fields, declared_fields)
    reported = without_implied({difference.field for difference in found}, groups)
    return tuple(difference for difference in found if difference.field in reported)


def _merge_definition[T](
    definition: Definition[T], base: T | None, stored: T | None
) -> tuple[T | None, set[str]]:
    """Return the definition to store, and the fields that are in conflict."""
    kind = definition.kind
    declared = definition.value
    if base is None or definition.overwrite or (stored is None and definition.recreates):
        return _overwrite_stored(definition, stored), set()
    if not _diff_versions(kind, base, declared):
        return stored, set()
    if stored is None:
        return None, set() if declared is None else {EXISTS}
    base_fields = kind.fields(base)
    stored_fields = kind.fields(stored)
    edited = changed_fields(base_fields, stored_fields)
    if declared is None:
        return (stored, {EXISTS}) if edited - kind.switches else (None, set())
    if not edited:
        return declared, set()
    declared_fields = kind.fields(declared)
    fields, conflicts = merge(
        base_fields, stored_fields, declared_fields, kind.groups(stored_fields, declared_fields)
    )
    try:
        return kind.build(definition.name, fields), conflicts
    except Misuse:  # each side is valid, but their changes contradict each other
        return stored, changed_fields(stored_fields, declared_fields) - kind.switches


def _overwrite_stored[T](definition: Definition[T], stored: T | None) -> T | None:
    """Return the declared value, but with the stored values of the fields that it does not state.

    Unless the definition overwrites, switches that are turned on also stay on.
    """
    kind = definition.kind
    declared = definition.value
    if stored is None or declared is None:
        return declared
    stored_fields = kind.fields(stored)
    declared_fields = kind.fields(declared)
    # Only overwriting turns off a switch that somebody else may have set, such as a pause.
    held_switches = {
        name for name in kind.switches if stored_fields.get(name) and not definition.overwrite
    }
    kept_fields = {
        name: stored_fields[name]
        for name in (definition.unstated | held_switches)
        & changed_fields(stored_fields, declared_fields)
    }
    return (
        kind.build(definition.name, {**declared_fields, **kept_fields}) if kept_fields else declared
    )
