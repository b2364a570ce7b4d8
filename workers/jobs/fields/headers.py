"""The headers of a job: texts for programs, such as the context of a trace."""

import re
from collections.abc import Mapping
from contextlib import suppress

import msgspec

from coord.errors import ErrorCode, error_from
lazy from coord.recipes.parts.decoding import UNREADABLE

HEADERS_BYTES_MAX = 16 * 1024
TRACE_HEADERS = frozenset({"traceparent", "tracestate", "baggage", "sentry-trace"})
SCHEDULE_RULE = "coord-schedule-rule"  # as JSON, in each job that a schedule has enqueued
SCHEDULE_JITTER = "coord-schedule-jitter"  # in milliseconds, if the schedule has jitter
SCHEDULE_NO_KEY = "coord-schedule-no-key"  # if its job does not take its function's unique key
SCHEDULE_KEY = "coord-schedule-key"  # a unique key that workers cannot compute, or a debounce limit
STAGE_KEY = "coord-stage-key"  # "KEY FUNCTION", in a stage's job; see `stage_key_in`
DECLARED_KEY = "declared"
NO_KEY = "none"
SCHEDULED_CALLER = "coord-scheduled-caller"  # the scheduled job that has enqueued a job with a key
LENT_KEY = "coord-lent-key"  # if a scheduled job may be running with this job's unique key
STANDBY = "coord-standby"  # "HOLDER DUE_UNIX_MS"; see `lifecycle.standbys`
RUN = "coord-run"  # a RunInfo as JSON, in every job of a run
ROW_ID = "coord-row-id"  # the id by which a job was known before its transaction committed
MODULE = "coord-module"  # of the called function, unless that also creates the application
APPLICATION = "coord-application"  # the explicit name of the application that made the call
COST = "coord-cost-"  # with the name of an encrypted argument: the units that a limit counts
FORMER_CONSTANTS = "coord-former-constants"  # see `pipelines.items.encoded_constants`
_TRACEPARENT = re.compile(r"[0-9a-f]{2}-([0-9a-f]{32})-[0-9a-f]{16}-[0-9a-f]{2}")
_TAG = "@headers "


def check_headers(headers: object) -> None:
    """Check the type and total size of a job's headers.

    Raises:
        Misuse: they are not a dict of strings, or take more than HEADERS_BYTES_MAX.
    """
    if not isinstance(headers, dict) or {*map(type, (*headers, *headers.values()))} - {str}:
        raise error_from(
            ErrorCode.INVALID_OPTION, f"headers {headers!r:.100}: must be a dict of strings"
        )
    size_bytes = sum(len(text.encode(errors="replace")) for text in (*headers, *headers.values()))
    if size_bytes > HEADERS_BYTES_MAX:
        detail = f"headers take {size_bytes} bytes; the maximum is {HEADERS_BYTES_MAX}"
        raise error_from(ErrorCode.INVALID_OPTION, detail)


def without_costs(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the headers that do not reveal the cost of an encrypted argument."""
    return {name: text for name, text in headers.items() if not name.startswith(COST)}


def stage_key_in(headers: Mapping[str, str], function: str) -> str:
    """Return the unique key that a stage has recorded for a job of this function; "" for none.

    It is a hash, a debounce limit, DECLARED_KEY if the worker computes it, or NO_KEY. The header
    names its function, because an older worker passes it on to spawned jobs.
    """
    key, _, name = headers.get(STAGE_KEY, "").partition(" ")
    return key if name == function else ""


def trace_id_of(headers: Mapping[str, str]) -> str:
    """Return the id of the trace in the header of W3C's Trace Context; "" if there is none."""
    match = _TRACEPARENT.match(headers.get("traceparent", ""))
    return match[1] if match else ""


def exchange_headers(
    stored_tags: tuple[str, ...], new_headers: Mapping[str, str]
) -> tuple[tuple[str, ...], dict[str, str]]:
    """Replace the headers in a job template's stored tags; return the new tags and old headers.

    A template stores its headers as one more tag, the last, because older stewards refuse a
    pipeline with an unknown field. With empty `new_headers`, only the job's own tags remain.
    """
    tags = stored_tags
    old_headers: dict[str, str] = {}
    if tags and tags[-1].startswith(_TAG):
        with suppress(*UNREADABLE):  # it is then an ordinary tag
            old_headers = msgspec.json.decode(tags[-1].removeprefix(_TAG), type=dict[str, str])
            tags = tags[:-1]
    if new_headers:
        tags = (*tags, _TAG + msgspec.json.encode(new_headers).decode())
    return tags, old_headers
