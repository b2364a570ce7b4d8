"""Encodes schedules and their records: as JSON, or as msgpack if arguments contain bytes.

The first byte distinguishes them, as for jobs.
"""

from typing import Any, TypeVar

import msgspec

from coord.errors import ErrorCode, error_from
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.model.job import is_json
from coord.workers.schedules.values import Backfill, Edit, Firing, Schedule, State

Kept = Schedule | Edit | State | Firing | Backfill
T = TypeVar("T", Schedule, Edit, State, Firing, Backfill)

_json = msgspec.json.Encoder()
_msgpack = msgspec.msgpack.Encoder()
_DECODERS: dict[type, tuple[Any, Any]] = {
    kind: (msgspec.json.Decoder(kind), msgspec.msgpack.Decoder(kind))
    for kind in (Schedule, Edit, State, Firing, Backfill)
}


def encode(kept: Kept) -> bytes:
    """Return a value as stored.

    Raises:
        Misuse: neither JSON nor msgpack can represent the arguments, or the value is too large.
    """
    args = _args(kept)
    try:
        value = _json.encode(kept) if not args or is_json(args) else _msgpack.encode(kept)
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        detail = f"arguments of a schedule's job cannot be kept: {error}"
        raise error_from(ErrorCode.INVALID_OPTION, detail) from None
    if len(value) > VALUE_BYTES_MAX:
        detail = f"a schedule takes {len(value)} bytes; {VALUE_BYTES_MAX} are allowed"
        raise error_from(ErrorCode.VALUE_TOO_LARGE, detail)
    return value


def decode(value: bytes, kind: type[T]) -> T | None:
    """Return a decoded value; None if it is not of this type."""
    as_json, as_msgpack = _DECODERS[kind]
    try:
        found: T = (as_json if value[:1] == b"{" else as_msgpack).decode(value)
    except UNREADABLE:
        return None
    return found


def _args(kept: Kept) -> object:
    schedule = kept.schedule if isinstance(kept, Edit) else kept
    if not isinstance(schedule, Schedule):
        return None
    if schedule.pipeline is None:
        return schedule.job.args
    return [call.args for stage in schedule.pipeline.stages for call in stage.calls]
