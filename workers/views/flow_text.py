"""Formats the journal of a durable job, for commands and the console."""

import json
import shlex
from collections.abc import Iterator
from typing import Any

import msgspec

from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.flows.records import UNDOING, Kind, Record, Status, line_of, short_name
from coord.workers.flows.store import FlowView
from coord.workers.jobs.job import JournalLine
from coord.workers.jobs.states import State
from coord.workers.jobs.tracebacks import headline
from coord.workers.views.job_text import when

ROWS_MAX = 100
VALUE_CHARS = 60
_WITH_VALUE = (Kind.STEP, Kind.UNDO, Kind.SIGNAL, Kind.POSITION, Kind.ENQUEUE)


class Row(msgspec.Struct, frozen=True):
    """One line of a journal.

    Attributes:
        line: its name, status, times, attempts, user and note.
        value: its result in plain form; None if it has none, or that is no longer kept.
        source: where it was called, as FILE:LINE.
        signal: the name of the signal that it waits for, if any.
        can_answer: whether a person can set its result.
    """

    line: JournalLine
    value: Any = None
    source: str = ""
    signal: str = ""
    can_answer: bool = False


def rows(view: FlowView) -> list[Row]:
    """Return the last records and acts of a job, oldest first."""
    ending = view.found.ending
    if not view.records and ending is not None:
        return [Row(line) for line in ending.journal]
    shown = [each for each in view.records.items() if each[1].kind is not Kind.ENDING]
    found = [_row(view, name, record) for name, record in shown[-ROWS_MAX:]]
    acts = [act.line for act in view.acts]
    if view.cancel is not None:
        cancel = view.cancel
        acts.append(JournalLine("cancel", "act", cancel.unix_ms, by=cancel.by, note=cancel.what))
    for act in acts[-ROWS_MAX:]:
        earlier = [
            at for at, row in enumerate(found) if row.line.started_unix_ms <= act.started_unix_ms
        ]
        found.insert(earlier[-1] + 1 if earlier else 0, Row(act))
    return found


def _row(view: FlowView, name: str, record: Record) -> Row:
    is_open = record.status in (Status.WAITING, Status.FAILED) or record.is_unreadable
    waits = record.status is Status.WAITING and view.found.state is not State.DEAD
    line = line_of(name, record)
    if record.kind is Kind.POSITION:
        line = msgspec.structs.replace(line, attempts=0, note=f"round {record.attempts}")
    return Row(
        line,
        _value(record),
        record.line,
        _signal_of(name) if waits and record.kind is Kind.SIGNAL else "",
        is_open and record.kind in (Kind.STEP, Kind.UNDO, Kind.SIGNAL),
    )


def _value(record: Record) -> Any:
    if record.status is not Status.DONE or record.kind not in _WITH_VALUE:
        return None
    try:
        return msgspec.to_builtins(msgspec.msgpack.decode(record.value), str_keys=True)
    except (*UNREADABLE, TypeError):
        return "(JSON cannot show it)"


def _signal_of(name: str) -> str:
    return name.rpartition("@wait.")[2].rpartition("#")[0]


def waits(view: FlowView) -> Iterator[str]:
    """Yield what a job waits for, or why it has stopped, each with the command that helps."""
    job = view.found.id
    if (undoing := view.records.get(UNDOING)) and view.found.state is not State.DEAD:
        yield f"is being undone: {headline(undoing.error) or 'cancelled'}"
    for name, record in view.records.items():
        step = shlex.quote(short_name(name))
        if record.is_fatal and record.kind is not Kind.ENDING:
            advice = f"after a fix, go on without repeating finished steps: coord job retry {job}"
            yield f"stopped at {short_name(name)}, {record.line}; {advice}"
            if record.kind in (Kind.STEP, Kind.SIGNAL):
                yield f"or give its result: coord job answer {job} {step} VALUE"
        elif record.is_unreadable:
            yield f"waits at {short_name(name)}: {record.note}"
    if view.found.state is State.LATER:
        for name, record in list(view.waiting())[:ROWS_MAX]:
            yield _wait(job, name, record)
    for name, count in sorted(view.signals.items()):
        yield f"has not yet taken {count} of the signal {name!r}"


def _wait(job: str, name: str, record: Record) -> str:
    until = f" until {when(record.due_unix_ms)}" if record.due_unix_ms else ""
    if record.kind is Kind.SIGNAL:
        signal = _signal_of(name)
        return f"waits for signal {signal!r}{until}: coord job signal {job} {signal} VALUE"
    if record.kind is Kind.SLEEP:
        return f"sleeps{until}"
    if record.kind is Kind.RESULT:
        return f"waits {record.note}{until}"
    return f"waits{until} for attempt {record.attempts + 1} of {short_name(name)}, {record.line}"


def journal_lines(view: FlowView) -> Iterator[str]:
    """Yield the journal of a job as a table, and what it waits for; nothing for other jobs."""
    table = [_cells(row) for row in rows(view)]
    if view.version > 1:
        yield f"version   {view.version} at its start"
    if table:
        earlier = sum(each.kind is not Kind.ENDING for each in view.records.values()) - ROWS_MAX
        yield "journal" + (f"   without the first {earlier} records" if earlier > 0 else "")
        widths = [max(map(len, column)) for column in zip(*table, strict=True)]
        for cells in table:
            padded = (cell.ljust(width) for cell, width in zip(cells, widths, strict=True))
            yield f"  {'  '.join(padded)}".rstrip()
    yield from waits(view)


def _cells(row: Row) -> tuple[str, ...]:
    line = row.line
    value = "" if row.value is None else json.dumps(row.value, ensure_ascii=False)
    remarks = (
        value if len(value) <= VALUE_CHARS else f"{value[: VALUE_CHARS - 1]}…",
        f"by {line.by}" if line.by else "",
        f"{line.attempts} attempts" if line.attempts > 1 else "",
        line.note,
    )
    took = f"{line.took_ms / 1000:.1f} s" if line.status in ("done", "failed") else ""
    return (
        line.name,
        line.status,
        when(line.started_unix_ms),
        took,
        "; ".join(filter(None, remarks)),
    )


def journal_json(view: FlowView) -> dict[str, Any] | None:
    """Return the journal of a job for JSON; None if it has none."""
    found = rows(view)
    if not found and not view.signals:
        return None
    details = [msgspec.structs.asdict(row) for row in found]
    return {
        "version": view.version,
        "records": len(view.records),
        "rows": [msgspec.structs.asdict(each.pop("line")) | each for each in details],
        "signals": dict(view.signals),
        "waits": list(waits(view)),
    }
