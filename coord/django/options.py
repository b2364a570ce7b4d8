"""The options of coord's jobs for Django's tasks, which have no retries or limits of their own.

Options come from the backend's defaults, then `@job_options`, then `@task(...)`; the last one wins.

A job stores its task's arguments either by name, or *packed* into `args` and `kwargs`; see
`signatures`. A unique key, order key, limit or partition that is computed from the arguments must
be the same in both forms. If it would not be, `needs_packing` allows only the packed form.
"""

import dataclasses
from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from functools import cache
from typing import Any, Unpack

import attrs
from django.utils import timezone

from coord.aliases import Duration, aliased
from coord.django.framework import MAIN, Framework, is_task
from coord.django.signatures import arguments_for_keys, positional_names
from coord.errors import Misuse
from coord.workers.functions.hints import signature_of
from coord.workers.functions.task_arguments import PACKED, AllArguments
from coord.workers.jobs.calls.option_types import OptionChanges
from coord.workers.jobs.calls.options import (
    ARGS,
    OPTIONS,
    JobOptions,
    refuse_field_names,
    resolve_options,
)
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.fields.templates import named_arguments
from coord.workers.jobs.job import PRIORITY_DEFAULT, PRIORITY_MAX

DEFAULTS = JobOptions(attempts_max=1)  # as Django promises: a task runs once
_PRIORITY_STEP = 20  # of Django's -100 to 100
# A Django task already has these options, as `queue_name`, `priority` and `run_after`.
_DJANGO_OPTIONS = ("queue", "priority", "delay_ms", "at")
_ADDED_OPTIONS = tuple(name for name in OPTIONS if name not in _DJANGO_OPTIONS)

OF_FUNCTION = {
    "no_retry_for": (),
    "restartable": False,
    "progress_timeout": None,
    "plain_result": False,
    "exclusive": False,
}
"""The options that belong to the job function and not to `JobOptions`, with their defaults."""


def _as_job_type(task: Any) -> Any:
    """Return a task as a job function; see `job_type_of`."""
    return task.get_backend().job_type_of(task)


@cache
def task_class(framework: Framework) -> type[Any]:
    """Return the class of tasks with the options that `@task(...)` passes on."""
    fields = [
        (name, Any, dataclasses.field(default=None, hash=False))
        for name in (*_ADDED_OPTIONS, *OF_FUNCTION)
    ]
    subclass = dataclasses.make_dataclass(
        "TaskWithOptions",
        fields,
        bases=(framework.base.Task,),
        namespace={"_as_job_type": _as_job_type},
        frozen=True,
        slots=True,
        kw_only=True,
    )
    subclass.__module__ = __name__
    return aliased(subclass)


TaskWithOptions = task_class(MAIN)  # Django lets users pickle tasks, which needs this name


def job_options[F: Callable[..., Any]](
    *,
    name: str | None = None,
    no_retry_for: Iterable[type[BaseException]] | None = None,
    restartable: bool | None = None,
    progress_timeout: Duration | None = None,
    plain_result: bool | None = None,
    exclusive: bool | None = None,
    **options: Unpack[OptionChanges],
) -> Callable[[F], F]:
    """Set coord's job options on a Django task. Put this decorator below `@task`.

    You can use it with any Django version and any task backend.

    Args:
        name: the name of the task's jobs, which stays when the task moves; by default its path.
        no_retry_for: exception types after which the task is not retried.
        restartable: if the worker shuts down during a task that has one attempt, run the task again
            instead of failing it.
        progress_timeout: stop an attempt that reports no progress for this long; see `App.job`.
        plain_result, exclusive: see `App.job`.
        options: see JobOptions.

    Raises:
        Misuse: an option is unknown or invalid, or this decorator is above `@task`.
    """
    refuse_field_names(options)
    DEFAULTS.changed(options)
    refuse_task_fields(options)
    function_attributes = {
        "job_name": name if name is None else check_name("job", name),
        "no_retry_for": no_retry_for,
        "restartable": restartable,
        "progress_timeout": progress_timeout,
        "plain_result": plain_result,
        "exclusive": exclusive,
    }

    def note(function: F) -> F:
        if is_task(function):
            raise Misuse("write @job_options below @task", code=None)
        noted = vars(function)
        noted["job_options"] = noted.get("job_options", {}) | resolve_options(options)
        noted.update(
            {option: value for option, value in function_attributes.items() if value is not None}
        )
        return function

    return note


def refuse_task_fields(options: Iterable[str]) -> None:
    """Raise Misuse for an option that every task overrides with a field of its own."""
    for name in options:
        if field := {"queue": "queue_name", "priority": "priority"}.get(name):
            detail = f"a task cannot have the job option {name}; use @task({field}=...)"
            raise Misuse(detail)


def options_of(task: Any, defaults: JobOptions) -> JobOptions:
    """Return the options of a task's job.

    Raises:
        Misuse: one is invalid.
    """
    from_task = {
        name: value for name in _ADDED_OPTIONS if (value := getattr(task, name, None)) is not None
    }
    sign = (task.priority > 0) - (task.priority < 0)
    priority = PRIORITY_DEFAULT + (round(task.priority / _PRIORITY_STEP) or sign)
    changes = getattr(task.func, "job_options", {}) | from_task
    changes |= {"queue": task.queue_name, "priority": min(max(priority, 0), PRIORITY_MAX)}
    if task.run_after is not None:
        changes |= {"at": _moment(task.run_after), "delay_ms": 0}
    unique = changes.get("unique", defaults.unique)
    if unique and unique.key == ARGS:
        all_arguments = AllArguments.in_scope(unique.scope, positional_names(task))
        changes["unique"] = attrs.evolve(unique, key=all_arguments)
    elif unique and callable(unique.key):
        changes["unique"] = attrs.evolve(unique, key=_KeyFunction(task, unique.key))
    return defaults.changed(changes)


def job_name_of(task: Any) -> str:
    """Return the name under which the jobs of a task are stored."""
    name: str = getattr(task.func, "job_name", None) or task.module_path
    return name


def needs_packing(options: JobOptions) -> bool:
    """Tell whether a task's keys depend on how its arguments are passed, as `{args[0]}` does."""
    templates = [*options.limits, options.partition, options.order.key if options.order else ""]
    key = options.unique.key if options.unique else ""
    is_shared = options.unique is not None and options.unique.scope != "job"
    if (isinstance(key, AllArguments) and is_shared) or (
        isinstance(key, _KeyFunction) and key.needs_packing
    ):
        return True
    templates += [key] if isinstance(key, str) else []
    return any(not named_arguments(template).isdisjoint(PACKED) for template in templates)


def function_options(task: Any, defaults: dict[str, Any]) -> dict[str, Any]:
    """Return the options of a task's job function."""
    given = (
        (name, getattr(source, name, None)) for source in (task.func, task) for name in defaults
    )
    return defaults | {name: value for name, value in given if value is not None}


def _moment(run_after: datetime | timedelta) -> datetime:
    moment = timezone.now() + run_after if isinstance(run_after, timedelta) else run_after
    aware: datetime = moment if timezone.is_aware(moment) else timezone.make_aware(moment)
    return aware


@attrs.frozen(repr=False)
class _KeyFunction:
    """Calls the user's function for a unique key, whether the arguments are named or packed."""

    _task: Any = attrs.field(eq=False)
    _function: Callable[..., str]

    def __repr__(self) -> str:
        return repr(self._function)

    @property
    def needs_packing(self) -> bool:
        """Whether the key depends on how the arguments are passed."""
        parameters = signature_of(self._function).parameters.values()
        return any(each.name in PACKED and each.kind != each.VAR_KEYWORD for each in parameters)

    def __call__(self, /, **arguments: Any) -> str:
        if not {"args", "kwargs"} <= arguments.keys():
            arguments = arguments_for_keys(self._task, arguments)
        packed = {"args": arguments.pop("args"), "kwargs": arguments.pop("kwargs")}
        return self._function(**(packed if self.needs_packing else arguments))
