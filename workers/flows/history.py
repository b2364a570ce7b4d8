"""Converts journal records to the HistoryEntry objects that clients read.

A step is shown as running after half a second. The history contains complete results, and the first
ten arguments, each truncated to 200 bytes. For `flow.repeat`, it contains only the current round.

The last 4 KiB of each step's printed and logged output is available in `HistoryEntry.log`, with
`-w json`, and in the console. It is stored when an attempt returns or raises an exception. For a
running or killed attempt, read the job's log instead. After a job has stored 1 MiB of step logs,
later steps store none. Codecs apply to these logs only if they cover output.
"""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
from attrs import frozen

from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.codec import StorageUnavailable, Undecodable
from coord.workers.codecs.sealing import describe_sealed, unseal
from coord.workers.flows.records import Kind, Record, Status, short_name

_WITH_VALUE = (
    Kind.STEP, Kind.UNDO, Kind.SIGNAL, Kind.POSITION, Kind.ENQUEUE, Kind.FIRST, Kind.STATE,
)  # fmt: skip


@frozen
class HistoryEntry:
    """One call of a durable function.

    Attributes:
        name: such as "charge#1"; the names of calls other than steps begin with "@".
        status: done, failed, cancelled, waiting, planned, abandoned, running or crashed.
        source: where it was called, as FILE:LINE.
        started: when it was first called.
        duration: from `started` to the call's end, including retries; None if it has not ended.
        attempts: how many attempts of a step have ended.
        arguments: a step's arguments by name, each truncated; None if there are none.
        result: its result in plain form; None if it has none.
        error: why its last failed attempt has failed.
        log: the end of what the attempts of a step have printed and logged.
    """

    name: str
    status: str
    source: str
    started: datetime
    duration: timedelta | None
    attempts: int
    arguments: Any
    result: Any
    error: str
    log: str = ""


def entry_of(job: str, name: str, record: Record, codecs: Codecs | None) -> HistoryEntry:
    """Convert a record of the function `job` to a `HistoryEntry`, decoding what it can."""
    took_ms = max(record.ended_unix_ms - record.started_unix_ms, 0)
    has_value = record.status is Status.DONE and record.kind in _WITH_VALUE
    has_value &= record.kind is not Kind.POSITION or record.attempts > 0
    result = plain(record.value, codecs) if has_value else None
    return HistoryEntry(
        name=short_name(name),
        status=record.status.name.lower(),
        source=record.line,
        started=datetime.fromtimestamp(record.started_unix_ms / 1000, UTC),
        duration=timedelta(milliseconds=took_ms) if record.is_final else None,
        attempts=record.attempts,
        arguments=plain(record.arguments, codecs) if record.arguments else None,
        result={record.winner: result} if has_value and record.kind is Kind.FIRST else result,
        error=codecs.decode_output(job, record.error) if codecs else record.error,
        log=codecs.decode_output(job, record.log) if codecs else record.log,
    )


def plain(stored: bytes, codecs: Codecs | None) -> Any:
    """Return a stored value for JSON, or a text that says why it cannot be shown."""
    try:
        return msgspec.to_builtins(msgspec.msgpack.decode(unseal(codecs, stored)), str_keys=True)
    except Undecodable, StorageUnavailable:
        return describe_sealed(stored)
    except (*UNREADABLE, TypeError):
        return "(JSON cannot show it)"
