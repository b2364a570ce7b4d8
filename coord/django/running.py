"""The job function for one of Django's tasks: it calls the task, and sends Django's signals."""

import inspect
import os
import socket
import time
import traceback
from collections.abc import Callable
from typing import Any

from coord.django.framework import base, normalize_json, signals
from coord.django.results import add_attempts, as_enqueued, change, moment, new_result
from coord.workers.app.context import Context

_Stored = dict[str, Any]


def job_function(task: Callable[[], Any], alias: str, sender: type) -> Callable[..., Any]:
    """Return the function that runs a task, which may be declared again in the meantime."""

    def run(
        context: Context, args: list[Any], kwargs: _Stored, using: _Stored | None = None
    ) -> Any:
        result = _started(task(), alias, context, {"args": args, "kwargs": kwargs}, using)
        signals.task_started.send(sender, task_result=result)
        try:
            value = normalize_json(_call(result))
        except BaseException as error:
            _failed(result, context, error)
            signals.task_finished.send(sender, task_result=result)  # its log reads the exception
            raise
        _succeeded(result, value)
        signals.task_finished.send(sender, task_result=result)
        return value

    async def run_async(
        context: Context, args: list[Any], kwargs: _Stored, using: _Stored | None = None
    ) -> Any:
        result = _started(task(), alias, context, {"args": args, "kwargs": kwargs}, using)
        await signals.task_started.asend(sender, task_result=result)
        try:
            value = normalize_json(await _call(result))
        except BaseException as error:
            _failed(result, context, error)
            await signals.task_finished.asend(sender, task_result=result)
            raise
        _succeeded(result, value)
        await signals.task_finished.asend(sender, task_result=result)
        return value

    return run_async if inspect.iscoroutinefunction(task().func) else run


def _started(
    task: Any, alias: str, context: Context, stored: _Stored, using: _Stored | None
) -> Any:
    task, job = as_enqueued(task, alias, context.queue, using), context.job
    result = new_result(task, alias, context.id, stored, job.created_unix_ms)
    add_attempts(result, job.history, context.attempt, f"{socket.gethostname()}-{os.getppid()}")
    now = moment(time.time() * 1000)
    started_at = result.started_at or now
    change(
        result, status=base.TaskResultStatus.RUNNING, started_at=started_at, last_attempted_at=now
    )
    return result


def _call(result: Any) -> Any:
    first = [base.TaskContext(task_result=result)] if result.task.takes_context else []
    return result.task.func(*first, *result.args, **result.kwargs)


def _succeeded(result: Any, value: object) -> None:
    status, now = base.TaskResultStatus.SUCCESSFUL, moment(time.time() * 1000)
    change(result, status=status, finished_at=now, _return_value=value)


def _failed(result: Any, context: Context, error: BaseException) -> None:
    if context.is_failure(error):
        path = f"{type(error).__module__}.{type(error).__qualname__}"
        text = "".join(traceback.format_exception(error))
        result.errors.append(base.TaskError(exception_class_path=path, traceback=text))
    if context.is_fatal(error):
        change(result, status=base.TaskResultStatus.FAILED, finished_at=moment(time.time() * 1000))
    else:
        change(result, status=base.TaskResultStatus.READY)
