"""Describes a job to users: `JobStatus`, and the typed JSON that is made from it. No I/O."""

from collections.abc import Iterator
from typing import Any, TypedDict

from attrs import frozen

from coord.protocol.model import KeyValue
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.job import (
    Attempt,
    Job,
    JobId,
    JobOutcome,
    own_args,
)
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.states import State

# The released order of `dict(status)`, which decides the columns if a program writes it as CSV.
_LEADING_KEYS = ("id", "queue", "state", "name", "priority", "attempt", "worker")


@frozen
class JobStatus:
    """The state of a job at the moment it was read.

    Attributes:
        id: its id.
        state: its state.
        kv: its key, as read.
        job: the decoded job; None if only its outcome is stored, or the value is not a job.
        ending: how it ended; None if it has not.
        worker: the worker that holds it; "" if none does.
        cancel_reason: the reason given when its cancellation was requested; None if it was not.
    """

    id: JobId
    state: State
    kv: KeyValue
    job: Job | None = None
    ending: JobOutcome | None = None
    worker: str = ""
    cancel_reason: str | None = None

    @property
    def name(self) -> str:
        """Name of the job function; "" if the value is unreadable."""
        record = self.job or self.ending
        return record.name if record else ""

    @property
    def attempt(self) -> int:
        """The number of the current or last attempt; 0 before the first."""
        if self.ending is not None:
            return self.ending.attempt
        if self.job is None:
            return self.kv.claims
        if self.state is State.RUNNING:
            return attempts.current(self.job)
        return attempts.used(self.job)

    @property
    def args(self) -> dict[str, object] | None:
        """The arguments by name, as built-in types; None if not kept. See `JobOutcome.args`."""
        record = self.job or self.ending
        return own_args(record.args) if record and record.args is not None else None

    @property
    def tags(self) -> tuple[str, ...]:
        """The tags of the job."""
        record = self.job or self.ending
        return record.tags if record else ()

    @property
    def created_unix_ms(self) -> int:
        """When the job was enqueued, by the enqueuing program's clock."""
        record = self.job or self.ending
        return record.created_unix_ms if record else 0

    def __iter__(self) -> Iterator[tuple[str, Any]]:
        """Yield (name, value) pairs, so that `dict(status)` can be serialized as JSON."""
        fields = dict.fromkeys(_LEADING_KEYS) | describe_job(self)
        yield from fields.items()


class JobSummary(TypedDict):
    """The fields that every JSON form of a job has.

    A field that you add here and to `summarize_job` appears in `dict(status)`, in the JSON of the
    commands, in the console's data, and in the HTTP API with its OpenAPI description.
    """

    id: str
    name: str
    queue: str
    state: str
    attempt: int
    tags: list[str]
    created_unix_ms: int


def summarize_job(status: JobStatus) -> JobSummary:
    """Return the fields that every JSON form of a job has."""
    return {
        "id": str(status.id),
        "name": status.name,
        "queue": status.id.queue,
        "state": status.state.value,
        "attempt": status.attempt,
        "tags": list(status.tags),
        "created_unix_ms": status.created_unix_ms,
    }


class JobDescription(JobSummary):
    """A job with the public fields of its stored records, as in `coord job show -w json`."""

    priority: int
    worker: str
    cancel_reason: str | None
    job: dict[str, Any] | None
    ending: dict[str, Any] | None


def describe_job(status: JobStatus) -> JobDescription:
    """Return all details of a job. Secrets are not hidden."""
    return {
        **summarize_job(status),
        "priority": status.id.priority,
        "worker": worker_of(status),
        "cancel_reason": status.cancel_reason,
        "job": dict(status.job) if status.job else None,
        "ending": dict(status.ending) if status.ending else None,
    }


def worker_of(status: JobStatus) -> str:
    """Return the worker that runs a job or has finished it; "" if there is none."""
    return status.worker or (status.ending.worker if status.ending else "")


def why_in_short(found: JobStatus) -> str:
    """Return the cause of a failed job in one line."""
    outcome = found.ending
    job = found.job
    cause = outcome.cause if outcome is not None else ""
    if not cause and job is not None and job.history:
        cause = job.history[-1].cause
    return headline(cause)


def attempts_of(found: JobStatus) -> tuple[Attempt, ...]:
    """Return the ended attempts with their logs, including the last one."""
    outcome = found.ending
    if outcome is None:
        return found.job.history if found.job else ()
    # Numbers repeat after a replay or an interruption.
    same_number_attempts = [run for run in outcome.history if run.number == outcome.attempt]
    is_in_history = same_number_attempts and (
        outcome.state is not State.DEAD or _has_same_cause(outcome, same_number_attempts[-1])
    )
    if not outcome.attempt or (is_in_history and not outcome.started_unix_ms):
        return outcome.history
    last_attempt = Attempt(
        number=outcome.attempt,
        cause=outcome.cause,
        worker=outcome.worker,
        started_unix_ms=outcome.started_unix_ms,
        ended_unix_ms=outcome.ended_unix_ms,
        log=outcome.log,
        cause_code=outcome.cause_code,
        _error_class=found.job.history[-1]._error_class if found.job and found.job.history else "",
    )
    return (*outcome.history, last_attempt)


def _has_same_cause(outcome: cause_codes.HasCause, attempt: Attempt) -> bool:
    is_loss = (
        cause_codes.code_of(outcome) == cause_codes.code_of(attempt) == cause_codes.WORKER_LOST
    )
    return is_loss or outcome.cause == attempt.cause


def is_stopped(status: JobStatus) -> bool:
    """Tell whether a cancellation by tag has excluded a dead job from retries."""
    return status.job is not None and status.job._is_stopped
