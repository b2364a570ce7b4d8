"""Encodes values for journal records as plain msgpack; `values` adds classes and codecs."""

from typing import Any

import msgspec

from coord.workers.flows.error_text import message_of
from coord.workers.jobs.job import RESULT_BYTES_MAX
from coord.workers.values.classes import SCALARS
from coord.workers.values.conversion import convert
from coord.workers.values.plain import to_plain

_pack = msgspec.msgpack.Encoder().encode
_unpack = msgspec.msgpack.Decoder().decode


class BadValue(Exception):
    """A value cannot be recorded, or is not of the expected type; the message says why."""


def encode_value(value: object) -> bytes:
    """Encode a value's plain form as msgpack, for a journal record.

    Raises:
        BadValue: the value has no plain form, or is too large.
    """
    encoded = pack_value(value)
    check_size(len(encoded))
    return encoded


def pack_value(value: object) -> bytes:
    """Like `encode_value`, for a value of any size."""
    try:
        return _pack(value if type(value) in SCALARS else to_plain(value))
    except Exception as error:  # noqa: BLE001 - the value's own code may raise anything
        raise BadValue(message_of(error)) from None


def check_size(size_bytes: int) -> None:
    """Raise BadValue if a record has no room for a value."""
    if size_bytes > RESULT_BYTES_MAX:
        raise BadValue(
            f"it is {size_bytes} bytes, and the maximum is {RESULT_BYTES_MAX}; "
            "store it elsewhere, and return its location"
        )


def decode_value(encoded: bytes, kind: Any = Any) -> Any:
    """Return a recorded value as the type `kind`.

    Raises:
        BadValue: the value is of another type.
    """
    plain = _unpack(encoded)
    if kind is Any or (type(plain) is kind and kind in SCALARS):
        return plain
    try:
        return convert(plain, kind)
    except msgspec.ValidationError as error:
        raise BadValue(message_of(error)) from None
