"""Formats jobs: as one line, or as a page of text."""

import json
from collections.abc import Iterator
from typing import Any

from coord.workers.gates.conditions import time_text
from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.fields.encoded import describe_encoded_args, describe_encoded_values
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.fields.type_notes import without_notes
from coord.workers.jobs.job import Job, JobOutcome, own_args, plain_result, plain_value
from coord.workers.jobs.lifecycle import unanswered
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.queries.status import attempts_of as attempts_of
from coord.workers.jobs.states import State

LINE_CHARS = 60


def when(unix_ms: int) -> str:
    """Return a time as text in UTC; "" for never."""
    return time_text(unix_ms) if unix_ms else ""


def result_line(ending: JobOutcome) -> str:
    """Return the outcome of a job in one line: its result or the cause of failure."""
    if ending.state is State.DONE:
        return describe_encoded_values(json.dumps(plain_result(ending), ensure_ascii=False))
    line = hide_url_secrets(headline(ending.cause))
    return f"{ending.state.value}: {line}" if line else ending.state.value


def job_json(found: JobStatus) -> dict[str, Any]:
    """Return all details of a job for JSON."""
    return dict(found)


def job_row(found: JobStatus, suspended_at: str = "") -> tuple[object, ...]:
    """Return a job's row of a listing: id, state, name, attempt, created, further details."""
    created = when(found.created_unix_ms)
    state = found.state.label
    remark = f"suspended at {suspended_at}" if suspended_at else _describe_state(found)
    return str(found.id), state, found.name, found.attempt, created, remark


JOB_COLUMNS = ("id", "state", "name", "attempt", "created", "")


def job_lines(found: JobStatus) -> Iterator[str]:
    """Yield the details of a job, line by line."""
    yield f"job       {found.id}"
    yield f"state     {found.state.label}"
    yield f"name      {found.name}"
    yield f"priority  {found.id.priority}"
    if found.job and found.job.is_durable and found.state is State.LATER and not found.attempt:
        yield f"waiting   {_describe_wait(found.job)}"
    else:
        has_maximum = found.job and not found.job.backoff.patient
        maximum = f" of {found.job.attempts_max}" if found.job and has_maximum else ""
        yield f"attempt   {found.attempt}{maximum}"
    yield f"created   {when(found.created_unix_ms)}"
    if found.tags:
        yield f"tags      {' '.join(found.tags)}"
    if found.worker:
        yield f"worker    {found.worker}"
    if found.cancel_reason is not None:
        yield f"cancel requested: {found.cancel_reason}"
    if (record := found.job or found.ending) is not None:
        yield from _format_call(record)
    if found.job is not None:
        yield from _format_details(found.job)
    if found.ending is not None:
        yield from _format_outcome(found.ending)
    latest = found.ending or found.job
    history = latest.history if latest else ()
    for attempt in history:
        cause = hide_url_secrets(headline(attempt.cause)) or "it asked to be run later"
        place = f" on {attempt.worker}" if attempt.worker else ""  # a lost worker leaves no name
        yield f"attempt {attempt.number}{place}: {cause}"


def _describe_wait(job: Job) -> str:
    """Return what a durable function waits for."""
    signals = f"for signal {' or '.join(job.signals)}" if job.signals else ""
    until = f"until {when(job.due_unix_ms)}" if job.due_unix_ms < UNIX_MS_MAX else ""
    return f"{signals} {until}".strip() or "for other jobs"


def _format_call(record: Job | JobOutcome) -> Iterator[str]:
    if record.args is not None:
        args = plain_value(describe_encoded_args(own_args(record.args)))
        yield f"args      {json.dumps(args, ensure_ascii=False)}"
    if record.limits:
        yield f"limits    {' '.join(record.limits)}"
    if record.group:
        yield f"group     {record.group}"
    is_durable = record.is_durable if isinstance(record, Job) else bool(record.journal)
    if record.snoozes and not is_durable:  # a durable function's journal shows its waits
        yield f"snoozes   {record.snoozes}"


def _format_details(job: Job) -> Iterator[str]:
    for name, value in without_notes(job.headers).items():
        yield f"header    {name}: {value}"
    if job.position:
        yield f"position  {describe_encoded_values(job.position)}"
    if job.total_limit_ms and job.started_unix_ms:
        yield f"overdue   {when(job.overdue_unix_ms(job.started_unix_ms))}"
    if 0 < job.due_unix_ms < UNIX_MS_MAX:
        yield f"due       {when(job.due_unix_ms)}"
    if job.expires_unix_ms and not job.was_started:  # it does not limit retries
        yield f"expires   {when(job.expires_unix_ms)}"


def _format_outcome(outcome: JobOutcome) -> Iterator[str]:
    if outcome.started_unix_ms:
        yield f"started   {when(outcome.started_unix_ms)}"
    yield f"ended     {when(outcome.ended_unix_ms)}"
    if outcome.worker:
        yield f"worker    {outcome.worker}"
    if outcome.state is State.DONE:
        yield f"result    {result_line(outcome)}"
    if outcome.cause:
        yield f"cause     {hide_url_secrets(describe_encoded_values(outcome.cause))}"


def _describe_state(status: JobStatus) -> str:
    """Return the last column of a job's row: its outcome, worker, wait or last error."""
    if status.ending is not None:
        return _truncate(result_line(status.ending))
    if status.state is State.RUNNING:
        cancel_note = ", cancel requested" if status.cancel_reason is not None else ""
        return f"on {status.worker}{cancel_note}"
    if status.job is None:
        return "not a valid job"
    if status.state is State.LATER and unanswered.needs_person(status.job):
        return "waits for a person"
    if status.state is State.LATER:
        due_unix_ms = status.job.due_unix_ms
        signals = ", ".join(status.job.signals)
        due = f"due {when(due_unix_ms)}" if due_unix_ms < UNIX_MS_MAX else ""
        awaited = _truncate(f"waits for {signals}") if signals else ""
        return "; ".join(filter(None, (awaited, due))) or "waits for other jobs"
    if status.state is State.PARKED:
        return f"behind {' '.join(status.job.limits)}"
    if status.job.history:
        return _truncate(hide_url_secrets(headline(status.job.history[-1].cause)))
    return ""


def _truncate(text: str) -> str:
    return text if len(text) <= LINE_CHARS else f"{text[: LINE_CHARS - 1]}…"
