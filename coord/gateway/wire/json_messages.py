"""Converts messages to and from JSON in etcd's format.

Bytes are base64, 64-bit numbers are strings, and zero fields are omitted. Names may be in snake
case or camel case, and unknown ones are ignored.
"""

import functools
import json
import re
from typing import Any

from google.protobuf import json_format

from coord.gateway.faults import Code, Fault
from coord.gateway.messages import Message, Method

_decoder = json.JSONDecoder()

# The alphabets of Go's encoding/base64: one text uses only one of them.
_BASE64 = re.compile(r"(?:[A-Za-z0-9+/]*|[A-Za-z0-9_-]*)={0,2}")
_LINE_ENDS = str.maketrans("", "", "\r\n")
_TO_URL_SAFE = str.maketrans("+/", "-_")


def read(method: Method, text: str | bytes) -> Message:
    """Return a request; an empty text is an empty one.

    Raises:
        Fault: it is no JSON, or not such a message.
    """
    request = method.request()
    try:
        values = json.loads(text or "{}", object_pairs_hook=_object)
        if not isinstance(values, dict):
            raise ValueError(f"expected a JSON object, got {type(values).__name__}")
        _check(values, request.DESCRIPTOR)
        json_format.ParseDict(values, request, ignore_unknown_fields=True)
    except (json_format.ParseError, RecursionError, ValueError) as error:
        raise Fault(Code.INVALID_ARGUMENT, str(error)) from error
    return request


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    values = dict(pairs)
    if len(values) < len(pairs):
        raise ValueError("a name is given twice in one object")
    return values


def _check(values: dict[str, Any], described: Any) -> None:
    """Refuse what etcd refuses and protobuf reads in its own way: bytes that are no base64."""
    fields = _fields(described)
    seen_numbers = set()
    for name, value in values.items():
        field = fields.get(name)
        if field is None:
            continue
        if field.number in seen_numbers:
            raise ValueError(f"duplicate field {name}")
        seen_numbers.add(field.number)
        parts = value if isinstance(value, list) else [value]
        if field.message_type is not None:
            for part in parts:
                if isinstance(part, dict):
                    _check(part, field.message_type)
        elif field.type == field.TYPE_BYTES:
            normal = [_normal(part, name) for part in parts]
            values[name] = normal if isinstance(value, list) else normal[0]


@functools.cache
def _fields(described: Any) -> dict[str, Any]:
    """Return the fields of a message by both names that they may have in JSON."""
    return {name: field for field in described.fields for name in (field.name, field.json_name)}


def _normal(value: object, name: str) -> object:
    """Return URL-safe base64 without line ends, because protobuf uses that decoder.

    Raises:
        ValueError: it is no base64.
    """
    if value is None:
        return None  # the same as a missing field
    if isinstance(value, str):
        text = value.translate(_LINE_ENDS)
        is_padded = text.endswith("=")
        if _BASE64.fullmatch(text) and len(text) % 4 != 1 and not (is_padded and len(text) % 4):
            return text.translate(_TO_URL_SAFE)
    raise ValueError(f"invalid value for bytes field {name}: {json.dumps(value)[:100]}")


def split(text: str) -> tuple[str, str]:
    """Return the first JSON value of a text and the rest; None while it is incomplete."""
    text = text.lstrip()
    try:
        _, end = _decoder.raw_decode(text)
    except ValueError, RecursionError:
        return "", text
    return text[:end], text[end:]


def written(method: Method, response: Message) -> dict[str, Any]:
    """Return a response as values of JSON."""
    if type(response) is bytes:  # some are already encoded
        response = method.response.FromString(response)
    document: dict[str, Any] = json_format.MessageToDict(response, preserving_proto_field_name=True)
    return document


def compact(value: object) -> str:
    """Return JSON without spaces, because scripts search for that form."""
    return json.dumps(value, separators=(",", ":"))
