"""The form in which the arguments of items are compared. No I/O.

Two values have the same canonical form exactly if they are equal, with three exceptions. NaN equals
NaN. Classes do not count, because `comparison` checks them separately. Two times must also have the
same offset, because a job can use their date or their clock time.

The form is derived from a plain value and its type note, and is never stored. It therefore applies
to the records of every release.
"""

from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from typing import Any

from coord.workers.jobs.fields.type_notes import SETS, TypeNode, canonical_order

_NAN = ("nan",)


def canonical_form(plain: Any, node: TypeNode | None = None) -> object:
    """Return a hashable form of a plain value. Only its node tells a `Decimal` from text."""
    parts = node.parts if node else None
    if isinstance(parts, dict):  # an object, whose nodes are by the name of the field
        by_key = {name if part.key is None else part.key: part for name, part in parts.items()}
        if root := by_key.get(""):
            return canonical_form(plain, root)
        if isinstance(plain, dict):
            return _of_dict({key: canonical_form(plain[key], by_key.get(key)) for key in plain})
        parts = [by_key.get(index) for index in range(len(plain))] if _is_list(plain) else None
    if isinstance(plain, dict):
        keys = _in_note_order(list(plain)) if parts else plain
        forms = _of_items([*(key, plain[key]) for key in keys], parts)
        return _of_dict(dict(zip(forms[::2], forms[1::2], strict=True)))
    if not _is_list(plain):
        return _of_scalar(plain, node.name if node else "")
    if node and node.name in SETS:
        return "set", frozenset(_of_items(_in_note_order(plain) if parts else plain, parts))
    return "list", tuple(_of_items(plain, parts))


def _is_list(plain: object) -> bool:
    return isinstance(plain, list | tuple)


def _of_dict(forms: dict[object, object]) -> object:
    return "dict", frozenset(forms.items())


def _of_items(items: Any, nodes: list[TypeNode | None] | None) -> list[object]:
    if nodes is None or len(nodes) != len(items):
        return list(map(canonical_form, items))
    return list(map(canonical_form, items, nodes, strict=True))


def _in_note_order(items: Any) -> list[object]:
    return [items[index] for index in canonical_order(items)]


def _of_scalar(plain: Any, class_name: str) -> object:
    with suppress(ArithmeticError, TypeError, ValueError):  # the note is of another value
        if class_name == "decimal:Decimal":
            return _NAN if Decimal(plain).is_nan() else Decimal(plain)
        if class_name == "datetime:datetime":
            moment = datetime.fromisoformat(plain)
            return moment.replace(tzinfo=None), moment.utcoffset()
    return _NAN if plain != plain else plain
