"""Converts whatever the API returns to JSON, for web programs and commands."""

import base64
from collections.abc import Mapping
from datetime import date
from enum import Enum
from typing import Any

import attrs
import msgspec

from coord.workers.functions.handle import JobResult
from coord.workers.jobs.fields.depth import (
    DOCUMENT_DEPTH_MAX,
)
from coord.workers.jobs.fields.private_fields import public_fields
from coord.workers.jobs.fields.type_notes import as_input_headers, as_input_tags
from coord.workers.jobs.job import Job, JobOutcome
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.pipelines.spec import JobTemplate


def as_json(value: Any) -> Any:
    """Convert a value from a store or handle to dicts, lists, strings and numbers.

    Empty fields are included, and bytes are in base64. Values of other types stay as they are.
    Parts that are nested far beyond the limit for values are replaced by "…".
    """
    return _convert(value, DOCUMENT_DEPTH_MAX)


def _convert(value: Any, levels_left: int) -> Any:
    if not levels_left:  # a job from before that limit must not break a list of jobs
        return "…"
    levels_left -= 1
    match value:
        case JobStatus() | JobOutcome() | JobResult():
            return dict(value)
        case msgspec.Struct():
            kind = value.__struct_config__.tag
            tagged = {} if kind is None else {"type": kind}
            # In a job's result, a name such as `_id` is the application's data.
            is_record = type(value).__module__.startswith("coord.")
            fields = public_fields(value) if is_record else msgspec.structs.asdict(value)
            if isinstance(value, Job):
                fields["headers"] = as_input_headers(value.headers)
            elif isinstance(value, JobTemplate):
                fields["tags"] = as_input_tags(value.tags)
            return tagged | _convert(fields, levels_left + 1)
        case Enum():
            return value.value
        case Mapping():
            return {
                str(as_json(key)): _convert(element, levels_left) for key, element in value.items()
            }
        case list() | tuple() | set() | frozenset():
            return [_convert(element, levels_left) for element in value]
        case date():
            return value.isoformat()
        case bytes():
            return base64.b64encode(value).decode()
        case _:
            return (
                _convert(attrs.asdict(value, recurse=False), levels_left + 1)
                if attrs.has(type(value))
                else value
            )
