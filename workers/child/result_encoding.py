"""Encodes the result of a job for storage: as JSON, as msgpack, or in pages."""

import math

import msgspec

from coord.errors import Misuse
from coord.workers.child.exception_text import kind_of, message_of
from coord.workers.jobs.fields.type_notes import drop_note
from coord.workers.jobs.job import NOT_INLINE, RESULT_BYTES_MAX, Job, is_json
from coord.workers.pipelines.result_pages import Page, paginate
from coord.workers.values.plain import to_checked_plain

_PLAIN = (type(None), bool, int, str)
_json = msgspec.json.Encoder()
_msgpack = msgspec.msgpack.Encoder()


class BadResult(Exception):
    """The result of a job cannot be stored."""


class _TooLarge(BadResult):
    """The result does not fit into one value; `plain` holds it as built-in types."""

    def __init__(self, plain: object, size_bytes: int) -> None:
        super().__init__(
            f"the result takes {size_bytes} bytes; {RESULT_BYTES_MAX} are allowed: "
            "store it elsewhere, and return its location"
        )
        self.plain = plain


def encode_or_paginate(result: object, job: Job) -> tuple[bytes, bytes, tuple[Page, ...]]:
    """Return a result like `encode_result`, or the pages of a large list in a pipeline."""
    try:
        as_json, as_msgpack = encode_result(result)
        return as_json, as_msgpack, ()
    except _TooLarge as error:
        if not (job.is_staged and isinstance(error.plain, list | tuple)):
            raise
        items = error.plain
    try:
        return b"null", NOT_INLINE, paginate(items)
    except ValueError as error:
        advice = "split the list over several jobs, or store the items elsewhere"
        raise BadResult(f"the result cannot be kept: {error}: {advice}") from None


def fitting_note(note: str, job: Job, as_json: bytes, as_msgpack: bytes) -> str:
    """Return a result's type note; "" if the outcome has no room for it.

    Raises:
        BadResult: it has no room, and the result needs its note.
    """
    if len(note) + len(as_json) + 4 * math.ceil(len(as_msgpack) / 3) <= RESULT_BYTES_MAX:
        return note
    try:
        drop_note(f"job {job.name}: the result", note, "a result")
    except Misuse as error:
        raise BadResult(str(error)) from None
    return ""


def encode_result(result: object) -> tuple[bytes, bytes]:
    """Return a result as JSON and as msgpack; one of the two is empty.

    Raises:
        BadResult: it can be encoded in neither way, or is too large; the message says which.
    """
    plain = result
    try:
        if type(result) in _PLAIN:
            encoded = (_json.encode(result), b"")
        else:
            plain = to_checked_plain(result)
            if is_json(plain):
                encoded = (_json.encode(plain), b"")
            else:
                encoded = (b"null", _msgpack.encode(plain))
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise BadResult(f"the result cannot be kept: {message_of(error)}") from None
    except Exception as error:  # noqa: BLE001 - from the result's own code, such as a property
        message = f"{kind_of(error)}: {message_of(error)}"
        raise BadResult(f"the result cannot be kept: {message}") from None
    size_bytes = 4 * math.ceil(len(encoded[1]) / 3) if encoded[1] else len(encoded[0])  # base64
    if size_bytes > RESULT_BYTES_MAX:
        raise _TooLarge(plain, size_bytes)
    return encoded
