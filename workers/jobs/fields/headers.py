"""The headers of a job: texts for programs, such as the context of a trace."""

import re
from collections.abc import Mapping

import msgspec

from coord.errors import ErrorCode, error_from
from coord.recipes.parts.decoding import UNREADABLE

HEADERS_BYTES_MAX = 16 * 1024
TRACE_HEADERS = frozenset({"traceparent", "tracestate", "baggage", "sentry-trace"})
SCHEDULE_RULE = "coord-schedule-rule"  # as JSON, in each job that a schedule has enqueued
SCHEDULE_JITTER = "coord-schedule-jitter"  # beside it in milliseconds, if the schedule has any
RUN = "coord-run"  # a RunInfo as JSON, in every job of a run
ROW_ID = "coord-row-id"  # the id by which a job was known before its transaction committed
MODULE = "coord-module"  # of the called function, unless that also creates the application
_TRACEPARENT = re.compile(r"[0-9a-f]{2}-([0-9a-f]{32})-[0-9a-f]{16}-[0-9a-f]{2}")
_TAG = "@headers "


def check_headers(headers: object) -> None:
    """Check headers.

    Raises:
        Misuse: they are not texts by name, or take more than HEADERS_BYTES_MAX.
    """
    if not isinstance(headers, dict) or {*map(type, (*headers, *headers.values()))} - {str}:
        raise error_from(
            ErrorCode.INVALID_OPTION, f"headers {headers!r:.100}: must be a dict of strings"
        )
    size_bytes = sum(len(each.encode(errors="replace")) for each in (*headers, *headers.values()))
    if size_bytes > HEADERS_BYTES_MAX:
        detail = f"headers take {size_bytes} bytes; the maximum is {HEADERS_BYTES_MAX}"
        raise error_from(ErrorCode.INVALID_OPTION, detail)


def trace_id_of(headers: Mapping[str, str]) -> str:
    """Return the id of the trace in the header of W3C's Trace Context; "" if there is none."""
    found = _TRACEPARENT.match(headers.get("traceparent", ""))
    return found[1] if found else ""


def tags_with(tags: tuple[str, ...], headers: Mapping[str, str]) -> tuple[str, ...]:
    """Return tags with one more for the headers, as a pipeline stores them.

    A steward of an older release would refuse a pipeline whose jobs had a new field.
    """
    return (*tags, _TAG + msgspec.json.encode(headers).decode()) if headers else tags


def tags_apart(tags: tuple[str, ...]) -> tuple[tuple[str, ...], dict[str, str]]:
    """Return what `tags_with` was given."""
    if not tags or not tags[-1].startswith(_TAG):
        return tags, {}
    try:
        return tags[:-1], msgspec.json.decode(tags[-1].removeprefix(_TAG), type=dict[str, str])
    except UNREADABLE:
        return tags, {}
