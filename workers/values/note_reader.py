"""Restores a value with the classes and the unset fields that its type note records.

A note only chooses among the members of the receiver's annotation and their loaded subclasses.
Nothing is imported. An object that was sent is restored without running its code, if its class has
the same fields here. Any other value is validated.
"""

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime, time
from enum import Enum
from itertools import repeat
from operator import itemgetter
from typing import Any
from zoneinfo import ZoneInfo

import msgspec

from coord.workers.jobs.fields.type_notes import (
    SentObject,
    TypeNode,
    decode_note,
    describes,
    warn_of_lost_types,
)
from coord.workers.values.allowed_classes import (
    CONTAINERS,
    FROZENDICT,
    Allowed,
    Member,
    allowed_by,
    class_name,
    container_of,
    fields_of,
    is_data_class,
    is_model,
    items_of,
)
from coord.workers.values.class_traits import (
    digest_of_annotation,
    has_validators,
    traits_of,
    union_runs_code,
)
from coord.workers.values.classes import field_defaults, in_zone, restore_all, restore_object
from coord.workers.values.conversion import convert, instantiate
from coord.workers.values.object_state import restore_attribute
from coord.workers.values.plain import from_plain
from coord.workers.values.pydantic_types import copy_containers, validator_of
from coord.workers.values.rebuilding import select_attributes_to_reset

UNREAD: Any = sentinel("UNREAD")
_TIMES = {class_name(cls): cls for cls in (date, datetime)}
_ReadPart = Callable[[Any, Any, TypeNode | None], Any]


class _NotAllowed(Exception):
    """A part of a value cannot have the class that it was sent with; the message says why."""


def read_with_note(note: str, plain: object, hint: Any, subject: str) -> Any:
    """Return a value as it was sent; UNREAD if the annotation alone has to restore it.

    Logs a warning if some part of the value cannot get its class.

    Args:
        note: the value's type note.
        plain: the value in plain form.
        hint: the receiver's annotation.
        subject: names the value in warnings; "" for no warnings.
    """
    allowed = allowed_by(hint)
    if not allowed.members:
        return UNREAD
    decoded = decode_note(note)
    if decoded is None:
        _warn(subject, "the record of its types cannot be read")
        return UNREAD
    root = decoded[1]
    if not describes(decoded, plain):
        _warn(subject, "it was edited after it was sent")
        return UNREAD
    try:
        # Usually the annotation alone gives the right classes, and only the unset fields of models
        # are left to mark. Otherwise build the value from the note.
        if allowed.checked is not Any and not (root.value_hash or union_runs_code(allowed)):
            read = _try_plain_reading(plain, hint)
            if _mark_unset(read, root):
                return read
        return _Builder(subject, restores=bool(root.value_hash)).build(plain, hint, root)
    except _NotAllowed as error:
        _warn(subject, str(error))
    except Exception as error:  # noqa: BLE001 - constructors are user code
        _warn(subject, f"restoring it raised {type(error).__name__}")
    return UNREAD


def restore_sent_object(plain: object, hint: Any, node: TypeNode) -> Any:
    """Return an object as its receiver would get it, without warnings; raise if that fails."""
    return _Builder("", restores=True).build(plain, hint, node)


def _warn(subject: str, reason: str) -> None:
    if subject:
        warn_of_lost_types(subject, reason)


def _try_plain_reading(plain: object, hint: Any) -> Any:
    try:
        return from_plain(plain, hint)
    except msgspec.ValidationError:  # the class that was sent may still accept it
        return UNREAD


def _mark_unset(value: Any, node: TypeNode) -> bool:
    """Mark a value's unset fields; return False as soon as a class differs from its node."""
    cls: type = type(value)
    if node.zone or node.name not in (class_name(cls), cls.__name__):
        return False
    if node.unset and is_model(cls):
        value.__pydantic_fields_set__.difference_update(node.unset)
    if isinstance(node.parts, dict):
        return all(
            _mark_unset(getattr(value, name, None), part) for name, part in node.parts.items()
        )
    if node.parts:
        items = items_of(value, container_of(cls) or cls)
        first = node.parts[0]
        if (
            first
            and not first.parts
            and node.parts.count(first) == len(node.parts) == len(items)
            and len({*map(type, items)}) == 1
        ):
            # A shortcut for rows that are all alike.
            if not _mark_unset(items[0], first):
                return False
            for item in items if first.unset and is_model(type(items[0])) else ():
                item.__pydantic_fields_set__.difference_update(first.unset)
            return True
        return len(items) == len(node.parts) and all(
            part is None or _mark_unset(item, part)
            for item, part in zip(items, node.parts, strict=True)
        )
    return True


class _Builder:
    """Builds one value from the inside out, so that validators see the right classes.

    A type note is a tree of `TypeNode`, which names the classes that a value was sent with. A
    *member* is one alternative of an annotation, such as `int` in `int | str`.
    """

    def __init__(self, subject: str, *, restores: bool) -> None:
        """Prepare to build a value; without `restores`, sent objects are validated too."""
        self._restores = restores
        self._subject = subject
        self._choices: dict[tuple[Allowed, str], list[tuple[Member, type]]] = {}

    def build(self, plain: Any, hint: Any, node: TypeNode) -> Any:
        """Return a validated value; raise _NotAllowed if it cannot have the class of its node."""
        if (
            self._restores
            and node.sent
            and node.name in _TIMES
            and node.sent.digest == digest_of_annotation(hint)
        ):
            return self._in_zone(from_plain(plain, _TIMES[node.name]), node)
        if allowed_by(hint).has_metadata and (validator := validator_of(hint)):
            return validator.validated(self._choose(plain, hint, node, self._read_for_pydantic))
        return self._choose(plain, hint, node, self._read)

    def _read(self, plain: Any, hint: Any, node: TypeNode | None) -> Any:
        """Return a validated part. One part that loses its class does not affect the others."""
        allowed = allowed_by(hint)
        if node is not None and allowed.members:
            try:
                return self.build(plain, hint, node)
            except _NotAllowed as error:
                _warn(self._subject, str(error))
        return convert(plain, hint)

    def _in_zone(self, value: Any, node: TypeNode) -> Any:
        """Return a datetime or a time in the zone of its node; any other value as it is."""
        if node.zone and isinstance(value, datetime | time):
            try:
                if isinstance(value, time):
                    return value.replace(tzinfo=ZoneInfo(node.zone))
                return in_zone(value, node.zone)
            except KeyError, OSError, ValueError, OverflowError:
                _warn(self._subject, f"the time zone {node.zone!r:.100} is not available here")
        return value

    def _read_for_pydantic(self, plain: Any, hint: Any, node: TypeNode | None) -> Any:
        """Return a part with only its noted objects built, for Pydantic to validate the rest."""
        if node is not None and allowed_by(hint).members:
            try:
                return self._choose(plain, hint, node, self._read_for_pydantic)
            except _NotAllowed as error:
                _warn(self._subject, str(error))
        return plain

    def _read_field(self, plain: Any, hint: Any, node: TypeNode | None) -> Any:
        """Return a part of a sent object, without the validators of its annotation."""
        members = allowed_by(hint).members
        if not has_validators(hint):
            return self._read(plain, hint, node)
        if node is not None and members:
            return self._choose(plain, hint, node, self._read_field)
        if plain is None or len(members) != 1:
            return plain
        if container := members[0].container:
            node = TypeNode(container.__name__)
            return self._build_container(plain, members[0], node, self._read_field)
        return from_plain(plain, members[0].hint)

    def _choose(self, plain: Any, hint: Any, node: TypeNode, read_part: _ReadPart) -> Any:
        """Build the first member of an annotation that has the node's class and fits the value."""
        allowed = allowed_by(hint)
        if (allowed, node.name) not in self._choices:
            self._choices[allowed, node.name] = _list_choices(allowed, node.name)
        reason = "the annotation does not allow that class, or its module is not imported"
        choices = self._choices[allowed, node.name]
        if node.name in _TIMES and not choices and has_validators(hint):  # such as AwareDatetime
            return self._in_zone(convert(plain, hint), node)
        if len(choices) > 1:  # as in `list[A] | list[B]`
            choices = sorted(choices, key=lambda choice: not _allows_items(choice[0], node))
        for member, cls in choices:
            try:
                if member.container:
                    return self._build_container(plain, member, node, read_part)
                if is_data_class(cls):
                    return self._build_object(plain, cls, member, node)
                value = from_plain(plain, cls if issubclass(member.cls, Enum) else member.hint)
                return self._in_zone(value, node)
            except msgspec.ValidationError:  # its message may quote a secret
                reason = "that class does not accept the stored value"
        problem = f"it was sent with a {node.name.rpartition(':')[2]}, and {reason}"
        if not choices and (only := _find_only_class(allowed, node)):
            # As after a rename. The object gets this class anyway, and can keep its unset fields.
            with suppress(msgspec.ValidationError):
                built = self._build_object(plain, only.cls, only, node)
                _warn(self._subject, problem)
                return built
        raise _NotAllowed(problem)

    def _build_container(
        self, plain: Any, member: Member, node: TypeNode, read_part: _ReadPart
    ) -> Any:
        container = member.container
        if not isinstance(plain, dict if container is dict else list | tuple):
            raise msgspec.ValidationError
        sent_as = CONTAINERS[node.name]
        items = items_of(plain, sent_as) if node.parts else _list_unordered_items(plain)
        nodes = node.parts if isinstance(node.parts, list) else [None] * len(items)
        if container in (set, frozenset) and read_part == self._read_for_pydantic:
            read_part = self._read  # the plain form of an object cannot be hashed
        hints = member.item_hints(items)
        parts = self._restore_rows(items, hints, nodes) or [
            read_part(*part) for part in zip(items, hints, nodes, strict=True)
        ]
        if container is not dict:
            return member.create(parts)
        entries = dict(zip(items[::2], zip(parts[::2], parts[1::2], strict=True), strict=True))
        return member.create(dict(entries[key] for key in plain))  # in the order of sending

    def _restore_rows(
        self, rows: list[Any], hints: list[Any], nodes: Sequence[TypeNode | None]
    ) -> list[Any]:
        """Restore simple sent objects of one class by column, as a shortcut; [] for other items."""
        first = nodes[0] if nodes and self._restores else None
        if (
            first is None
            or first.parts
            or nodes.count(first) != len(rows)
            or hints.count(hints[0]) != len(rows)
        ):
            return []
        allowed = allowed_by(hints[0])
        cls: Any = allowed.members[0].cls if len(allowed.members) == 1 else object
        if (
            allowed.has_metadata
            or first.name != class_name(cls)
            or not is_data_class(cls)
            or first.sent != SentObject(traits_of(cls).digest)
        ):
            return []
        fields = fields_of(allowed.members[0].hint)
        keys = {field.key for field in fields}
        if not fields or {*map(type, rows)} != {dict} or {*map(len, rows)} != {len(keys)}:
            return []
        if set().union(*rows) != keys:
            return []
        columns = []
        for field in fields:
            column = list(map(itemgetter(field.key), rows))
            if {*map(type, column)} != {field.hint}:
                column = [self._read_attribute(part, cls, field.hint, None) for part in column]
            columns.append(column)
        names = [field.name for field in fields]
        attributes = map(dict, map(zip, repeat(names), zip(*columns, strict=True)))
        return restore_all(cls, attributes, set(names) - set(first.unset))

    def _read_attribute(self, plain: Any, cls: type, hint: Any, node: TypeNode | None) -> Any:
        """Return a field of a sent object. Plain data that Pydantic has checked stays as it is."""
        if traits_of(cls).is_validated and (plain is None or allowed_by(hint).is_plain):
            return plain
        return self._read_field(plain, hint, node)

    def _build_object(self, plain: Any, cls: Any, member: Member, node: TypeNode) -> Any:
        hint = member.hint if cls is member.cls else cls
        if self._restores and node.sent is not None:
            traits = traits_of(cls)
            if node.sent.digest in (traits.digest, traits.partial_digest):
                return self._restore_object(plain, cls, hint, node, node.sent)
            _warn(self._subject, f"the fields of {cls.__name__} have changed since it was sent")
        return self._validate_object(plain, cls, hint, node)

    def _restore_object(
        self, plain: Any, cls: Any, hint: Any, node: TypeNode, sent: SentObject
    ) -> Any:
        """Return an object with the attributes that it was sent with."""

        def copy_for_code(stored: Any) -> Any:
            return copy_containers(stored) if sent.needs_constructor else stored

        def read_state() -> dict[str, Any]:
            return {
                name: restore_attribute((copy_for_code(stored), shape), _hint_of(hint, name))
                for name, (stored, shape) in sent.state.items()
            }

        try:
            state = read_state()
        except Exception:  # noqa: BLE001 - see `restore_attribute`
            _warn(self._subject, f"a class within {cls.__name__} has changed, or is not imported")
            return self._validate_object(plain, cls, hint, node)
        if is_model(cls):
            names: dict[Any, Any] = {field.key: field.name for field in fields_of(cls)}
            keys: Any = [None] if None in names else plain  # a root model has no keys
            given = {*(names.get(key, key) for key in keys), *(state.keys() - names.values())}
            return restore_object(
                cls,
                lambda: self._read_fields(copy_for_code(plain), cls, hint, node, read_state()),
                given - {*node.unset, *sent.unset},
                runs_code=sent.needs_constructor,
            )
        attributes = self._read_fields(plain, cls, hint, node, state)
        if sent.needs_constructor and not issubclass(cls, msgspec.Struct | tuple):
            with suppress(msgspec.ValidationError):  # the object was valid when it was sent
                # The plain form lacks the classes within the fields that are in the state.
                restored = read_state() if state.keys() & (field_defaults(cls) or {}) else {}
                instance = self._validate_object(copy_for_code(plain), cls, hint, node, restored)
                unstored = {*traits_of(cls).hidden} - state.keys()
                for name, attribute in select_attributes_to_reset(instance, attributes).items():
                    if not (name in unstored and hasattr(instance, name)):
                        object.__setattr__(instance, name, attribute)
                return instance
        return restore_object(cls, lambda: attributes, set(), runs_code=False)

    def _read_fields(
        self, plain: Any, cls: Any, hint: Any, node: TypeNode, state: dict[str, Any]
    ) -> dict[str, Any]:
        """Return the `state` of a sent object, with the other fields from its plain form."""
        fields = fields_of(hint)
        nodes = node.parts if isinstance(node.parts, dict) else {}
        attributes = dict(state)
        stored: dict[Any, Any]
        if fields and fields[0].key is None:  # a root model
            stored = {None: plain}
        else:
            stored = dict(plain) if isinstance(plain, dict) else dict(enumerate(plain))
        for field in fields:
            part = stored.pop(field.key, UNREAD)
            if field.name in attributes:
                continue
            if part is UNREAD:
                if field.make_default is not None:
                    attributes[field.name] = field.make_default()
                elif field.name not in node.unset and not issubclass(cls, msgspec.Struct):
                    attributes[field.name] = None
            elif type(part) is field.hint:
                attributes[field.name] = part
            else:
                node_of_part = nodes.get(field.name)
                attributes[field.name] = self._read_attribute(part, cls, field.hint, node_of_part)
        return stored | attributes if is_model(cls) else attributes  # with a model's extra fields

    def _validate_object(
        self,
        plain: Any,
        cls: Any,
        hint: Any,
        node: TypeNode,
        restored: Mapping[str, Any] = frozendict(),
    ) -> Any:
        """Create an object by running its code; `restored` replaces fields of the plain form."""
        nodes = node.parts if isinstance(node.parts, dict) else {}
        if is_model(cls):
            return self._build_model(plain, cls, nodes, node.unset)
        if not (nodes or restored) and allowed_by(hint).checked is not Any:
            return from_plain(plain, hint)
        stored = plain if isinstance(plain, dict) else dict(enumerate(plain))
        values = {
            field.name: self._read(stored[field.key], field.hint, nodes.get(field.name))
            for field in fields_of(hint)
            if field.key in stored and field.name not in restored
        }
        return instantiate(cls, {**values, **restored})

    def _build_model(
        self, plain: Any, cls: Any, nodes: dict[str, TypeNode], unset: tuple[str, ...]
    ) -> Any:
        for field in fields_of(cls) if nodes else ():
            node = nodes.get(field.name)
            if field.key is None:
                plain = self._read_for_pydantic(plain, field.hint, node)
            elif node is not None and field.key in plain:
                part = self._read_for_pydantic(plain[field.key], field.hint, node)
                plain = {**plain, field.key: part}
        model = from_plain(plain, cls)
        model.__pydantic_fields_set__.difference_update(unset)
        return model


def _hint_of(hint: Any, name: str) -> Any:
    return next((field.hint for field in fields_of(hint) if field.name == name), Any)


def _find_only_class(allowed: Allowed, node: TypeNode) -> Member | None:
    """Return the only member of an annotation, if both it and the node are data classes."""
    is_object = bool(node.unset) or isinstance(node.parts, dict)
    if is_object and len(allowed.members) == 1 and is_data_class(allowed.members[0].cls):
        return allowed.members[0]
    return None


def _list_unordered_items(plain: Any) -> list[Any]:
    return [*pair for pair in plain.items()] if type(plain) is dict else list(plain)


def _list_choices(allowed: Allowed, name: str) -> list[tuple[Member, type]]:
    """Return the members that a node may stand for, each with the class to build."""
    if sent_as := CONTAINERS.get(name):
        similar = [
            member
            for member in allowed.members
            if member.container and (member.container is dict) == (sent_as is dict)
        ]
        exact_class = frozendict if name == FROZENDICT else sent_as
        similar.sort(key=lambda each: (each.cls is not exact_class, each.container is not sent_as))
        return [(member, member.cls) for member in similar]
    choices = [(member, member.cls) for member in allowed.members if not member.container]
    choices += [
        (member, subclass)
        for member, cls in choices
        if cls is not Enum
        for subclass in _iter_subclasses(cls)
        if container_of(subclass) is None
    ]
    if exact := [(member, cls) for member, cls in choices if class_name(cls) == name]:
        return exact
    # A renamed class is still found if its old name remains as an alias.
    module, _, attribute = name.partition(":")
    alias = getattr(sys.modules.get(module), "__dict__", {}).get(attribute)
    if renamed := [(member, cls) for member, cls in choices if cls is alias]:
        return renamed
    # The class may have moved, or be in `__main__` in one of the programs.
    namesakes = [
        choice for choice in choices if _bare_name(class_name(choice[1])) == _bare_name(name)
    ]
    is_unique = len({class_name(cls).partition("[")[0] for _, cls in namesakes}) == 1
    return namesakes if is_unique else []


def _allows_items(member: Member, node: TypeNode) -> bool:
    """Tell whether a member allows the classes of all noted items of a container."""
    if not (member.container and isinstance(node.parts, list)):
        return True
    allowed_items = [allowed_by(hint) for hint in member.part_hints() or [Any]]
    return any(not allowed.members for allowed in allowed_items) or all(
        any(
            _allows_items(choice, item)
            for allowed in allowed_items
            for choice, _ in _list_choices(allowed, item.name)
        )
        for item in node.parts
        if item
    )


def _bare_name(name: str) -> str:
    """Return the name of a class without its module, scope and type arguments."""
    return name.partition(":")[2].partition("[")[0].rpartition(".")[2]


def _iter_subclasses(cls: type) -> Iterator[type]:
    """Yield the loaded subclasses, newest first, because a class can be defined again."""
    subclasses: list[type] = type.__subclasses__(cls)
    for subclass in reversed(subclasses):
        yield subclass
        yield from _iter_subclasses(subclass)
