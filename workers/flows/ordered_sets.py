"""Sets that every process iterates in the same order, so that a replay repeats a loop over one."""

from collections import OrderedDict, defaultdict
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from coord.workers.flows.digests import digest_of
from coord.workers.values.classes import SCALARS, field_names
from coord.workers.values.plain import MAPPINGS


class SortedSet(set[Any]):
    """A set with a stable order; those that are computed from it are ordinary ones."""

    def __iter__(self) -> Iterator[Any]:
        return iter(in_stable_order(super().__iter__()))

    def __repr__(self) -> str:
        return "{" + ", ".join(map(repr, self)) + "}" if self else "set()"


class SortedFrozenSet(frozenset[Any]):
    """A frozenset with a stable iteration order; see `SortedSet`."""

    def __iter__(self) -> Iterator[Any]:
        return iter(in_stable_order(super().__iter__()))

    def __repr__(self) -> str:
        return f"frozenset({SortedSet(self)!r})"


def in_stable_order(items: Iterable[Any]) -> list[Any]:
    """Return items in an order that does not depend on the hash seed."""
    elements = list(items)
    is_sortable = set(map(type, elements)) in ({str}, {int})
    return sorted(elements) if is_sortable else sorted(elements, key=digest_of)


def with_stable_sets(value: Any) -> Any:
    """Return a newly decoded value, changed in place, with a stable order in each of its sets."""
    return _stabilize_sets(value, set())


def _stabilize_sets(value: Any, seen: set[int]) -> Any:
    cls = type(value)
    if cls in SCALARS or id(value) in seen:
        return value
    if cls in (set, frozenset):
        if all(type(element) in (int, float) for element in value):  # their hashes have no seed
            return value
        return SortedSet(value) if cls is set else SortedFrozenSet(value)
    if cls in (list, tuple):
        return cls([_stabilize_sets(element, seen) for element in value])
    if cls in MAPPINGS:
        return cls({key: _stabilize_sets(element, seen) for key, element in value.items()})
    if cls in (defaultdict, OrderedDict):
        value.update(_stabilize_sets(dict(value), seen))
        return value
    names = field_names(cls) or ()
    if names and isinstance(value, tuple):
        return cls(*(_stabilize_sets(element, seen) for element in value))
    seen.add(id(value))  # a constructor may have linked it to its parts
    for name in names:
        field = getattr(value, name, None)
        if type(field) in SCALARS:
            continue
        if isinstance(value, msgspec.Struct):
            msgspec.structs.force_setattr(value, name, _stabilize_sets(field, seen))
        else:
            object.__setattr__(value, name, _stabilize_sets(field, seen))
    return value
