"""Hashes the arguments of a step or child job, so that equivalent calls get the same hash.

Each argument has a hash of its own, so that a difference can be named. An argument or a field that
has its default is the same as one that is left out.

The identity of a call, within its task:

- A step or undo: the name of the function, or its `key`; the arguments, bound to its signature;
  what an inner function or lambda reads from the body; the object of a method, if that is
  immutable. A function's module is compared only if two functions have the same name.
- A sleep: its `key`, or else its position among the sleeps.
- A wait: the name of the signal.
- An enqueue: the names and arguments of the jobs.

`flow.uuid()` and `flow.random` need no records, because each task has a fixed sequence of values.

Objects without a plain form are compared only by class. However, the job is suspended if their
attributes show that the objects are now passed in a different order. IDs and times created by a
`default_factory` are ignored. If one argument cannot be encoded at all, all arguments of that call
are ignored, and a strict step rejects the call.
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from coord.workers.values.classes import FACTORY, SCALARS, field_defaults, fields_of
from coord.workers.values.plain import to_digest_form

Parts = dict[str, bytes]
"""The hashes of arguments by name. The variables that an inner function reads begin with READ."""

READ = "."
LONG_LIST = 16
LISTS_MAX = 64
_CONTAINERS = (list, tuple, set, frozenset, dict)
_NO_FIELDS = b"\x80"
_pack = msgspec.msgpack.Encoder(order="deterministic").encode


class Hasher:
    """Hashes the arguments of the calls of one run.

    A list that has grown since an earlier call, as the messages of a chat do, is hashed from where
    that call ended. This misses changes within its old items, so such a hash may find a record,
    but is never stored.

    Attributes:
        loose: the values that the last call of `parts` left out of its hashes, because they may
            differ between replays: objects without a plain form, and the IDs and times that
            default factories make.
        took_shortcut: whether the last call of `parts` continued the hash of a grown list.
    """

    def __init__(self) -> None:
        self.loose: list[object] = []
        self.took_shortcut = self._is_exact = False
        self._lists: dict[int, tuple[Sequence[object], Any]] = {}

    def parts(self, arguments: Mapping[str, object], *, is_exact: bool = True) -> Parts | None:
        """Return the hashes of arguments; None if they cannot be encoded."""
        self.loose = []
        self.took_shortcut = False
        self._is_exact = is_exact
        try:
            return {
                name: hashlib.blake2b(self._encode(value), digest_size=5).digest()
                for name, value in arguments.items()
            }
        except Exception:  # noqa: BLE001 - arguments of steps need not be encodable
            return None

    def _encode(self, value: Any) -> bytes:
        """Return bytes that are equal for equivalent values; add opaque objects to `loose`."""
        cls = type(value)
        if cls in SCALARS:
            return _pack(hex(value) if cls is int and value.bit_length() > 63 else value)
        if (defaults := field_defaults(cls)) is not None:
            return self._encode_mapping(self._select_explicit_fields(value, defaults))
        if isinstance(value, dict):
            return self._encode_mapping(value)
        if isinstance(value, list | tuple):
            return self._encode_sequence(value)
        if isinstance(value, set | frozenset):
            return _digest(b"s", sorted(map(self._encode, value)))
        try:
            return self._encode(to_digest_form(value))
        except TypeError:
            self.loose.append(value)
            return _pack(cls.__name__)

    def _select_explicit_fields(
        self, value: Any, defaults: Mapping[str, object]
    ) -> dict[str, object]:
        """Return an object's fields that differ from their defaults.

        Single values that a default factory may have made, such as IDs, go to `loose` instead.
        """
        explicit_fields = {}
        set_fields = getattr(value, "__pydantic_fields_set__", ())
        for name, field_value in fields_of(value).items():
            default = defaults.get(name, ...)
            if default is not FACTORY:
                if not self._is_default(field_value, default):
                    explicit_fields[name] = field_value
            elif isinstance(field_value, _CONTAINERS):
                if field_value:
                    explicit_fields[name] = field_value
            elif field_defaults(type(field_value)) is not None:
                if self._encode(field_value) != _NO_FIELDS:
                    explicit_fields[name] = field_value
            elif name in set_fields:
                explicit_fields[name] = field_value
            else:
                self.loose.append(field_value)
        return explicit_fields

    def _is_default(self, value: object, default: object) -> bool:
        if value is default or type(value) is not type(default):
            return value is default
        return self._encode(value) == self._encode(default)

    def _encode_mapping(self, value: Mapping[Any, object]) -> bytes:
        if _are_packable_scalars(value.values()) and {str}.issuperset(map(type, value)):
            return _pack(value)
        return _digest(b"d", sorted(self._encode(k) + self._encode(v) for k, v in value.items()))

    def _encode_sequence(self, items: Sequence[object]) -> bytes:
        """Hash a sequence; unless exact, continue from the cached hash of its earlier items."""
        state = hashlib.blake2b(b"l", digest_size=16)
        start = 0
        is_long = len(items) >= LONG_LIST
        cached = self._lists.get(id(items[0])) if is_long and not self._is_exact else None
        if cached and _has_grown(items, cached[0]):
            state = cached[1].copy()
            start = len(cached[0])
            self.took_shortcut = True
        state.update(b"".join(map(self._encode, items[start:])))
        if is_long:
            if len(self._lists) >= LISTS_MAX:
                self._lists.clear()
            self._lists[id(items[0])] = items[:], state
        return b"\xc1" + state.digest()


def _has_grown(items: Sequence[object], before: Sequence[object]) -> bool:
    """Return whether `items` consists of `before` followed by more items."""
    try:  # identical objects compare equal without being inspected
        return len(items) > len(before) and items[: len(before)] == before
    except Exception:  # noqa: BLE001 - such as from arrays, which have no truth
        return False


def _are_packable_scalars(values: Any) -> bool:
    return all(
        type(value) in SCALARS and (type(value) is not int or value.bit_length() < 64)
        for value in values
    )


def _digest(kind: bytes, items: list[bytes]) -> bytes:
    return b"\xc1" + hashlib.blake2b(kind + b"".join(items), digest_size=16).digest()


def differing_arguments(
    recorded: Parts, given: Parts, defaults: Mapping[str, bytes | None]
) -> list[str]:
    """Return the arguments in which a call differs from a record.

    Args:
        recorded: the hashes of the record.
        given: the hashes of the call.
        defaults: for each name that the function takes now, the hash of its default, or None.
    """
    names = [name for name in given if recorded.get(name, given[name]) != given[name]]
    only_recorded = {
        name: digest
        for name, digest in recorded.items()
        if name not in given and digest != defaults.get(name)
    }
    only_given = {
        name: digest
        for name, digest in given.items()
        if name not in recorded and digest != defaults.get(name)
    }
    # Compare the names that only one side has: first parameters, then captured variables.
    for are_captured in (False, True):
        removed, added = (
            {name: hashes[name] for name in hashes if name.startswith(READ) is are_captured}
            for hashes in (only_recorded, only_given)
        )
        if are_captured:  # the code of a step may come to read more variables, or fewer
            is_same = not (removed and added) or sorted(removed.values()) == sorted(added.values())
        else:
            # Renamed parameters are equivalent if their values are the same.
            is_same = [*removed.values()] == [*added.values()] and defaults.keys().isdisjoint(
                removed
            )
        if not is_same:
            names += added or removed
    return names
