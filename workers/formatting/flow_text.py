"""Formats the journal of a durable job, for commands and the console."""

import json
import shlex
from collections.abc import Iterator
from typing import Any

import msgspec

from coord.workers.flows.history import entry_of, plain
from coord.workers.flows.records import (
    ENDINGS,
    UNDOING,
    Kind,
    Record,
    Status,
    awaited_signal,
    line_of,
    short_name,
)
from coord.workers.flows.store import FlowView, finished_work
from coord.workers.formatting.job_text import when
from coord.workers.jobs.fields.encoded import describe_encoded_values
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.job import JournalLine
from coord.workers.jobs.lifecycle.durable import STARTS_AGAIN, undo_advice
from coord.workers.jobs.states import State

ROWS_MAX = 100
VALUE_CHARS = 60


class Row(msgspec.Struct, frozen=True):
    """One line of a journal.

    Attributes:
        line: its name, status, times, attempts, user and note.
        value: its result in plain form; None if it has none, or that is no longer kept.
        source: where it was called, as FILE:LINE.
        signal: the name of the signal that it waits for, if any.
        can_answer: whether a person can set its result.
        arguments: those of a step, each cut short; None if there are none.
        due_unix_ms: when its wait ends; 0 for never.
        error: why its last attempt failed, with the traceback.
        log: the end of what a step has printed and logged.
    """

    line: JournalLine
    value: Any = None
    source: str = ""
    signal: str = ""
    can_answer: bool = False
    arguments: Any = None
    due_unix_ms: int = 0
    error: str = ""
    log: str = ""


def rows(view: FlowView, *, full: bool = False) -> list[Row]:
    """Return a job's latest records and manual actions, oldest first; all with `full`."""
    tail = slice(None if full else -ROWS_MAX, None)
    outcome = view.found.ending
    if not view.records and outcome is not None:
        return [Row(line) for line in outcome.journal]
    shown_records = [(name, record) for name, record in view.records.items() if record.is_shown]
    journal_rows = [_record_to_row(view, name, record) for name, record in shown_records[tail]]
    acts = [act.line for act in view.acts]
    if view.cancel is not None:
        cancel = view.cancel
        acts.append(JournalLine("cancel", "act", cancel.unix_ms, by=cancel.by, note=cancel.what))
    for act in acts[tail]:
        earlier_indexes = [
            index
            for index, row in enumerate(journal_rows)
            if row.line.started_unix_ms <= act.started_unix_ms
        ]
        journal_rows.insert(earlier_indexes[-1] + 1 if earlier_indexes else 0, Row(act))
    return journal_rows


def _record_to_row(view: FlowView, name: str, record: Record) -> Row:
    is_open = record.status in (Status.WAITING, Status.FAILED) or record.is_unreadable
    is_waiting = record.status is Status.WAITING and view.found.ending is None
    line = line_of(name, record)
    entry = entry_of(view.found.name, name, record, view.codecs)
    if record.kind is Kind.POSITION:
        line = msgspec.structs.replace(line, attempts=0, note=f"round {record.attempts}")
    return Row(
        line=line,
        value=entry.result,
        source=record.line,
        signal=awaited_signal(name) if is_waiting and record.kind is Kind.SIGNAL else "",
        can_answer=is_open and record.kind in (Kind.STEP, Kind.UNDO, Kind.SIGNAL),
        arguments=entry.arguments,
        due_unix_ms=record.due_unix_ms,
        error=describe_encoded_values(record.error),
        log=describe_encoded_values(entry.log),
    )


def published_state(view: FlowView) -> dict[str, Any]:
    """Return the values that a job has published, in plain form."""
    return {name: plain(stored, view.codecs) for name, stored in view.state.items()}


class WaitLine(msgspec.Struct, frozen=True):
    """One thing that a job waits for, until when, and the command that sends its `signal`."""

    text: str
    due_unix_ms: int = 0
    signal: str = ""
    command: str = ""

    def __str__(self) -> str:
        until = f" until {when(self.due_unix_ms)}" if self.due_unix_ms else ""
        return f"{self.text}{until}" + (f": {self.command}" if self.command else "")


def waits(view: FlowView) -> Iterator[str]:
    """Yield what a job waits for, or why it has stopped, each with the command that helps."""
    return map(str, _iter_waits(view))


def _iter_waits(view: FlowView) -> Iterator[WaitLine | str]:
    if view.found.job is None:
        yield from _describe_unread_signals(view)
        return
    if suspension := view.suspension:
        yield f"is suspended: {suspension.note}"
        if suspension.needs_person:
            yield "waits for a person, and is not tried again by itself"
        else:
            yield WaitLine("waits for its next attempt", suspension.due_unix_ms)
    if (undoing := view.records.get(UNDOING)) and view.found.state is not State.DEAD:
        yield f"is being undone: {headline(undoing.error) or 'cancelled'}"
    elif undoing and undoing.status is Status.DONE:
        yield f"was undone; if you retry the job, it {STARTS_AGAIN}"
    if view.skipped_undos:
        yield f"{view.skipped_undos_text}; {undo_advice(view.found.id)}"
    for name, record in view.records.items():
        yield from _describe_blocking_record(view, name, record)
    if view.found.state is State.LATER and not suspension:
        for name, record in list(view.waiting())[:ROWS_MAX]:
            yield _describe_wait(view, name, record)
    for name, count in sorted(view.signals.items()):
        yield f"has unread {name!r} signals: {count}"


def _describe_blocking_record(view: FlowView, name: str, record: Record) -> Iterator[str]:
    """Yield an explanation if the job has failed, is blocked or is running at a record."""
    job = view.found.id
    step = shlex.quote(short_name(name))
    if record.is_fatal and view.suspension and record.kind in (Kind.ENDING, Kind.RESULT):
        return  # the suspension says which job to retry
    if record.is_fatal and record.kind is Kind.ENDING:
        child = name.rpartition(ENDINGS)[2]
        yield (
            f"job {child} has not succeeded; if it is dead, retry it first: coord job retry {child}"
        )
    elif record.is_fatal:
        advice = f"after a fix, continue without repeating finished steps: coord job retry {job}"
        yield f"stopped at {short_name(name)}, {record.line}; {advice}"
        if record.kind in (Kind.STEP, Kind.SIGNAL):
            yield f"or set its result manually: coord job answer {job} {step} VALUE"
    elif record.is_unreadable:
        yield f"waits at {short_name(name)}: {record.note}"
    elif record.status is Status.RUNNING and view.found.state is State.RUNNING:
        yield (
            f"has been running {short_name(name)} at {record.line} since"
            f" {when(record.started_unix_ms)}"
        )


def _describe_unread_signals(view: FlowView) -> Iterator[str]:
    """Yield a line for each signal that a finished job did not read."""
    outcome = view.found.ending
    for name in sorted({*view.signals, *(outcome.unconsumed_signals if outcome else ())}):
        if count := view.signals.get(name):
            yield f"has ended with unread {name!r} signals: {count}"
        else:
            is_done = view.found.state is State.DONE
            fate = ", which went to the next job with its unique key" if is_done else ""
            yield f"has ended without reading the signal {name!r}{fate}"


def _describe_wait(view: FlowView, name: str, record: Record) -> WaitLine:
    signal = ""
    if record.kind is Kind.SIGNAL:
        signal = awaited_signal(name)
        if name in view.answered_waits():
            return WaitLine(f"has an answer for {signal!r}, which a worker will read")
        text = f"waits for signal {signal!r}"
    elif record.kind is Kind.FIRST:
        signal = "|".join(view.found.job.signals if view.found.job else ())
        text = f"waits for the first of the choices at {record.line}"
    elif record.kind is Kind.TIMEOUT:
        text = f"has a time limit at {record.line}"
    elif record.kind is Kind.SLEEP:
        text = "sleeps"
    elif record.kind is Kind.RESULT:
        text = f"waits {record.note}"
    else:
        text = f"waits for attempt {record.attempts + 1} of {short_name(name)}, {record.line}"
    command = f"coord job signal {view.found.id} {signal} VALUE" if signal else ""
    return WaitLine(text, record.due_unix_ms, signal, command)


def wait_lines(view: FlowView) -> list[WaitLine]:
    """Return the same as `waits`, with the times and commands as fields."""
    return [WaitLine(line) if isinstance(line, str) else line for line in _iter_waits(view)]


def journal_lines(view: FlowView, *, full: bool = False) -> Iterator[str]:
    """Yield the journal of a job as a table, and what it waits for; nothing for other jobs."""
    table = [_format_cells(row, full) for row in rows(view, full=full)]
    if view.version > 1:
        yield f"version   {view.version} when the job started"
    for name, value in published_state(view).items():
        yield f"published {name} = {_format_value(value, full)}"
    if table:
        earlier = _count_shown_records(view) - ROWS_MAX
        cut = f"   the first {earlier} records are not shown; see coord job history {view.found.id}"
        yield "journal" + (cut if earlier > 0 and not full else "")
        widths = [max(map(len, column)) for column in zip(*table, strict=True)]
        widths[-1] = 0
        for cells in table:
            padded = (cell.ljust(width) for cell, width in zip(cells, widths, strict=True))
            yield f"  {'  '.join(padded)}".rstrip()
    yield from waits(view)
    if (job := view.found.job) and job.failed_step and view.found.state is State.LATER:
        cause = job.failed_step.cause
        cause = view.codecs.decode_output(job.name, cause) if view.codecs else cause
        yield from (f"  {line}" for line in describe_encoded_values(cause).splitlines())


def _count_shown_records(view: FlowView) -> int:
    return sum(record.is_shown for record in view.records.values())


def _format_value(value: object, full: bool) -> str:
    text = json.dumps(value, ensure_ascii=False)
    return text if full or len(text) <= VALUE_CHARS else f"{text[: VALUE_CHARS - 1]}…"


def _format_cells(row: Row, full: bool) -> tuple[str, ...]:
    line = row.line
    arguments = row.arguments
    if isinstance(arguments, dict):
        arguments = ", ".join(
            f"{name}={_format_value(value, full)}" for name, value in arguments.items()
        )
    call = (
        f"({arguments})" if arguments else "",
        "" if row.value is None else _format_value(row.value, full),
    )
    remarks = (
        " -> ".join(filter(None, call)),
        f"by {line.by}" if line.by else "",
        f"{line.attempts} attempts" if line.attempts > 1 else "",
        line.note,
    )
    duration = f"{line.took_ms / 1000:.1f} s" if line.status in ("done", "failed") else ""
    return (
        line.name,
        line.status,
        when(line.started_unix_ms),
        duration,
        "; ".join(filter(None, remarks)),
    )


def describe_repeatable_steps(view: FlowView, suspension: Record | None) -> str:
    """Return the completed steps that may run again after `resolve new`; "" if there are none."""
    if suspension is None or b"new" not in suspension.hint.split():
        return ""
    return step_list(finished_work(view, suspension.diverged_order))


def step_list(names: list[str]) -> str:
    """Return the names of steps as a text of limited length."""
    more = f" and {len(names) - ROWS_MAX} more" if len(names) > ROWS_MAX else ""
    return ", ".join(names[:ROWS_MAX]) + more


def journal_json(view: FlowView, *, full: bool = False) -> dict[str, Any] | None:
    """Return the journal of a job for JSON; None if it has none."""
    journal_rows = rows(view, full=full)
    if not journal_rows and not view.signals:
        return None
    details = [msgspec.structs.asdict(row) for row in journal_rows]
    return {
        "version": view.version,
        "records": len(view.records),
        "rows": [
            msgspec.structs.asdict(row_fields.pop("line")) | row_fields for row_fields in details
        ],
        "signals": dict(view.signals),
        "state": published_state(view),
        "is_cut": not full and _count_shown_records(view) > ROWS_MAX,
        "is_suspended": view.suspension is not None,
        "choices": view.choices,
        "may_repeat": describe_repeatable_steps(view, view.suspension),
        "waits": list(waits(view)),
    }
