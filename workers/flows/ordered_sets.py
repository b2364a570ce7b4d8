"""Sets that every process iterates in the same order, so that a replay repeats a loop over one."""

from collections import OrderedDict, defaultdict
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from coord.workers.flows.classes import SCALARS, field_names
from coord.workers.flows.digests import digest_of


class SortedSet(set[Any]):
    """A set with a stable order; those that are computed from it are ordinary ones."""

    def __iter__(self) -> Iterator[Any]:
        return iter(in_stable_order(super().__iter__()))

    def __repr__(self) -> str:
        return "{" + ", ".join(map(repr, self)) + "}" if self else "set()"


class SortedFrozenSet(frozenset[Any]):
    """See SortedSet."""

    def __iter__(self) -> Iterator[Any]:
        return iter(in_stable_order(super().__iter__()))

    def __repr__(self) -> str:
        return f"frozenset({SortedSet(self)!r})"


def in_stable_order(items: Iterable[Any]) -> list[Any]:
    """Return items in an order that does not depend on the hash seed."""
    found = list(items)
    is_sortable = set(map(type, found)) in ({str}, {int})
    return sorted(found) if is_sortable else sorted(found, key=digest_of)


def with_stable_sets(value: Any) -> Any:
    """Return a newly decoded value, changed in place, with a stable order in each of its sets."""
    return _stabilized(value, set())


def _stabilized(value: Any, seen: set[int]) -> Any:
    cls = type(value)
    if cls in SCALARS or id(value) in seen:
        return value
    if cls in (set, frozenset):
        if all(type(each) in (int, float) for each in value):  # their hashes have no seed
            return value
        return SortedSet(value) if cls is set else SortedFrozenSet(value)
    if cls in (list, tuple):
        return cls([_stabilized(each, seen) for each in value])
    if cls is dict:
        return {key: _stabilized(each, seen) for key, each in value.items()}
    if cls in (defaultdict, OrderedDict):
        value.update(_stabilized(dict(value), seen))
        return value
    names = field_names(cls) or ()
    if names and isinstance(value, tuple):
        return cls(*(_stabilized(each, seen) for each in value))
    seen.add(id(value))  # a constructor may have linked it to its parts
    for name in names:
        if type(field := getattr(value, name, None)) in SCALARS:
            continue
        if isinstance(value, msgspec.Struct):
            msgspec.structs.force_setattr(value, name, _stabilized(field, seen))
        else:
            object.__setattr__(value, name, _stabilized(field, seen))
    return value
