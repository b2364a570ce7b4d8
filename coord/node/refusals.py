"""Answers invalid client frames with clear errors, without affecting the valid operations.

Normally, a frame is decoded in one step. Only if that fails is each operation checked separately
here. Invalid ones are replaced by Invalid, whose reply says what was wrong and what is allowed.
"""

from collections.abc import Callable
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from coord.errors import ERROR_TEXT, CoordError, ErrorCode, ProtocolError
from coord.protocol import limits
from coord.protocol.codec import Codec, client_frames, node_frames
from coord.protocol.expansion import expansion_bytes
from coord.protocol.frames import FrameRejected, WriteFrame
from coord.protocol.requests import ErrorReply, Invalid, Put, ReadOp, Reply, SetAlarm, WriteOp
from coord.store.operations.checks import check_write
from coord.store.state_machine import ALARM_OF

_PUT_TAG = 1


class _LooseWriteFrame(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A WriteFrame with undecoded operations."""

    writer: Annotated[int, Meta(ge=1, le=2**63 - 1)]
    ack_below: Annotated[int, Meta(ge=0, le=2**63 - 1)]
    first_seq: Annotated[int, Meta(ge=0, le=2**63 - 1)]
    ops: tuple[msgspec.Raw, ...]
    use_reserve: bool = False


class _LooseReadFrame(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A ReadFrame with undecoded operations."""

    request: Annotated[int, Meta(ge=0, le=2**63 - 1)]
    serializable: bool
    ops: tuple[msgspec.Raw, ...]


_loose_frames: Codec[_LooseWriteFrame | _LooseReadFrame] = Codec(_LooseWriteFrame | _LooseReadFrame)
_write_ops: Codec[WriteOp] = Codec(WriteOp)
_read_ops: Codec[ReadOp] = Codec(ReadOp)
_anything: Codec[Any] = Codec(Any)


def with_member_names(reply: Reply, name_of: Callable[[int], str]) -> Reply:
    """Return a reply of the store with the names of the members whose disks are full.

    The store only knows their numbers.
    """
    if type(reply) is not ErrorReply or not reply.detail.startswith(ALARM_OF):
        return reply
    numbers, separator, rest = reply.detail.removeprefix(ALARM_OF).partition(";")
    member_names = (name_of(int(number)) for number in numbers.split(","))
    names = ", ".join(sorted(member_names, key=lambda name: (len(name), name)))  # n3 before n12
    return ErrorReply(reply.code, f"no disk space on {names}{separator}{rest}")


def _too_large_text(subject: str, size: int, bytes_max: int) -> str:
    return f"{subject} has {size} bytes; at most {bytes_max} are allowed"


def explain_write(raw: bytes | memoryview) -> WriteOp:
    """Decode a write, or return what is wrong with it.

    Args:
        raw: the encoded operation.

    Returns:
        The operation if it is valid, else an Invalid with code and detail.
    """
    if len(raw) > limits.REQUEST_BYTES_MAX:
        detail = _too_large_text("the operation", len(raw), limits.REQUEST_BYTES_MAX)
        return Invalid(ErrorCode.REQUEST_TOO_LARGE, detail)
    try:
        op = _write_ops.decode(raw)
    except ProtocolError as error:
        return _explain_undecodable(_decode_untyped(raw), str(error))
    if expansion_bytes((op,)):  # only a whole frame can be checked for its expanded size
        return Invalid(ErrorCode.MALFORMED, "ForEach in a frame with a malformed operation")
    problem = _check(op)
    return op if problem is None else Invalid(problem.code, problem.detail)


def _decode_untyped(raw: bytes | memoryview) -> Any:
    """Decode any value; None if it is not a valid value, such as text that is not UTF-8.

    Only the length of the operation was determined before, so its contents may be anything.
    """
    try:
        return _anything.decode(raw)
    except ProtocolError, TypeError:  # TypeError: a map with an unhashable key
        return None


def _explain_undecodable(untyped: Any, reason: str) -> Invalid:
    """Return specific codes for common errors of a put; anything else is malformed."""
    if isinstance(untyped, list) and len(untyped) > 1 and isinstance(untyped[1], bytes):
        key = untyped[1]
        if not key:
            return Invalid(ErrorCode.EMPTY_KEY)
        if len(key) > limits.KEY_BYTES_MAX:
            return Invalid(
                ErrorCode.KEY_TOO_LARGE, _too_large_text("the key", len(key), limits.KEY_BYTES_MAX)
            )
        value = untyped[2] if untyped[0] == _PUT_TAG and len(untyped) > 2 else b""
        if isinstance(value, bytes) and len(value) > limits.VALUE_BYTES_MAX:
            return Invalid(
                ErrorCode.VALUE_TOO_LARGE,
                _too_large_text("the value", len(value), limits.VALUE_BYTES_MAX),
            )
    return Invalid(ErrorCode.MALFORMED, reason)


def sanitize_write_frame(frame: WriteFrame, size_bytes: int = 0) -> WriteFrame | None:
    """Replace operations that the store would never accept, in a frame of `size_bytes`.

    Returns:
        None if all are valid (the usual case), else the frame with Invalid in their places.
    """
    # A put without these options needs no checks beyond the limits of its type.
    indexes_to_check = [
        index
        for index, op in enumerate(frame.ops)
        if type(op) is not Put or op.ignore_value or op.ignore_lease or op.sequence
    ]
    if not indexes_to_check:
        return None
    if size_bytes + expansion_bytes(frame.ops) > limits.FRAME_BYTES_MAX:
        detail = f"its frame expands to more than {limits.FRAME_BYTES_MAX} bytes"
        problems = dict.fromkeys(indexes_to_check, ErrorReply(ErrorCode.REQUEST_TOO_LARGE, detail))
    else:
        problems = {
            index: problem for index in indexes_to_check if (problem := _check(frame.ops[index]))
        }
    if not problems:
        return None
    ops = tuple(
        Invalid(problems[index].code, problems[index].detail) if index in problems else op
        for index, op in enumerate(frame.ops)
    )
    return msgspec.structs.replace(frame, ops=ops)


def _check(op: WriteOp) -> ErrorReply | None:
    if type(op) is SetAlarm:
        return ErrorReply(ErrorCode.NOT_SUPPORTED, "alarms are raised by nodes only")
    return check_write(op)


def salvage(
    payload: bytes,
) -> WriteFrame | FrameRejected | tuple[int, tuple[ReadOp | ErrorReply, ...]]:
    """Extract the valid operations from an invalid frame.

    Returns:
        A write frame with invalid operations replaced; or the number of a read frame, with each
        operation or its error; or a rejection.
    """
    try:
        loose = _loose_frames.decode(payload)
    except ProtocolError:
        try:
            client_frames.decode(payload)
        except ProtocolError as error:
            return FrameRejected(ErrorCode.MALFORMED, str(error))
        return FrameRejected(ErrorCode.MALFORMED, "frame refused")
    if not 1 <= len(loose.ops) <= limits.FRAME_OPS_MAX:
        detail = (
            f"{len(loose.ops)} operations in one frame; 1 to {limits.FRAME_OPS_MAX} are allowed"
        )
        return FrameRejected(ErrorCode.TOO_MANY_OPS, detail)
    if isinstance(loose, _LooseReadFrame):
        return loose.request, tuple(_explain_read(memoryview(raw)) for raw in loose.ops)
    ops = tuple(explain_write(memoryview(raw)) for raw in loose.ops)
    return WriteFrame(loose.writer, loose.ack_below, loose.first_seq, ops, loose.use_reserve)


def _explain_read(raw: memoryview) -> ReadOp | ErrorReply:
    try:
        return _read_ops.decode(raw)
    except ProtocolError as error:
        problem = _explain_undecodable(_decode_untyped(raw), str(error))
        return ErrorReply(problem.code, problem.detail)


def refusal_of(error: CoordError) -> ErrorReply:
    """Return the reply for an error with a code."""
    assert error.code is not None
    detail = str(error).removeprefix(ERROR_TEXT[error.code]).removeprefix(": ")
    return ErrorReply(int(error.code), detail)


def rejection(code: ErrorCode, detail: str) -> bytes:
    """Encode the answer to an invalid frame."""
    return node_frames.encode(FrameRejected(code, detail))
