"""Restores a value with the classes and the unset fields that its type note records.

A note only chooses among the members of the receiver's annotation and their loaded subclasses.
Nothing is imported, and the chosen class is validated.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import Enum
from typing import Any

import attrs
import msgspec

from coord.workers.functions.allowed_classes import (
    CONTAINERS,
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
from coord.workers.functions.plain import from_plain
from coord.workers.functions.pydantic_types import validator_of
from coord.workers.jobs.fields.type_notes import (
    TypeNode,
    checksum_of,
    decode_note,
    warn_of_lost_types,
)

UNREAD: Any = object()
_ReadPart = Callable[[Any, Any, TypeNode | None], Any]


class _NotAllowed(Exception):
    """A part of a value cannot have the class that it was sent with; the message says why."""


def read_with_note(note: str, plain: object, hint: Any, subject: str, read: Any = UNREAD) -> Any:
    """Return a value as it was sent; UNREAD if the annotation alone has to restore it.

    Logs a warning if some part of the value cannot get its class.

    Args:
        note: the value's type note.
        plain: the value in plain form.
        hint: the receiver's annotation.
        subject: names the value in warnings.
        read: the value as the annotation alone restores it, if known. It may be changed in place.
    """
    allowed = allowed_by(hint)
    if not allowed.members:
        return UNREAD
    decoded = decode_note(note)
    if decoded is None:
        warn_of_lost_types(subject, "the record of its types cannot be read")
        return UNREAD
    checksum, root = decoded
    if checksum != checksum_of(plain):
        warn_of_lost_types(subject, "it was edited after it was sent")
        return UNREAD
    try:
        # Usually the annotation alone gives the right classes, and only the unset fields of models
        # are left to mark. Otherwise build the value from the note.
        if allowed.checked is not Any:
            read = _try_plain_reading(plain, hint) if read is UNREAD else read
            if _mark_unset(read, root):
                return read
        return _Builder(subject).build(plain, hint, root)
    except _NotAllowed as error:
        warn_of_lost_types(subject, str(error))
    except Exception as error:  # noqa: BLE001 - constructors are user code
        warn_of_lost_types(subject, f"restoring it raised {type(error).__name__}")
    return UNREAD


def _try_plain_reading(plain: object, hint: Any) -> Any:
    try:
        return from_plain(plain, hint)
    except msgspec.ValidationError:  # the class that was sent may still accept it
        return UNREAD


def _mark_unset(value: Any, node: TypeNode) -> bool:
    """Mark a value's unset fields; return False as soon as a class differs from its node."""
    cls = type(value)
    if node.name not in (class_name(cls), cls.__name__):
        return False
    if node.unset and is_model(cls):
        value.__pydantic_fields_set__.difference_update(node.unset)
    if isinstance(node.parts, dict):
        return all(
            _mark_unset(getattr(value, name, None), part) for name, part in node.parts.items()
        )
    if node.parts:
        items = items_of(value, cls)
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

    def __init__(self, subject: str) -> None:
        self._subject = subject
        self._choices: dict[tuple[Allowed, str], list[tuple[Member, type]]] = {}

    def build(self, plain: Any, hint: Any, node: TypeNode) -> Any:
        """Return a validated value; raise _NotAllowed if it cannot have the class of its node."""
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
                warn_of_lost_types(self._subject, str(error))
        return plain if allowed.checked is Any else from_plain(plain, hint)

    def _read_for_pydantic(self, plain: Any, hint: Any, node: TypeNode | None) -> Any:
        """Return a part with only its noted objects built, for Pydantic to validate the rest."""
        if node is not None and allowed_by(hint).members:
            try:
                return self._choose(plain, hint, node, self._read_for_pydantic)
            except _NotAllowed as error:
                warn_of_lost_types(self._subject, str(error))
        return plain

    def _choose(self, plain: Any, hint: Any, node: TypeNode, read_part: _ReadPart) -> Any:
        """Build the first member of an annotation that has the node's class and fits the value."""
        allowed = allowed_by(hint)
        if (allowed, node.name) not in self._choices:
            self._choices[allowed, node.name] = _list_choices(allowed, node.name)
        reason = "the annotation does not allow that class, or its module is not imported"
        for member, cls in self._choices[allowed, node.name]:
            try:
                if member.container:
                    return self._build_container(plain, member, node, read_part)
                if is_data_class(cls):
                    return self._build_object(plain, cls, member, node)
                return from_plain(plain, cls if issubclass(member.cls, Enum) else member.hint)
            except msgspec.ValidationError:  # its message may quote a secret
                reason = "that class does not accept the stored value"
        problem = f"it was sent with a {node.name.rpartition(':')[2]}, and {reason}"
        if not self._choices[allowed, node.name] and (only := _find_only_class(allowed, node)):
            # As after a rename. The object gets this class anyway, and can keep its unset fields.
            with suppress(msgspec.ValidationError):
                built = self._build_object(plain, only.cls, only, node)
                warn_of_lost_types(self._subject, problem)
                return built
        raise _NotAllowed(problem)

    def _build_container(
        self, plain: Any, member: Member, node: TypeNode, read_part: _ReadPart
    ) -> Any:
        container: Any = member.container
        if not isinstance(plain, dict if container is dict else list | tuple):
            raise msgspec.ValidationError
        sent_as = CONTAINERS[node.name]
        items = items_of(plain, sent_as) if node.parts else _list_unordered_items(plain)
        nodes = node.parts if isinstance(node.parts, list) else [None] * len(items)
        if container in (set, frozenset):
            read_part = self._read  # the plain form of an object cannot be hashed
        parts = [
            read_part(*part) for part in zip(items, member.item_hints(items), nodes, strict=True)
        ]
        if container is not dict:
            return container(parts)
        entries = dict(zip(items[::2], zip(parts[::2], parts[1::2], strict=True), strict=True))
        return dict(entries[key] for key in plain)  # in the order in which they were sent

    def _build_object(self, plain: Any, cls: Any, member: Member, node: TypeNode) -> Any:
        hint = member.hint if cls is member.cls else cls
        nodes = node.parts if isinstance(node.parts, dict) else {}
        if is_model(cls):
            return self._build_model(plain, cls, nodes, node.unset)
        if not nodes and allowed_by(hint).checked is not Any:
            return from_plain(plain, hint)
        stored = plain if isinstance(plain, dict) else dict(enumerate(plain))
        values = {
            field.name: self._read(stored[field.key], field.hint, nodes.get(field.name))
            for field in fields_of(hint)
            if field.key in stored
        }
        return _instantiate(cls, values)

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


def _find_only_class(allowed: Allowed, node: TypeNode) -> Member | None:
    """Return the only member of an annotation, if both it and the node are data classes."""
    is_object = bool(node.unset) or isinstance(node.parts, dict)
    if is_object and len(allowed.members) == 1 and is_data_class(allowed.members[0].cls):
        return allowed.members[0]
    return None


def _list_unordered_items(plain: Any) -> list[Any]:
    return [part for pair in plain.items() for part in pair] if type(plain) is dict else list(plain)


def _instantiate(cls: Any, values: dict[str, object]) -> Any:
    """Create an object as msgspec does: with its hooks and validators, but no converters."""
    if issubclass(cls, msgspec.Struct | tuple):
        return cls(**values)
    instance = object.__new__(cls)
    for field in fields_of(cls):
        if field.name in values:
            object.__setattr__(instance, field.name, values[field.name])
        elif field.make_default is not None:
            object.__setattr__(instance, field.name, field.make_default())
        else:
            raise msgspec.ValidationError(f"Object missing required field `{field.name}`")
    if attrs.has(cls):
        attrs.validate(instance)
    for hook in ("__post_init__", "__attrs_post_init__"):
        if hasattr(instance, hook):
            getattr(instance, hook)()
    return instance


def _list_choices(allowed: Allowed, name: str) -> list[tuple[Member, type]]:
    """Return the members that a node may stand for, each with the class to build."""
    if sent_as := CONTAINERS.get(name):
        similar = [
            member
            for member in allowed.members
            if member.container and (member.container is dict) == (sent_as is dict)
        ]
        similar.sort(key=lambda member: member.container is not sent_as)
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


def _bare_name(name: str) -> str:
    """Return the name of a class without its module, scope and type arguments."""
    return name.partition(":")[2].partition("[")[0].rpartition(".")[2]


def _iter_subclasses(cls: type) -> Iterator[type]:
    """Yield the loaded subclasses, newest first, because a class can be defined again."""
    subclasses: list[type] = type.__subclasses__(cls)
    for subclass in reversed(subclasses):
        yield subclass
        yield from _iter_subclasses(subclass)
