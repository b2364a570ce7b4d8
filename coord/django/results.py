"""A job as one of Django's task results.

- If a task's arguments were too large to keep, its `args` or `kwargs` is empty.
- `started_at` and `last_attempted_at` of a running attempt are known inside the task, and to others
  once its worker has reported it.
"""

import dataclasses
import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from django.conf import settings
from django.utils import timezone
from msgspec.structs import replace

from coord.django.framework import framework_of
from coord.django.signatures import split_arguments
from coord.workers.codecs.chain import Codecs
from coord.workers.formatting.job_text import attempts_of
from coord.workers.functions.handle import result_of
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.job import Attempt
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State

_STATUS = {
    State.RUNNING: "RUNNING", State.DONE: "SUCCESSFUL",
    State.DEAD: "FAILED", State.CANCELLED: "FAILED", State.EXPIRED: "FAILED",
}  # fmt: skip
_CLASS = re.compile(r"([A-Za-z_][\w.]*)(:|$)")
_NO_EXCEPTION = "coord.workers.JobFailed"  # for a job that was killed, cancelled or has expired


def moment(unix_ms: float) -> datetime | None:
    """Return a time as Django's settings want it; None for 0."""
    if not unix_ms:
        return None
    utc_time = datetime.fromtimestamp(unix_ms / 1000, UTC)
    return utc_time if settings.USE_TZ else timezone.make_naive(utc_time)


def new_result(
    task: Any, alias: str, job_id: str, stored: Mapping[str, Any], created_unix_ms: float
) -> Any:
    """Return the result of a task that has not been started, from the arguments of its job."""
    args, kwargs = split_arguments(task, stored)
    base = framework_of(task).base
    return base.TaskResult(
        task=task,
        id=str(job_id),
        status=base.TaskResultStatus.READY,
        enqueued_at=moment(created_unix_ms),
        started_at=None,
        finished_at=None,
        last_attempted_at=None,
        args=args,
        kwargs=kwargs,
        backend=alias,
        errors=[],
        worker_ids=[],
    )


def as_enqueued(task: Any, alias: str, queue: str, stored: Mapping[str, Any]) -> Any:
    """Return a declared task with the changes that it was enqueued with."""
    using = stored.get("using") or {}
    at = using.get("run_after_unix_ms", 0)
    priority = using.get("priority", 0 if "args" in stored else task.priority)
    changes = {"backend": alias, "queue_name": queue, "priority": priority, "run_after": moment(at)}
    if all(getattr(task, name) == value for name, value in changes.items()):
        return task
    # Not validated again: a result remains readable after its queue has left the settings.
    return replace_unchecked(task, **changes)


def replace_unchecked(task: Any, **changes: object) -> Any:
    """Return a task with changes, like `using`, but without validating it."""
    task_copy = object.__new__(type(task))
    change(
        task_copy, **{field.name: getattr(task, field.name) for field in dataclasses.fields(task)}
    )
    change(task_copy, **changes)
    return task_copy


def change(frozen: Any, **fields: object) -> None:
    """Change a task or a result, as backends do."""
    for name, value in fields.items():
        object.__setattr__(frozen, name, value)


def set_status(result: Any, status: str, **fields: object) -> None:
    """Change the status of a result, and other fields."""
    change(result, status=framework_of(result.task).base.TaskResultStatus(status), **fields)


def set_running(result: Any, since_unix_ms: float) -> None:
    """Put the start of its present attempt into a result."""
    since = moment(since_unix_ms)
    set_status(result, "RUNNING", started_at=result.started_at or since, last_attempted_at=since)


def waiting_result(
    task: Any, alias: str, result_id: str, new: NewJob, codecs: Codecs | None
) -> Any:
    """Return the result for a row of the outbox."""
    job = new.job
    stored: dict[str, Any] = codecs.decode_args(job.name, job.args) if codecs else job.args
    task = as_enqueued(task, alias, new.queue, stored)
    return new_result(task, alias, result_id, stored, job.created_unix_ms)


def add_attempts(result: Any, ended: Sequence[Attempt], count: int, worker: str) -> None:
    """Put `count` attempts into a result: those that have ended, and the last one on `worker`."""
    by_number = {attempt.number: attempt.worker for attempt in ended} | (
        {count: worker} if worker else {}
    )
    starts = [attempt.started_unix_ms for attempt in ended if attempt.started_unix_ms]
    change(
        result,
        worker_ids=[by_number.get(number, "") for number in range(1, count + 1)],
        errors=[error_of(result.task, attempt) for attempt in ended if attempt.cause],
        started_at=moment(starts[0] if starts else 0),
        last_attempted_at=moment(starts[-1] if starts else 0),
    )


def error_of(task: Any, failure: cause_codes.HasCause) -> Any:
    """Return the cause of a failed attempt as a TaskError."""
    cause = failure.cause
    path = getattr(failure, "_error_class", "") or _read_unrecorded_class(cause)
    has_traceback = bool(path)
    if not path:
        has_bad_arguments = cause_codes.code_of(failure) == cause_codes.BAD_ARGUMENTS
        path = "TypeError" if has_bad_arguments else _NO_EXCEPTION
    return framework_of(task).base.TaskError(
        exception_class_path=path if "." in path else f"builtins.{path}",
        traceback=cause.rstrip("\n") + "\n" if has_traceback else cause,
    )


def _read_unrecorded_class(cause: str) -> str:
    """Return the class in a traceback that 0.11.0 has stored, or that was raised outside a task."""
    start = cause.find("Traceback")
    named = _CLASS.match(headline(cause[start:])) if start >= 0 else None
    return named[1] if named else ""


def result_for(status: JobStatus, task: Any, alias: str, codecs: Codecs | None) -> Any:
    """Return the result for a job of a declared task."""
    stored: dict[str, Any] = status.args or {}
    ended = attempts_of(status)
    outcome = status.ending
    if codecs is not None:
        stored = codecs.decode_args(status.name, stored)
        ended = tuple(_decoded(attempt, status.name, codecs) for attempt in ended)
    task = as_enqueued(task, alias, status.id.queue, stored)
    result = new_result(task, alias, status.id, stored, status.created_unix_ms)
    add_attempts(result, ended, status.attempt, status.worker)
    set_status(result, _STATUS.get(status.state, "READY"))
    if outcome is not None:
        change(result, finished_at=moment(outcome.ended_unix_ms))
        if outcome.state is State.DONE:
            change(result, _return_value=result_of(status.id, outcome, codecs=codecs))
        elif not outcome.attempt:
            result.errors.append(error_of(task, outcome))
    return result


def _decoded(attempt: Attempt, job: str, codecs: Codecs) -> Attempt:
    return replace(attempt, cause=codecs.decode_output(job, attempt.cause))
