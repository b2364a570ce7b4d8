"""Reads the shapes of version 0.4.0, which list only the unset fields of models."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from coord.workers.values.classes import SCALARS, field_names

UNSET = "unset"  # begins such a shape


def mark_unset(value: Any, unset: Mapping[str, list[str]]) -> Any:
    """Mark the model fields that a shape of version 0.4.0 lists as unset; return the value."""
    for path, instance in _find_data_objects(value):
        if path in unset and hasattr(instance, "model_construct"):
            instance.model_fields_set.difference_update(unset[path])
    return value


def _find_data_objects(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the objects of data classes within a value. Their paths show no keys of dicts."""
    parts: Iterable[tuple[object, Any]] = ()
    if (names := field_names(type(value))) is not None:
        yield path, value
        parts = ((name, getattr(value, name, None)) for name in names)
    elif isinstance(value, dict | list | tuple):
        parts = enumerate(value.values() if isinstance(value, dict) else value)
    for name, part in parts:
        if type(part) not in SCALARS:
            yield from _find_data_objects(part, f"{path}/{name}")
