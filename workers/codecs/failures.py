"""Decodes what a pipeline reports of its failed jobs, which the steward passes on as stored."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.codec import Undecodable

_FAILURE = {"stage": str, "job": str, "name": str, "args": dict, "state": str, "cause": str}


def decode_failure(codecs: Codecs, fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of a `Failure`, with its arguments decoded.

    Raises:
        StorageUnavailable: see Codec.
    """
    found = dict(fields)
    with suppress(Undecodable):  # the alert must also run for a job that has died of this
        found["args"] = codecs.decode_args(found["name"], found["args"])
    return found


def decode_failure_args(codecs: Codecs, stored: Mapping[str, object]) -> dict[str, object]:
    """Return those stored arguments that are lists of failures, decoded; see `decode_failure`."""
    return {
        name: [decode_failure(codecs, each) for each in value]
        for name, value in stored.items()
        if isinstance(value, list) and all(map(_is_failure, value))
    }


def _is_failure(plain: object) -> bool:
    return isinstance(plain, dict) and all(
        isinstance(plain.get(name), kind) for name, kind in _FAILURE.items()
    )
