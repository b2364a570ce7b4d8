"""Recognises the type notes in which 0.12.0 has stored the private attributes of a model."""

from collections.abc import Iterator
from typing import Any

from coord.workers.jobs.fields.type_notes import TypeNode, decode_note
from coord.workers.values.allowed_classes import is_model
from coord.workers.values.class_traits import traits_of
from coord.workers.values.object_state import walk_mutable_parts


def has_private_state(note: str, value: object) -> bool:
    """Tell whether a note has given private attributes or excluded fields to a model in a value."""
    decoded = decode_note(note)
    stored = set(_list_stored_attributes(decoded[1])) if decoded else set()
    if not stored:
        return False
    classes: set[Any] = {type(part) for part in walk_mutable_parts(value, with_attributes=False)}
    return any(
        (traits_of(cls).digest, name) in stored
        for cls in filter(is_model, classes)
        for name in (*cls.__private_attributes__, *traits_of(cls).excluded)
    )


def _list_stored_attributes(node: TypeNode) -> Iterator[tuple[int, str]]:
    """Yield the digest of the class and the name of each attribute in the states of a note."""
    if node.sent:
        yield from ((node.sent.digest, name) for name in node.sent.state)
    parts = node.parts.values() if isinstance(node.parts, dict) else node.parts or ()
    for part in filter(None, parts):
        yield from _list_stored_attributes(part)
