"""A worker's counters, and its log on standard error.

The log has the lines of the worker itself, such as one for each attempt that has ended, and the
output of its children.

Jobs can cause thousands of lines per second, so they are formatted by hand, as plain text or JSON.
Jobs that differ only in their ids are counted together, and their line is formatted once.
"""

import asyncio
import functools
import logging
import math
import re
import sys
import time
from collections.abc import Callable, Iterator, MutableMapping, Sequence
from datetime import UTC, datetime
from itertools import groupby
from typing import Any

import msgspec
import structlog
from attrs import Factory, define

from coord.monitoring.histogram import Histogram, doubling
from coord.process.echo import LAST_WORDS_S, Echo
from coord.process.terminal import escaped_for
from coord.workers.jobs.fields.headers import trace_id_of
from coord.workers.jobs.fields.tracebacks import failure_fields
from coord.workers.jobs.states import State
from coord.workers.statistics.writer import StatisticsWriter
from coord.workers.worker.held_job import (
    Decision,
    End,
    HeldJob,
    Leave,
    PutBack,
    RetryLater,
    Settled,
    Settlement,
    SnoozeUntil,
)

_is_plain = re.compile(r"[!-~]+").fullmatch
_json = msgspec.json.Encoder(enc_hook=str)
_METHODS = {"exception": "error", "warn": "warning"}  # levels named differently from their methods
_WAITS_S = doubling(0.001, 23)  # to over an hour
_RUNS_S = doubling(0.001, 23)
REPEAT_S = 30.0
_RECENT_ERRORS_MAX = 256
_NUMBERS = re.compile(r"\d+")
_LEVELS = {State.DEAD: "error"}
_needs_no_escape = re.compile(r"[A-Za-z0-9_.:-]+").fullmatch
_ID_PLACEHOLDER = "<job>"


def _reported_facts(held: HeldJob) -> tuple[object, ...]:
    """Return everything that counters, statistics and the log read from a job, except its ID."""
    job = held.job
    return (
        held.id.queue, held.attempt, held.started_unix_ms, job.name, job.headers,
        job.created_unix_ms, job.due_unix_ms, job.started_unix_ms, job.snoozes,
    )  # fmt: skip


@define
class WorkerCounters:
    """What a worker has done since it started."""

    done: int = 0
    retried: int = 0
    snoozed: int = 0
    dead: int = 0
    cancelled: int = 0
    expired: int = 0
    stale: int = 0
    """Outcomes refused because the claim had ended, so that another worker may have the job."""
    sessions_lost: int = 0
    left: int = 0
    """Jobs left to other workers, because this one cannot run them."""
    handed_back: list[str] = Factory(list)
    """Ids of the jobs returned to the queue when the worker was stopped."""
    wait_times: Histogram = Factory(lambda: Histogram(_WAITS_S))
    """Seconds from the time when a job could run to the start of its first attempt."""
    run_times: Histogram = Factory(lambda: Histogram(_RUNS_S))
    """Run time of each attempt in seconds."""

    @property
    def failed(self) -> int:
        """Number of failed attempts."""
        return self.retried + self.dead

    def time(self, held: HeldJob, ended_unix_ms: int, count: int = 1) -> None:
        """Record the wait and run time of an attempt, or of `count` identical attempts.

        Clocks may differ, so negative times count as 0.
        """
        if not held.started_unix_ms:
            return
        self.run_times.observe(max(0, ended_unix_ms - held.started_unix_ms) / 1000, count)
        if held.attempt == 1 and not held.job.was_started:
            since_unix_ms = max(held.job.created_unix_ms, held.job.due_unix_ms)
            self.wait_times.observe(max(0, held.started_unix_ms - since_unix_ms) / 1000, count)

    def time_all(self, jobs: Sequence[HeldJob], ended_unix_ms: int) -> None:
        """Record the times of attempts that have ended together."""
        for _, (first, *others) in groupby(jobs, _reported_facts if len(jobs) > 1 else None):
            self.time(first, ended_unix_ms, 1 + len(others))

    def count(
        self, job: str, verdict: Decision, how: Settled, *, is_leaving: bool, count: int = 1
    ) -> None:
        """Count a job by its outcome.

        Args:
            job: the id of the job.
            verdict: the decision that was sent to the store.
            how: the store's answer.
            is_leaving: whether the worker is stopping, so that returned jobs count as handed back.
            count: how many jobs it stands for, if it has succeeded; see `group_alike`.
        """
        if how is Settled.STALE:
            self.stale += 1
        elif how is Settled.CANCELLED:
            self.cancelled += 1
        elif isinstance(verdict, PutBack):
            if is_leaving:
                self.handed_back.append(job)
        elif isinstance(verdict, Leave):
            self.left += 1
        elif isinstance(verdict, RetryLater):
            self.retried += 1
        elif isinstance(verdict, End):
            state = verdict.ending.state
            self.done += count * (state is State.DONE)
            self.dead += state is State.DEAD
            self.cancelled += state is State.CANCELLED
            self.expired += state is State.EXPIRED
        else:
            self.snoozed += 1


def group_alike(results: Sequence[Settlement]) -> Iterator[tuple[list[HeldJob], Decision, Settled]]:
    """Group consecutive successes that differ only in ID; yield any other job by itself."""
    stored = Settled.DONE
    done = State.DONE

    def group_key(settlement: Settlement) -> object:
        held, decision, status = settlement
        if status is stored and isinstance(decision, End) and decision.ending.state is done:
            return decision.ending.ended_unix_ms, _reported_facts(held)
        return held

    for _, group in groupby(results, group_key if len(results) > 1 else None):
        settlements = list(group)
        yield [held for held, _, _ in settlements], *settlements[0][1:]


def count_attempts(
    statistics: StatisticsWriter, jobs: Sequence[HeldJob], decision: Decision
) -> None:
    """Add the stored outcome of a group from `group_alike` to the statistics."""
    held = jobs[0]
    count = len(jobs)
    queue = held.id.queue
    job = held.job
    started_unix_ms = held.started_unix_ms
    if isinstance(decision, End):
        outcome = decision.ending
        if outcome.state is State.DONE:
            counts = statistics.attempt(queue, job, started_unix_ms, outcome.ended_unix_ms, count)
            counts.done += count
            statistics.succeeded(job, started_unix_ms, outcome.ended_unix_ms)
        elif outcome.state is State.EXPIRED:
            statistics.expired(queue, job, outcome.ended_unix_ms)
        elif outcome.state is State.DEAD:
            statistics.attempt(queue, job, started_unix_ms, outcome.ended_unix_ms).dead += 1
    elif isinstance(decision, RetryLater):
        counts = statistics.attempt(queue, job, started_unix_ms, decision.attempt.ended_unix_ms)
        counts.retried += 1
        statistics.failed(held.id, job, decision.attempt.ended_unix_ms)
        if decision.attempt.number == 1:
            counts.note_new_failure(decision.attempt.ended_unix_ms)
    elif isinstance(decision, SnoozeUntil):
        for snoozed_job in jobs:
            statistics.snoozed(snoozed_job.id, snoozed_job.job)


def log_decisions(
    log: structlog.typing.FilteringBoundLogger,
    jobs: Sequence[HeldJob],
    decision: Decision,
    how: Settled,
) -> None:
    """Log a line for each job in a group of `group_alike`."""
    ids = [held.id for held in jobs]
    if len(ids) > 1 and _Renderer.is_used_by(log) and _needs_no_escape("".join(ids)):
        log_decision(log.bind(_ids=ids), jobs[0], decision, how)
    else:
        for held in jobs:
            log_decision(log, held, decision, how)


def log_decision(
    log: structlog.typing.FilteringBoundLogger, held: HeldJob, verdict: Decision, how: Settled
) -> None:
    """Log one line after the store has accepted or refused a job's outcome.

    Jobs that return to the queue without having run are not logged.
    """
    job = str(held.id)
    name = held.job.name
    attempt = held.attempt
    if held.job.headers and (trace_id := trace_id_of(held.job.headers)):
        log = log.bind(trace_id=trace_id)
    if how is Settled.DONE and isinstance(verdict, End) and verdict.ending.state is State.DONE:
        # The most frequent line by far, so nothing unneeded is computed for it.
        log.info("job done", state="done", job=job, name=name, attempt=attempt)
        return
    log_fields: dict[str, object] = {"job": job, "name": name, "attempt": attempt}
    if how is Settled.STALE:
        log.warning("outcome rejected: the claim had ended", **log_fields)
    elif how is Settled.CANCELLED:
        log.warning("job cancelled", state=State.CANCELLED.value, **log_fields)
    elif isinstance(verdict, End):
        state = verdict.ending.state
        cause = verdict.ending.cause
        if cause:
            log_fields |= failure_fields(cause)
        emit = getattr(log, _LEVELS.get(state, "warning"))
        emit(f"job {state.value}", state=state.value, **log_fields)
    elif isinstance(verdict, RetryLater):
        log_fields |= {
            "again_at": _format_time(verdict.due_unix_ms),
            **failure_fields(verdict.attempt.cause),
        }
        log.warning("attempt failed", state=State.LATER.value, **log_fields)
    elif isinstance(verdict, Leave):
        state = State.PARKED
        log.warning(
            "left to other workers", state=state.value, **log_fields, cause=verdict.wanted.why
        )
    elif not isinstance(verdict, PutBack):
        event, fields = _wait_fields(held, verdict.due_unix_ms)
        log.info(event, state=State.LATER.value, **log_fields, **fields)
    elif verdict.interrupted is not None:
        log.warning("job interrupted", state=State.READY.value, **log_fields)


def _wait_fields(held: HeldJob, due_unix_ms: int) -> tuple[str, dict[str, str]]:
    """Return the event and the fields for a job that continues later, and has not failed."""
    resume_field = {"again_at": _format_time(due_unix_ms)}
    if held.flow is None or (sleep := held.flow.left.sleep) is None:
        return "job put off", resume_field
    awaited = [f"signal {name}" for name in sleep.signals] + (["other jobs"] if sleep.jobs else [])
    fields = {"waits_for": " or ".join(awaited) or "a time"}
    return "job waiting", fields | resume_field if sleep.due_unix_ms else fields


def _format_time(unix_ms: int) -> str:
    return datetime.fromtimestamp(unix_ms / 1000, UTC).isoformat(timespec="milliseconds")


class WorkerLog:
    """The output for structlog. Writes all lines of one event loop iteration together."""

    def __init__(self, echo: Echo) -> None:
        self._echo = echo
        self._lines: list[bytes] = []

    def msg(self, line: bytes) -> None:
        """Buffer a line, to be written at the end of this event loop iteration."""
        self._lines.append(line)
        if len(self._lines) == 1:
            try:
                asyncio.get_running_loop().call_soon(self._flush)
            except RuntimeError:  # without an event loop, write directly
                self._flush()

    debug = info = warning = error = critical = exception = msg

    def finish(self, timeout_s: float = LAST_WORDS_S) -> None:
        """Wait until everything is written, up to a time limit."""
        self._flush()
        self._echo.finish(timeout_s)

    def _flush(self) -> None:
        lines = self._lines
        self._lines = []
        if lines:
            self._echo.write(escaped_for(sys.stderr, b"".join(lines)))


class RepeatThrottle:
    """A structlog processor that logs a repeated error only once per REPEAT_S."""

    def __init__(self, now_s: Callable[[], float] = time.monotonic) -> None:
        self._now_s = now_s
        self._recent_errors: dict[str, tuple[float, int]] = {}
        """For each error: when it was last logged, and how often it was suppressed since."""

    def __call__(
        self, logger: object, method: str, event: MutableMapping[str, Any]
    ) -> MutableMapping[str, Any]:
        """Drop a repeated warning, or return it with the number of suppressed repeats."""
        if method != "warning" or "error" not in event:
            return event
        error_key = _NUMBERS.sub("", repr(event))  # sizes and pauses differ each time
        now_s = self._now_s()
        logged_s, repeats = self._recent_errors.pop(error_key, (-math.inf, 0))
        if now_s - logged_s < REPEAT_S:
            self._recent_errors[error_key] = (logged_s, repeats + 1)
            raise structlog.DropEvent
        self._recent_errors[error_key] = (now_s, 0)
        if len(self._recent_errors) > _RECENT_ERRORS_MAX:
            del self._recent_errors[next(iter(self._recent_errors))]
        return {**event, "repeats": repeats} if repeats else event


def configure_log(level: str, log_format: str) -> WorkerLog:
    """Send all logs of this process to standard error, and return the writer.

    Args:
        level: debug, info, warning or error.
        log_format: `json` or `console`.
    """
    log = WorkerLog(Echo())
    structlog.configure(
        processors=[RepeatThrottle(), _Renderer(log_format)],
        wrapper_class=structlog.make_filtering_bound_logger(getattr(logging, level.upper())),
        logger_factory=lambda *_: log,
        cache_logger_on_first_use=True,
    )
    return log


class _Renderer:
    """The last processor for structlog. An event with `_ids` gives a line for each of them."""

    def __init__(self, log_format: str) -> None:
        self._render = _render_json if log_format == "json" else _render_text

    @classmethod
    def is_used_by(cls, log: object) -> bool:
        """Return whether `log` uses this renderer; an embedding program may have its own."""
        return any(
            isinstance(processor, cls) for processor in getattr(log, "_processors", None) or ()
        )

    def __call__(self, logger: object, method: str, event: MutableMapping[str, Any]) -> bytes:
        if (ids := event.pop("_ids", None)) is None:
            return self._render(logger, method, event)
        line = self._render(logger, method, {**event, "job": _ID_PLACEHOLDER}).decode()
        start, _, end = line.partition(_ID_PLACEHOLDER)
        return (start + (end + start).join(ids) + end).encode()


def _render_json(logger: object, method: str, event: MutableMapping[str, Any]) -> bytes:
    trace = _pop_traceback(logger, method, event)
    line = {"timestamp": _format_now(), **event, "level": _METHODS.get(method, method)}
    return _json.encode(line | {"exception": trace} if trace else line) + b"\n"


def _render_text(logger: object, method: str, event: MutableMapping[str, Any]) -> bytes:
    trace = _pop_traceback(logger, method, event)
    text = event.pop("event")
    texts = list(map(str, event.values()))
    if not _is_plain("".join(texts)) or "" in texts:  # most lines need no escaping
        texts = [field_text if _is_plain(field_text) else repr(field_text) for field_text in texts]
    fields = "".join(
        [f" {name}={field_text}" for name, field_text in zip(event, texts, strict=True)]
    )
    # Indented, so that no message of an error can pass for a line of the log.
    indented_trace = (
        "".join(f"\n    {trace_line}" for trace_line in trace.splitlines()) if trace else ""
    )
    line = f"{_format_now()} [{_METHODS.get(method, method)}] {text}{fields}{indented_trace}\n"
    return line.encode(errors="backslashreplace")


def _pop_traceback(logger: Any, method: str, event: MutableMapping[str, Any]) -> str | None:
    """Remove the exception from an event; return it with its traceback."""
    if "exc_info" in event:
        event = structlog.processors.format_exc_info(logger, method, event)
    trace = event.pop("exception", None)
    return None if trace is None else str(trace)


def _format_now() -> str:
    now_ms = time.time_ns() // 1_000_000
    return f"{_format_second(now_ms // 1000)}.{now_ms % 1000:03}Z"


@functools.lru_cache(1)
def _format_second(unix_s: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(unix_s))
