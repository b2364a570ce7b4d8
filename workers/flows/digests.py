"""Hashes values, so that a replay can tell whether a call matches its record in the journal.

Examples are the duration of a sleep, the items of a loop, and the arguments of steps in
`replay.older_records`. Journals store these hashes, so a value must have the same hash in every
process and every release.
"""

from datetime import date
from uuid import UUID

import msgspec

from coord.workers.flows.source import short_hash
from coord.workers.values.classes import SCALARS
from coord.workers.values.plain import to_digest_form
from coord.workers.values.pydantic_types import is_of_pydantic, plain_form

_pack = msgspec.msgpack.Encoder().encode


def digest_of(arguments: object) -> bytes:
    """Return a short hash of arguments; b"" if they cannot be encoded."""
    try:
        return short_hash(_encode_canonically(arguments))
    except Exception:  # noqa: BLE001 - arguments of steps need not be encodable
        return b""


def _encode_canonically(value: object) -> bytes:
    try:
        return msgspec.msgpack.encode(value, enc_hook=_encode_custom_type, order="deterministic")
    except TypeError, OverflowError:  # keys that are no texts, mixed sets, very large numbers
        if isinstance(value, dict):
            return _pack(sorted(map(_encode_canonically, value.items())))
        if isinstance(value, set | frozenset):
            return _pack(sorted(map(_encode_canonically, value)))
        if isinstance(value, list | tuple):
            return _pack(list(map(_encode_canonically, value)))
        if isinstance(value, int):
            return _pack(hex(value))
        raise


def _encode_custom_type(instance: object) -> object:
    """Return an object's plain form, or its class name if it has none."""
    try:
        return (
            _to_sorted_plain(instance)
            if is_of_pydantic(type(instance))
            else to_digest_form(instance)
        )
    except TypeError:
        return type(instance).__name__


def _to_sorted_plain(value: object) -> object:
    """Return a plain form in which the sets of Pydantic's models are sorted, as all others are."""
    if is_of_pydantic(type(value)):
        return plain_form(value, _to_sorted_plain)
    # The order of a set of integers does not depend on the process's hash seed. Sorting it would
    # change hashes that journals already store.
    if isinstance(value, set | frozenset) and not all(type(element) is int for element in value):
        return sorted(map(_to_sorted_plain, value), key=digest_of)
    if isinstance(value, list | tuple):
        return list(map(_to_sorted_plain, value))
    if isinstance(value, dict):
        return {to_digest_form(key): _to_sorted_plain(element) for key, element in value.items()}
    return to_digest_form(value)


def state_of(instance: object) -> bytes:
    """Return a hash of the numbers and texts among the attributes of an object."""
    if isinstance(instance, str | int | float | date | UUID):  # from a default factory
        return digest_of(instance)
    names = [*getattr(instance, "__dict__", ()), *getattr(type(instance), "__slots__", ())]
    values = (getattr(instance, name, None) for name in names)
    return digest_of([attribute for attribute in values if isinstance(attribute, tuple(SCALARS))])
