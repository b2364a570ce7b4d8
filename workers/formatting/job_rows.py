"""A job as a JSON row in the lists of the console and the HTTP API."""

import msgspec

from coord.workers.formatting.redaction import redacted
from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.fields.encoded import describe_encoded_args
from coord.workers.jobs.queries.status import (
    JobStatus,
    JobSummary,
    attempts_of,
    summarize_job,
    why_in_short,
    worker_of,
)
from coord.workers.jobs.states import State

LINE_CHARS = 100


class JobRow(JobSummary):
    """A job in a list. `args` and `why` have its arguments and its last error, each as one line.

    `duration_ms` is that of its last attempt, or null if that is unknown.
    """

    attempts_max: int | None
    worker: str
    args: str
    due_unix_ms: int
    ended_unix_ms: int
    signals: list[str]
    why: str
    duration_ms: int | None


def job_row(status: JobStatus) -> JobRow:
    """Convert a job's status to a row of the job list, with secrets hidden."""
    job = status.job
    outcome = status.ending
    return {
        **summarize_job(status),
        "attempts_max": job.attempts_max if job and not job.backoff.patient else None,
        "worker": worker_of(status),
        "args": format_args(status.args),
        "due_unix_ms": job.due_unix_ms % UNIX_MS_MAX if job and status.state is State.LATER else 0,
        "ended_unix_ms": outcome.ended_unix_ms if outcome else 0,
        "signals": list(job.signals) if job and status.state is State.LATER else [],
        "why": why_in_short(status),
        "duration_ms": _last_duration_ms(status),
    }


def _last_duration_ms(status: JobStatus) -> int | None:
    attempts = attempts_of(status)
    if status.state is State.RUNNING or not attempts or not attempts[-1].started_unix_ms:
        return None
    return max(0, attempts[-1].ended_unix_ms - attempts[-1].started_unix_ms)


def format_args(args: dict[str, object] | None, chars_max: int = LINE_CHARS) -> str:
    """Return a job's arguments as one line, shortened and without secrets."""
    shown_args = redacted(describe_encoded_args(args or {}))
    line = " ".join(f"{name}={_format_value(value)}" for name, value in shown_args.items())
    return line if len(line) <= chars_max else f"{line[: chars_max - 1]}…"


def _format_value(value: object) -> str:
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()
