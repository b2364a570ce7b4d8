"""Writes the type note of a value, and finds the classes that its annotation does not allow."""

from enum import Enum
from numbers import Number
from os import PathLike
from pathlib import PurePath
from typing import Any

from coord.workers.functions.allowed_classes import (
    SCALARS,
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
from coord.workers.functions.pydantic_types import is_of_pydantic
from coord.workers.jobs.fields.type_notes import TypeNode

UNKNOWN: Any = object()
"""Stands for an annotation that only the receiver knows, such as that of a signal."""


class NoteWriter:
    """Builds one value's type note: a tree of the classes that its plain form loses.

    Parts that the annotation alone restores get no node.

    Attributes:
        lost: the first class that arrives as another class; None if there is none.
    """

    def __init__(self) -> None:
        self.lost: type | None = None

    def describe(self, value: Any, hint: Any) -> TypeNode | None:
        """Return the node for a value that has a plain form; None if it needs none."""
        cls: type = type(value)
        if hint is UNKNOWN:
            return None if cls in SCALARS else self._describe_fully(value)
        allowed = allowed_by(hint)
        if cls in SCALARS:
            is_needed = allowed.is_union and allowed.checked is not Any
            is_member = is_needed and any(member.cls is cls for member in allowed.members)
            return TypeNode(class_name(cls)) if is_member else None
        if allowed.is_plain and is_plain_value(value, with_tuples=True):
            return None
        member = _find_member(cls, allowed)
        if member is None or (cls is not member.cls and _is_converted_to(cls, member)):
            self._note_loss(value, allowed)
            return None
        if container := container_of(cls):
            node = self._describe_container(value, container, member)
        elif is_data_class(cls):
            is_member = member.cls is cls or _generic_origin(member.cls) is cls
            cls = member.cls if is_member else cls
            node = self._describe_object(value, cls, member.hint if is_member else cls)
        elif isinstance(value, PurePath) and any(other.cls is str for other in allowed.members):
            return None  # `str | Path` is documented to arrive as text
        else:
            cls = cls if isinstance(value, Enum) and issubclass(member.cls, Enum) else member.cls
            node = TypeNode(class_name(cls))
        # Omit the node if the receiver would choose the same class from the annotation.
        is_subclass = cls is not member.cls and not container
        is_implied = not (allowed.is_union or is_subclass or allowed.checked is Any)
        return None if is_implied and not node.parts and not node.unset else node

    def _describe_fully(self, value: Any) -> TypeNode | None:
        """Return the node for a value whose annotation is unknown."""
        cls: type = type(value)
        if is_data_class(cls):
            return self._describe_object(value, cls, UNKNOWN)
        if container := container_of(cls):
            node = self._describe_container(value, container, None)
            return node if node.parts or container not in (list, dict) else None
        return None if _is_like_scalar(value) else TypeNode(class_name(cls))

    def _describe_container(self, value: Any, container: type, member: Member | None) -> TypeNode:
        if member is None and is_plain_value(value, with_tuples=False):
            return TypeNode(container.__name__)
        items = items_of(value, container)
        hints = member.item_hints(items) if member else [UNKNOWN] * len(items)
        parts = list(map(self.describe, items, hints))
        return TypeNode(container.__name__, parts if any(parts) else None)

    def _describe_object(self, value: Any, cls: type, hint: Any) -> TypeNode:
        parts = {}
        unset = []
        given = value.__pydantic_fields_set__ if is_model(cls) else None
        for field in fields_of(cls if hint is UNKNOWN else hint):
            part = getattr(value, field.name, None)
            if part is None:  # the plain form of a model omits it if it is unset
                continue
            if given is not None and field.name not in given:
                unset.append(field.name)
            if type(part) is not field.hint or field.hint not in SCALARS:
                node = self.describe(part, UNKNOWN if hint is UNKNOWN else field.hint)
                if node is not None:
                    parts[field.name] = node
        return TypeNode(class_name(cls), parts or None, tuple(unset))

    def _note_loss(self, value: object, allowed: Allowed) -> None:
        """Record a value's class, unless the value is plain or the annotation restores it."""
        if any(
            is_of_pydantic(member.cls) and not is_model(member.cls) for member in allowed.members
        ):
            return  # such as AwareDatetime, whose values are of another class
        if isinstance(value, PurePath) and any(each.cls is PathLike for each in allowed.members):
            return
        self.lost = self.lost or _find_custom_class(value)


def _find_member(cls: type, allowed: Allowed) -> Member | None:
    """Return the member that is nearest to a class, or else one that is stored like it."""
    members = allowed.members
    for ancestor in cls.__mro__:
        for member in members:
            if member.cls is ancestor:
                return member
    container = container_of(cls)
    for member in members:
        if container and member.container and (container is dict) == (member.container is dict):
            return member
        if _generic_origin(member.cls) is cls:
            return member
    return None


def _is_converted_to(cls: type, member: Member) -> bool:
    """Tell whether a data class is passed as a built-in container, as a named tuple can be."""
    return member.container is not None and is_data_class(cls)


def _generic_origin(cls: type) -> object:
    """Return `Page` for the Pydantic model `Page[Item]`; None for any other class."""
    return getattr(cls, "__pydantic_generic_metadata__", {}).get("origin")


def _is_like_scalar(value: object) -> bool:
    """Tell whether a value stands for a built-in one, as a job ID or a number of numpy does."""
    is_number = isinstance(value, Number) and hasattr(value, "__index__")
    is_builtin = isinstance(value, str | int | float | bytearray | memoryview)
    return (is_builtin or is_number or hasattr(value, "tolist")) and not isinstance(value, Enum)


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


def _find_custom_class(value: Any) -> type | None:
    """Return the first class within a value that is neither built in nor like a built-in one."""
    if is_plain_value(value, with_tuples=True):
        return None
    cls: type = type(value)
    if container := container_of(cls):
        items = (*value, *value.values()) if container is dict else value
        return next(filter(None, map(_find_custom_class, items)), None)
    return None if _is_like_scalar(value) else cls
