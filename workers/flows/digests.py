"""Hashes that are the same in every process: of times, items of sets, and old arguments."""

from datetime import date
from uuid import UUID

import msgspec

from coord.workers.app.arguments import to_plain
from coord.workers.app.pydantic_types import is_of_pydantic, plain_form
from coord.workers.flows.classes import SCALARS
from coord.workers.flows.source import short_hash

_pack = msgspec.msgpack.Encoder().encode


def digest_of(arguments: object) -> bytes:
    """Return the hash of some arguments; b"" if there is none."""
    try:
        return short_hash(_canonical(arguments))
    except Exception:  # noqa: BLE001 - arguments of steps need not be encodable
        return b""


def _canonical(value: object) -> bytes:
    try:
        return msgspec.msgpack.encode(value, enc_hook=_plain, order="deterministic")
    except (TypeError, OverflowError):  # keys that are no texts, mixed sets, very large numbers
        if isinstance(value, dict):
            return _pack(sorted(map(_canonical, value.items())))
        if isinstance(value, set | frozenset):
            return _pack(sorted(map(_canonical, value)))
        if isinstance(value, list | tuple):
            return _pack(list(map(_canonical, value)))
        if isinstance(value, int):
            return _pack(hex(value))
        raise


def _plain(found: object) -> object:
    try:
        return _sorted_plain(found) if is_of_pydantic(type(found)) else to_plain(found)
    except TypeError:
        return type(found).__name__


def _sorted_plain(value: object) -> object:
    """Return a plain form in which the sets of Pydantic's models are sorted, as all others are."""
    if is_of_pydantic(type(value)):
        return plain_form(value, _sorted_plain)
    if isinstance(value, set | frozenset) and not all(type(each) is int for each in value):
        return sorted(map(_sorted_plain, value), key=digest_of)
    if isinstance(value, list | tuple):
        return list(map(_sorted_plain, value))
    if isinstance(value, dict):
        return {to_plain(key): _sorted_plain(each) for key, each in value.items()}
    return to_plain(value)


def state_of(found: object) -> bytes:
    """Return a hash of the numbers and texts among the attributes of an object."""
    if isinstance(found, str | int | float | date | UUID):  # from a default factory
        return digest_of(found)
    names = [*getattr(found, "__dict__", ()), *getattr(type(found), "__slots__", ())]
    values = (getattr(found, name, None) for name in names)
    return digest_of([each for each in values if isinstance(each, tuple(SCALARS))])
