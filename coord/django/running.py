"""The job function for one of Django's tasks: it calls the task, and sends Django's signals."""

import inspect
import os
import socket
import time
import traceback
from collections.abc import Callable
from typing import Any, cast

from django.utils.json import normalize_json

from coord.django.framework import framework_of
from coord.django.results import (
    add_attempts,
    as_enqueued,
    moment,
    new_result,
    set_running,
    set_status,
)
from coord.django.signals import send, send_async
from coord.django.signatures import was_refused
from coord.workers.child.job_context import JobContext
from coord.workers.functions.context import Context, Misfit, Snooze, unwrap_group
from coord.workers.jobs.fields.headers import ROW_ID


def job_function(task: Any, alias: str, sender: type, *, restartable: bool) -> Callable[..., Any]:
    """Return the function that runs a task with the stored arguments of a job."""
    signals = framework_of(task).signals

    def run(context: Context, /, **stored: Any) -> Any:
        result = _started(task, alias, context, stored)
        send(signals.task_started, sender, result)
        try:
            value = normalize_json(_call(result))
        except BaseException as error:
            _failed(result, context, error, restartable=restartable)
            send(signals.task_finished, sender, result)  # its log reads the exception
            raise
        _succeeded(result, value)
        send(signals.task_finished, sender, result)
        return value

    async def run_async(context: Context, /, **stored: Any) -> Any:
        result = _started(task, alias, context, stored)
        await send_async(signals.task_started, sender, result)
        try:
            value = normalize_json(await _call(result))
        except BaseException as error:
            _failed(result, context, error, restartable=restartable)
            await send_async(signals.task_finished, sender, result)
            raise
        _succeeded(result, value)
        await send_async(signals.task_finished, sender, result)
        return value

    return run_async if inspect.iscoroutinefunction(task.func) else run


def _started(task: Any, alias: str, context: Context, stored: dict[str, Any]) -> Any:
    task = as_enqueued(task, alias, context.queue, stored)
    job = context.job
    result = new_result(
        task, alias, job.headers.get(ROW_ID, context.id), stored, job.created_unix_ms
    )
    add_attempts(result, job.history, context.attempt, f"{socket.gethostname()}-{os.getppid()}")
    set_running(result, time.time() * 1000)
    return result


def _call(result: Any) -> Any:
    base = framework_of(result.task).base
    first = [base.TaskContext(task_result=result)] if result.task.takes_context else []
    return result.task.func(*first, *result.args, **result.kwargs)


def _succeeded(result: Any, value: object) -> None:
    set_status(result, "SUCCESSFUL", finished_at=moment(time.time() * 1000), _return_value=value)


def _failed(result: Any, context: Context, error: BaseException, *, restartable: bool) -> None:
    if was_refused(result.task, error):
        raise Misfit(f"{result.task.module_path}: {error}") from None
    runs_once = not restartable and context.max_attempts == 1 and context.position is None
    is_cut_off = (
        runs_once and bool(context.stopping) and not isinstance(unwrap_group(error), Snooze)
    )
    if is_cut_off or context.is_failure(error):
        path = f"{type(error).__module__}.{type(error).__qualname__}"
        cast("JobContext", context._running).error_class = path
        text = "".join(traceback.format_exception(error))
        kind = framework_of(result.task).base.TaskError
        result.errors.append(kind(exception_class_path=path, traceback=text))
    if is_cut_off or context.is_fatal(error):
        set_status(result, "FAILED", finished_at=moment(time.time() * 1000))
    else:
        set_status(result, "READY")
