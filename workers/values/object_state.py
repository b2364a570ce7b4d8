"""Finds the attributes of an object that its plain form and its annotations do not restore.

A type note carries these attributes in the form in which a journal stores the result of a step.
It never carries private attributes or excluded fields.
"""

from collections import deque
from collections.abc import Container, Iterator, Sequence
from datetime import datetime, time
from itertools import chain, repeat
from operator import attrgetter, is_
from typing import Any
from zoneinfo import ZoneInfo

import msgspec

from coord.workers.values.allowed_classes import (
    Member,
    allowed_by,
    container_of,
    fields_of,
    find_member,
    is_data_class,
    is_model,
)
from coord.workers.values.class_traits import ClassTraits, has_validators, traits_of
from coord.workers.values.classes import (
    SCALARS,
    classes_in,
    is_kept_exactly,
    join,
    split,
    undeclared_attributes,
)
from coord.workers.values.plain import MAPPINGS, is_converted_type
lazy from coord.workers.values.excluded_fields import list_omitted_fields

_NONE = {type(None)}
_FLAT_CONTAINERS = (list, set, frozenset, tuple, dict)
_CONTAINERS = (*_FLAT_CONTAINERS, deque, frozendict)


def is_plain_value(value: Any, *, with_tuples: bool) -> bool:
    """Tell whether a value consists only of scalars, lists and dicts."""
    cls = type(value)
    if cls is dict:
        value = (*value, *value.values())
    elif cls is not list and not (with_tuples and cls is tuple):
        return cls in SCALARS
    return SCALARS.issuperset(map(type, value)) or all(
        is_plain_value(item, with_tuples=with_tuples) for item in value
    )


def are_implied(values: Sequence[Any], hint: Any) -> bool:
    """Tell whether an annotation alone restores all these values, so that they need no note.

    This is a shortcut for long lists: it examines one field of all objects at a time, in loops
    that Python runs in C. It may return False for values that need no note.
    """
    classes = set(map(type, values))
    if type(None) in classes:
        classes -= _NONE
        values = [value for value in values if value is not None]
    if not classes:
        return True
    allowed = allowed_by(hint)
    if not allowed.members or allowed.has_new_form:
        return is_plain_value(list(values), with_tuples=False)
    if allowed.is_plain and classes <= SCALARS:
        return classes <= {member.cls for member in allowed.members}
    member, *other_members = allowed.members
    if other_members or classes != {member.cls} or allowed.checked is Any:
        return False
    if is_data_class(member.cls):
        is_passive = traits_of(member.cls).is_passive
        return is_passive and have_only_implied_fields(values, member) and not _have_unset(values)
    if member.cls in (datetime, time):
        zone_classes = set(map(type, map(attrgetter("tzinfo"), values)))
        if member.cls is time:
            return zone_classes <= _NONE
        return not any(issubclass(zone_class, ZoneInfo) for zone_class in zone_classes)
    if member.container is None:
        return not is_converted_type(member.cls)
    part_hints = member.part_hints()
    if member.cls is dict and len(part_hints) == 2:
        columns = chain.from_iterable(values), chain.from_iterable(map(dict.values, values))
        return all(map(are_implied, map(list, columns), part_hints, strict=False))
    is_uniform = member.cls in _FLAT_CONTAINERS and len(part_hints) == 1
    return is_uniform and are_implied(list(chain.from_iterable(values)), part_hints[0])


def have_only_implied_fields(objects: Sequence[Any], member: Member) -> bool:
    """Tell whether objects of exactly a member's class have no state, and no parts with nodes."""
    traits = traits_of(member.cls)
    fields = fields_of(member.hint)
    if traits.hidden or traits.has_exclusions or traits.has_private or traits.invalid_defaults:
        return False
    if {*map(type, objects)} != {member.cls}:
        return False
    if is_model(member.cls):
        if any(map(attrgetter("__pydantic_extra__"), objects)):
            return False
    elif hasattr(objects[0], "__dict__"):
        attributes = set[str]().union(*map(vars, objects))
        if attributes - {field.name for field in fields}:
            return False
    try:
        columns = [list(map(attrgetter(field.name), objects)) for field in fields]
    except AttributeError:  # a field without `init` was never set
        return False
    return all(map(are_implied, columns, (field.hint for field in fields), strict=False))


def _have_unset(objects: Sequence[Any]) -> bool:
    """Tell whether objects of one class have unset fields that a note must list."""
    cls: type = type(objects[0])
    return is_model(cls) and any(map(any, list_unset_fields(objects)))


def list_unset_fields(models: Sequence[Any]) -> list[tuple[str, ...]]:
    """Return the unset fields of each model of a class, except None, which plain forms omit."""
    cls: type = type(models[0])
    names = [field.name for field in fields_of(cls)]
    # Few models differ in which fields are given, and in which of the others are None.
    fields_sets = list(map(attrgetter("__pydantic_fields_set__"), models))
    if fields_sets.count(fields_sets[0]) == len(models):
        given = [frozenset(fields_sets[0])] * len(models)
    else:
        given = list(map(frozenset, fields_sets))
    always_given = frozenset.intersection(*set(given))
    optional = [name for name in names if name not in always_given]
    are_none = [
        map(is_, map(getattr, models, repeat(name), repeat(None)), repeat(None))
        for name in optional
    ]
    kinds = list(zip(given, *are_none, strict=True))
    unset = {
        kind: tuple(
            name
            for name, is_none in zip(optional, kind[1:], strict=True)
            if not is_none and name not in kind[0]
        )
        for kind in set(kinds)
    }
    return list(map(unset.__getitem__, kinds))


def is_restored(value: Any, hint: Any, traits: ClassTraits) -> bool:
    """Tell whether a field of a class with these traits may be read from the plain form.

    That is so if the value arrives equal. It is also so if nothing has checked the value yet: its
    annotation then converts or refuses it. Data classes within the value have their own state.
    """
    cls: type = type(value)
    allowed = allowed_by(hint)
    if not allowed.members or allowed.has_new_form:
        return is_plain_value(value, with_tuples=False)
    if value is None or (not traits.is_validated and is_plain_value(value, with_tuples=False)):
        return True
    if is_converted_type(cls):
        return False
    member = find_member(cls, allowed)
    if member is not None and member.container and not is_data_class(cls):
        is_converted = not traits.runs_code and not traits.is_validated
        container = frozendict if member.cls is frozendict else member.container
        if cls is not container and not (is_converted and member.cls is container):
            return False
        items = [*chain.from_iterable(value.items())] if container_of(cls) is dict else list(value)
        return all(
            is_restored(item, item_hint, traits)
            for item, item_hint in zip(items, member.item_hints(items), strict=True)
        )
    if member is not None and (cls is member.cls or (is_data_class(cls) and not member.container)):
        return True
    if cls is int and any(member.cls is float for member in allowed.members):
        return True
    return not (traits.is_validated or traits.runs_code or has_validators(hint))


def other_attributes(value: Any, traits: ClassTraits) -> dict[str, object]:
    """Return what is stored of an object besides the fields of its plain form."""
    omitted = list_omitted_fields(value) if traits.has_exclusions else ()
    hidden = (name for name in traits.hidden if name not in omitted)
    attributes = {name: getattr(value, name) for name in hidden if hasattr(value, name)}
    cls = type(value)
    if is_model(cls):
        for name, extra in (value.__pydantic_extra__ or {}).items():
            if not is_plain_value(extra, with_tuples=False):
                attributes[name] = extra
        return attributes
    if traits.runs_code:  # what its constructor has computed
        for name, attribute in undeclared_attributes(value).items():
            if not name.startswith("_"):
                attributes[name] = attribute
    return attributes


def walk_mutable_parts(value: object, *, with_attributes: bool) -> Iterator[Any]:
    """Yield each container and data class object within a value once, except for tuples.

    Without `with_attributes`, this follows only the fields that the plain form has.
    """
    unvisited: list[Any] = [value]
    visited = set()
    while unvisited:
        part = unvisited.pop()
        cls: type = type(part)
        if cls in SCALARS or id(part) in visited:
            continue
        visited.add(id(part))
        if not (is_data_class(cls) or isinstance(part, _CONTAINERS)):
            continue
        if not isinstance(part, tuple | frozenset):
            yield part
        if is_data_class(cls):
            traits = traits_of(cls)
            names = (field.name for field in fields_of(cls) if field.name not in traits.hidden)
            unvisited += (getattr(part, name, None) for name in names)
            if with_attributes:
                unvisited += other_attributes(part, traits).values()
        else:
            unvisited += part.values() if isinstance(part, MAPPINGS) else part


def is_copied_exactly(attribute: object, enclosing_ids: Container[int]) -> bool:
    """Tell whether a stored copy of an attribute would behave like it.

    That is not so if the attribute leads back to an object that encloses it, or has a container
    with behaviour of its own, such as a maximum length.
    """
    return type(attribute) in SCALARS or all(
        id(part) not in enclosing_ids and is_kept_exactly(part)
        for part in walk_mutable_parts(attribute, with_attributes=True)
    )


def store_attribute(value: object, hint: Any) -> tuple[object, object] | None:
    """Return an attribute's plain form and shape; None if these do not restore it."""
    try:
        stored = split(value, with_private=False)
        if stored[1] is not None:
            restore_attribute(msgspec.msgpack.decode(msgspec.msgpack.encode(stored)), hint)
    except Exception:  # noqa: BLE001 - such as for a lock; the value's own code may raise anything
        return None
    return stored


def restore_attribute(stored: Sequence[object], hint: Any) -> object:
    """Reverse `store_attribute`, with the classes that are already loaded.

    Raises:
        Exception: a class is not loaded, or no longer takes the stored fields.
    """
    plain, shape = stored
    return join(plain, shape, tuple(classes_in(hint)), may_import=False) if shape else plain
