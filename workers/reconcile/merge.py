"""A three-way merge of flat fields. Pure functions."""

from collections.abc import Collection, Iterable, Mapping
from enum import Enum
from typing import Any, NamedTuple

from attrs import frozen

from coord.aliases import alias_of

type Fields = Mapping[str, Any]


class Absent(Enum):
    """Stands for a field that a version lacks, which is not the same as None."""

    ABSENT = "(not set)"


ABSENT = Absent.ABSENT


@frozen
class Difference:
    """A field whose stored value is not the declared one; either may be ABSENT."""

    field: str
    stored: Any
    declared: Any


class Attachment(NamedTuple):
    """A group of a field and another one that describes its value, such as a type note."""

    owner: str
    description: str


def differences(stored: Fields, declared: Fields) -> tuple[Difference, ...]:
    """Return the fields in which two versions differ."""
    candidates = (
        Difference(name, stored.get(name, ABSENT), declared.get(name, ABSENT))
        for name in {**stored, **declared}
    )
    return tuple(
        difference for difference in candidates if not same(difference.stored, difference.declared)
    )


def changed_fields(first: Fields, second: Fields) -> set[str]:
    """Return the names of the fields in which two versions differ."""
    return {difference.field for difference in differences(first, second)}


def field_label(field: str) -> str:
    """Return the name of a field as people write it; that of an argument stays as it is."""
    return field if "." in field else alias_of(field) or field


def same(first: object, second: object) -> bool:
    """Tell whether two values are equal; unlike `==`, True is not 1, and NaN is itself."""
    if isinstance(first, dict) and isinstance(second, dict):
        return first.keys() == second.keys() and all(same(first[key], second[key]) for key in first)
    if isinstance(first, list | tuple) and isinstance(second, list | tuple):
        return len(first) == len(second) and all(map(same, first, second, strict=False))
    if isinstance(first, bool) != isinstance(second, bool):
        return False
    return first == second or (first != first and second != second)


def merge(
    base: Fields, stored: Fields, declared: Fields, groups: Iterable[Collection[str]] = ()
) -> tuple[dict[str, Any], set[str]]:
    """Carry the changes of a source over to the stored fields.

    Args:
        base: what the source declared last.
        stored: what is stored, including manual edits.
        declared: what the source declares now.
        groups: fields that only make sense together, and so all come from one side.

    Returns:
        The merged fields, and the names of those that both sides have changed in different ways.
        These keep their stored values.
    """
    edited = changed_fields(base, stored)
    redeclared = changed_fields(base, declared)
    groups = list(groups)
    for group in groups:
        if isinstance(group, Attachment) and group.owner in edited:
            owner, description = group
            if description not in stored or description not in edited:
                # The edit gave only a value. The source may describe it if it has the same value.
                edited.discard(description)
                if same(stored.get(owner, ABSENT), declared.get(owner, ABSENT)):
                    redeclared.add(description)
                elif description in redeclared:
                    redeclared.remove(description)
                    redeclared.update([owner] if description in base else [])
                continue
        edited = with_whole_groups(edited, [group])
        redeclared = with_whole_groups(redeclared, [group])
    fields_to_update = redeclared & changed_fields(stored, declared)
    merged = {
        name: (declared if name in fields_to_update - edited else stored).get(name, ABSENT)
        for name in {**stored, **declared}
    }
    return {
        name: merged_value for name, merged_value in merged.items() if merged_value is not ABSENT
    }, without_implied(fields_to_update & edited, groups)


def with_whole_groups(names: Collection[str], groups: Iterable[Collection[str]]) -> set[str]:
    """Return the names of fields, and all other fields of each group that has one of them."""
    extended = set(names)
    for group in groups:
        if not extended.isdisjoint(group):
            extended.update(group)
    return extended


def without_implied(names: Collection[str], groups: Iterable[Collection[str]]) -> set[str]:
    """Return the names of fields, except for attachments whose owners are among them."""
    attachments = (group for group in groups if isinstance(group, Attachment))
    return {*names} - {description for owner, description in attachments if owner in names}
