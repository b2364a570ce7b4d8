"""Writes the type note of a value, and finds the classes that its annotation does not allow."""

from collections.abc import Sequence
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from functools import partial
from numbers import Number
from os import PathLike
from pathlib import PurePath
from typing import Any
from uuid import UUID

import msgspec
from msgspec.structs import replace

from coord.workers.jobs.fields.type_notes import SentObject, TypeNode
from coord.workers.values.allowed_classes import (
    FROZENDICT,
    Allowed,
    Member,
    allowed_by,
    class_name,
    container_of,
    fields_of,
    find_member,
    generic_origin,
    is_data_class,
    is_model,
    items_of,
)
from coord.workers.values.class_traits import ClassTraits, has_validators, traits_of
from coord.workers.values.classes import (
    SCALARS,
    field_defaults,
    has_default_value,
    private_attributes,
    split,
    zone_name_of,
)
from coord.workers.values.note_reader import restore_sent_object
from coord.workers.values.object_state import (
    are_implied,
    have_only_implied_fields,
    is_copied_exactly,
    is_plain_value,
    is_restored,
    list_unset_fields,
    other_attributes,
    store_attribute,
    walk_mutable_parts,
)
from coord.workers.values.plain import is_dumped_by_pydantic, to_plain
from coord.workers.values.pydantic_types import is_of_pydantic, missing_sentinel
lazy from coord.workers.values.excluded_fields import exclusions_of, list_omitted_fields
lazy from coord.workers.values.unstored_attributes import find_changed_attribute

UNKNOWN: Any = sentinel("UNKNOWN")
"""Stands for an annotation that only the receiver knows, such as that of a signal."""
_SIMPLE_CLASSES = SCALARS | {date, datetime, Decimal, UUID}  # their annotation restores them
_REMEDIES = (
    "To send its value, declare it as an ordinary field. To let each process create its own value,"
    " use functools.cached_property, or an attribute that starts empty and has 'cache' in its name"
)


class NoteWriter:
    """Builds one value's type note: a tree of the classes that its plain form loses.

    Parts that the annotation alone restores get no node. An object that validation could refuse or
    change gets a `SentObject`, and so do the objects around it.

    Attributes:
        lost: the first class that arrives as another class; None if there is none.
        undeclared: a class that arrives as an unequal value, in a container whose annotation
            names no types, as `dict`; None if there is none.
    """

    def __init__(self) -> None:
        self.lost: type | None = None
        self.undeclared: type | None = None
        self._refusal = ""
        self._incomplete_objects = 0  # how many have private attributes or excluded fields
        self._unchecked: list[tuple[object, Any, TypeNode]] = []  # the outermost objects with these
        self._sent_objects = 0
        self._unvalidated_states = 0
        self._links = 0
        self._root: object = None
        self._part_ids: set[int] | None = None
        self._enclosing_ids: list[int] = []
        self._enclosing_code = 0  # how many of these objects run code

    def describe(self, value: Any, hint: Any) -> TypeNode | None:
        """Return the node for a value that has a plain form; None if it needs none."""
        self._root, self._part_ids = value, None
        return self._describe(value, hint)

    def find_refusal(self) -> str:
        """Return why the described value must not be sent; "" if it may.

        This runs the code of the classes that have private attributes or excluded fields.
        """
        for value, hint, node in () if self._refusal else self._unchecked:
            restore = partial(restore_sent_object, to_plain(value), hint, node)
            try:
                attribute = find_changed_attribute(value, restore)
            except Exception as error:  # noqa: BLE001 - the value's own code may raise anything
                return (
                    f"the private attributes and excluded fields within {type(value).__name__} are"
                    f" not stored, and creating them again raises {type(error).__name__}."
                    f" {_REMEDIES}"
                )
            if attribute:
                return (
                    f"{attribute} is private or excluded, so it is not stored, and its class would"
                    f" give it another value on arrival. {_REMEDIES}"
                )
        return self._refusal

    def _describe(self, value: Any, hint: Any) -> TypeNode | None:
        cls: type = type(value)
        if hint is UNKNOWN:
            return None if cls in SCALARS else self._describe_fully(value)
        allowed = allowed_by(hint)
        if cls in SCALARS:
            is_choice = allowed.is_union and allowed.checked is not Any
            is_member = is_choice and any(member.cls is cls for member in allowed.members)
            return TypeNode(class_name(cls)) if is_member else None
        if allowed.is_plain and is_plain_value(value, with_tuples=True):
            return None
        member = find_member(cls, allowed)
        if member is None or (cls is not member.cls and _is_converted_to(cls, member)):
            if (zone := zone_name_of(value)) and has_validators(hint):  # such as AwareDatetime
                return TypeNode(class_name(datetime), is_implied=True, zone=zone)
            self._note_loss(value, allowed)
            return None
        sent_before = self._sent_objects
        if container := container_of(cls):
            if _fits_only_a_later_member(value, member, allowed):
                return self._describe_fully(value)
            lost_before = self.lost
            node = self._describe_container(value, container, member)
            if self.lost is not lost_before and not member.part_hints():
                self.undeclared = _find_custom_class(value, ignored=str | int | float)
        elif is_data_class(cls):
            is_member = member.cls is cls or generic_origin(member.cls) is cls
            cls = member.cls if is_member else cls
            node = self._describe_object(value, cls, member.hint if is_member else cls)
        elif isinstance(value, PurePath) and any(other.cls is str for other in allowed.members):
            return None  # `str | Path` is documented to arrive as text
        else:
            cls = cls if isinstance(value, Enum) and issubclass(member.cls, Enum) else member.cls
            node = self._describe_single_value(value, cls)
        # Omit the node if the receiver would choose the same class from the annotation.
        is_subclass = cls is not member.cls and not container
        is_implied = not (allowed.is_union or is_subclass or allowed.checked is Any)
        if not is_implied:
            return node
        is_needed = node.parts or node.unset or node.zone or self._sent_objects > sent_before
        return replace(node, is_implied=True) if is_needed else None

    def _describe_fully(self, value: Any) -> TypeNode | None:
        """Return the node for a value whose annotation is unknown."""
        cls: type = type(value)
        if is_data_class(cls):
            return self._describe_object(value, cls, UNKNOWN)
        if container := container_of(cls):
            node = self._describe_container(value, container, None)
            return node if node.parts or node.name not in ("list", "dict") else None
        return None if _is_like_scalar(value) else self._describe_single_value(value, cls)

    def _describe_single_value(self, value: object, cls: type) -> TypeNode:
        zone = zone_name_of(value)
        if isinstance(value, time) and value.tzinfo and value.utcoffset() is None and not zone:
            self._refusal = f"the time {value} would lose its time zone; use a ZoneInfo"
        return TypeNode(class_name(cls), zone=zone)

    def _describe_container(self, value: Any, container: type, member: Member | None) -> TypeNode:
        name = FROZENDICT if isinstance(value, frozendict) else container.__name__
        if member is None and is_plain_value(value, with_tuples=False):
            return TypeNode(name)
        is_sequence = member is not None and container in (list, tuple)
        if member and is_sequence and len(item_hints := member.part_hints()) == 1:
            if are_implied(value, item_hints[0]):
                return TypeNode(name)
            if nodes := self._describe_rows(value, item_hints[0]):
                return TypeNode(name, nodes)
        items = items_of(value, container)
        hints = member.item_hints(items) if member else [UNKNOWN] * len(items)
        parts = list(map(self._describe, items, hints, strict=False))
        return TypeNode(name, parts if any(parts) else None)

    def _describe_rows(self, rows: Sequence[Any], hint: Any) -> list[TypeNode | None]:
        """Return the nodes of simple objects of one class, as a shortcut; [] for other items."""
        allowed = allowed_by(hint)
        if len(allowed.members) != 1 or allowed.checked is Any:
            return []
        member = allowed.members[0]
        if not (is_data_class(member.cls) and have_only_implied_fields(rows, member)):
            return []
        traits = traits_of(member.cls)
        sent = None if traits.is_passive else SentObject(traits.digest)
        self._sent_objects += sent is not None
        unset = list_unset_fields(rows) if is_model(member.cls) else [()] * len(rows)
        nodes = {
            names: TypeNode(class_name(member.cls), None, names, sent, is_implied=bool(sent))
            for names in set(unset)
            if names or sent
        }
        return list(map(nodes.get, unset))

    def _describe_object(self, value: Any, cls: type, hint: Any) -> TypeNode:
        traits = traits_of(cls)
        self._enclosing_ids.append(id(value))
        self._enclosing_code += traits.runs_code
        incomplete_before = self._incomplete_objects
        node = self._describe_attributes(value, cls, hint, traits)
        self._enclosing_code -= traits.runs_code
        self._enclosing_ids.pop()
        if self._incomplete_objects > incomplete_before and not self._enclosing_ids:
            self._unchecked.append((value, cls if hint is UNKNOWN else hint, node))
        return node

    def _describe_attributes(
        self, value: Any, cls: type, hint: Any, traits: ClassTraits
    ) -> TypeNode:
        sent_before = self._sent_objects
        links_before = self._links
        parts = {}
        state: dict[str, tuple[Any, Any]] = {}
        implied = SCALARS if hint is UNKNOWN else _SIMPLE_CLASSES
        fields = fields_of(cls if hint is UNKNOWN else hint)
        unset = list_unset_fields([value])[0] if is_model(cls) else ()
        omitted = self._check_excluded_fields(value) if traits.has_exclusions else ()
        if omitted:
            unset += tuple(each.name for each in fields if each.name in {*omitted} - {*unset})
            fields = tuple(field for field in fields if field.name not in omitted)
        for field in fields:
            part = getattr(value, field.name, None)
            is_invalid = part is traits.invalid_defaults.get(field.name, ...)
            is_exact = type(part) is field.hint and field.hint in implied and not zone_name_of(part)
            if not is_invalid and (part is None or is_exact):
                continue
            if part is msgspec.UNSET or (part is not None and part is missing_sentinel()):
                state |= _store_unset(cls, field.name, part)
                continue
            lost_before = self.lost
            states_before = self._unvalidated_states
            if field.name in traits.hidden and self._is_link(part):
                continue  # describing it might lead back to this object
            if node := self._describe(part, UNKNOWN if hint is UNKNOWN else field.hint):
                key = "" if field.key is None else field.key
                parts[field.name] = node if key == field.name else replace(node, key=key)
            if traits.is_table or field.name in traits.hidden:
                continue
            # A type that only Pydantic could convert changes the plain form of the whole field.
            is_dumped = (
                self._unvalidated_states > states_before
                and is_model(cls)
                and is_dumped_by_pydantic(part)
            )
            needs_state = is_invalid or is_dumped or not is_restored(part, field.hint, traits)
            if needs_state and (stored := self._store(part, field.hint)):
                state[field.name] = stored
                self.lost = lost_before
        node = TypeNode(class_name(cls), parts or None, unset)
        has_private = traits.has_private if is_model(cls) else bool(private_attributes(value))
        self._incomplete_objects += has_private
        if traits.is_table:
            return node
        needs_constructor = not self._store_other_attributes(value, traits, state)
        # A stored link arrives as a copy, and a private attribute does not arrive at all. The code
        # that has set it may be that of its own object, or of any object around it.
        self._links += has_private
        needs_constructor |= traits.runs_code and self._links > links_before
        if traits.is_passive and not state and self._sent_objects == sent_before:
            return node
        self._sent_objects += 1
        self._unvalidated_states += bool(state) and not is_model(cls)
        unset_hidden = tuple(
            name
            for name in traits.hidden
            if is_model(cls) and name not in value.__pydantic_fields_set__
        )
        digest = traits.partial_digest if omitted else traits.digest
        sent = SentObject(digest, state, needs_constructor, unset_hidden)
        return TypeNode(node.name, node.parts, node.unset, sent)

    def _store_other_attributes(
        self, value: Any, traits: ClassTraits, state: dict[str, tuple[Any, Any]]
    ) -> bool:
        """Add an object's `other_attributes` to its `state`; tell whether all could be stored."""
        is_complete = True
        for name, attribute in other_attributes(value, traits).items():
            is_link = self._is_link(attribute)
            self._links += is_link
            # No constructor can create a field that the sender has given, so any copy is better.
            is_given = name in traits.hidden and not is_link
            is_storable = is_given or is_copied_exactly(attribute, self._enclosing_ids)
            if is_storable and (stored := self._store(attribute, Any)):
                state[name] = stored
            else:
                is_complete = False
        return is_complete

    def _store(self, attribute: object, hint: Any) -> tuple[object, object] | None:
        """Like `store_attribute`, and check the objects within the attribute."""
        for part in walk_mutable_parts(attribute, with_attributes=True):
            cls: type = type(part)
            if is_data_class(cls):
                self._check_excluded_fields(part)
                self._incomplete_objects += bool(private_attributes(part))
        return store_attribute(attribute, hint)

    def _check_excluded_fields(self, value: Any) -> list[str]:
        """Return the omitted fields of an object; refuse it unless they have their defaults."""
        cls: type = type(value)
        omitted = list_omitted_fields(value)
        self._incomplete_objects += bool(omitted)
        for name in omitted:
            if has_default_value(value, name):
                continue
            if self._enclosing_code and self._is_link(getattr(value, name, None)):
                self._links += 1  # as to a parent, whose validator sets it again
            else:
                option = "exclude=True" if exclusions_of(cls)[name].exclude else "exclude_if"
                self._refusal = (
                    f"{cls.__name__}.{name} has {option}, so it is not stored, but it"
                    f" differs from its default. Remove {option}, reset the field, or pass its"
                    " value separately"
                )
        return omitted

    def _is_link(self, attribute: object) -> bool:
        """Tell whether an attribute refers to a part of the value, as an index or a parent does."""
        if type(attribute) in SCALARS:
            return False
        if self._part_ids is None:
            self._part_ids = set(map(id, walk_mutable_parts(self._root, with_attributes=False)))
        parts = walk_mutable_parts(attribute, with_attributes=True)
        return not self._part_ids.isdisjoint(map(id, parts))

    def _note_loss(self, value: object, allowed: Allowed) -> None:
        """Record a value's class, unless the value is plain or the annotation restores it."""
        if any(
            is_of_pydantic(member.cls) and not is_model(member.cls) for member in allowed.members
        ):
            return  # such as AwareDatetime, whose values are of another class
        if isinstance(value, PurePath) and any(each.cls is PathLike for each in allowed.members):
            return
        self.lost = self.lost or _find_custom_class(value)


def _store_unset(cls: type, name: str, marker: object) -> dict[str, tuple[Any, Any]]:
    """Return the state for a field that the plain form omits, unless its default restores it."""
    is_lost = marker is msgspec.UNSET and (field_defaults(cls) or {})[name] is not marker
    return {name: split(marker)} if is_lost else {}


def _fits_only_a_later_member(container: object, first: Member, allowed: Allowed) -> bool:
    """Tell whether a container's items decide its member, as a `B` does in `list[A] | list[B]`."""

    def fits(member: Member) -> bool:
        writer = NoteWriter()
        writer.describe(container, member.hint)
        return writer.lost is None

    others = [member for member in allowed.members if member.cls is first.cls]
    others.remove(first)
    return bool(others) and not fits(first) and any(map(fits, others))


def _is_converted_to(cls: type, member: Member) -> bool:
    """Tell whether a data class is passed as a built-in container, as a named tuple can be."""
    return member.container is not None and is_data_class(cls)


def _is_like_scalar(value: object) -> bool:
    """Tell whether a value stands for a built-in one, as a job ID or a number of numpy does."""
    is_number = isinstance(value, Number) and hasattr(value, "__index__")
    is_builtin = isinstance(value, str | int | float | bytearray | memoryview)
    return (is_builtin or is_number or hasattr(value, "tolist")) and not isinstance(value, Enum)


def _find_custom_class(value: Any, ignored: Any = ()) -> type | None:
    """Return the first class within a value that is neither built in nor like a built-in one."""
    if isinstance(value, ignored) or is_plain_value(value, with_tuples=True):
        return None
    cls: type = type(value)
    if container := container_of(cls):
        items = (*value, *value.values()) if container is dict else value
        return next(filter(None, (_find_custom_class(item, ignored) for item in items)), None)
    return None if _is_like_scalar(value) else cls
