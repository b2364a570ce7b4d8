"""The options of coord's jobs for Django's tasks, which have no retries or limits of their own."""

import dataclasses
import json
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any, TypeVar, Unpack

import attrs
from django.utils import timezone

from coord.aliases import aliased
from coord.django.framework import Task
from coord.workers.jobs.job import PRIORITY_DEFAULT, PRIORITY_MAX
from coord.workers.jobs.option_types import OptionChanges
from coord.workers.jobs.options import ARGS, OPTIONS, JobOptions, resolve_options

F = TypeVar("F", bound=Callable[..., Any])
DEFAULTS = JobOptions(attempts_max=1)  # as Django promises: a task runs once
_PRIORITY_STEP = 20  # of Django's -100 to 100
_OF_DJANGO = ("queue", "priority", "delay_ms", "at")  # queue_name, priority and run_after
_OWN = tuple(name for name in OPTIONS if name not in _OF_DJANGO)

TaskWithOptions: type[Any] = aliased(
    dataclasses.make_dataclass(
        "TaskWithOptions",
        [(name, Any, dataclasses.field(default=None, hash=name != "headers")) for name in _OWN],
        bases=(Task,),
        frozen=True,
        slots=True,
        kw_only=True,
    )
)
"""A task with the options that `@task(...)` passes on from Django 6.1."""
TaskWithOptions.__module__ = __name__


def job_options(**options: Unpack[OptionChanges]) -> Callable[[F], F]:
    """Give a task options of coord, with any version of Django and any backend; below `@task`.

    Raises:
        Misuse: an option does not exist, or its value is invalid.
    """
    DEFAULTS.changed(options)

    def note(function: F) -> F:
        vars(function)["job_options"] = resolve_options(options)
        return function

    return note


def options_of(task: Any, defaults: JobOptions) -> JobOptions:
    """Return the options of a task's job.

    Raises:
        Misuse: one is invalid.
    """
    own = {name: value for name in _OWN if (value := getattr(task, name, None)) is not None}
    priority = PRIORITY_DEFAULT + round(task.priority / _PRIORITY_STEP)
    changes = getattr(task.func, "job_options", {}) | own
    changes |= {"queue": task.queue_name, "priority": min(max(priority, 0), PRIORITY_MAX)}
    if task.run_after is not None:
        changes |= {"at": _moment(task.run_after), "delay_ms": 0}
    if (unique := changes.get("unique", defaults.unique)) and unique.key == ARGS:
        changes["unique"] = attrs.evolve(unique, key=_arguments)
    return defaults.changed(changes)


def _moment(run_after: datetime | timedelta) -> datetime:
    moment = timezone.now() + run_after if isinstance(run_after, timedelta) else run_after
    aware: datetime = moment if timezone.is_aware(moment) else timezone.make_aware(moment)
    return aware


def _arguments(args: list[Any], kwargs: dict[str, Any], using: object = None) -> str:
    return json.dumps([args, kwargs], sort_keys=True)
