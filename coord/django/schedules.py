"""Periodic tasks, declared on the task or in the settings. Declaring one needs no cluster."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string

from coord.django.framework import is_task
from coord.errors import Misuse
from coord.workers.app.declarations import Periodic
from coord.workers.functions.call import Call
lazy from coord.workers.schedules.checks import check_rule
lazy from coord.workers.schedules.schedule import When, rule_of
lazy from coord.workers.schedules.settings import checked_settings

_OWN = ("task", "when", "args", "kwargs", "zone")


def periodic[T](
    when: When,
    *,
    name: str = "",
    args: Sequence[object] = (),
    kwargs: Mapping[str, object] | None = None,
    **options: Any,
) -> Callable[[T], T]:
    """Run a task on a schedule. Put this decorator above or below `@task`.

    Workers store the schedule when they start.

    Args:
        when: a cron line, a timedelta or a rule, as for `App.schedule`.
        name: the name of the schedule; by default that of the task's jobs.
        args, kwargs: the arguments of the task.
        options: as for `App.schedule`, such as `overlap`; `zone` is TIME_ZONE unless given.

    Raises:
        ImproperlyConfigured: the rule or an option is invalid.
    """
    entry = {"when": when, "args": args, "kwargs": kwargs or {}, **options}

    def declare(task: Any) -> Any:
        function = task.func if is_task(task) else task
        _check(name or function.__name__, entry)
        vars(function).setdefault("schedules", []).append((name, entry))
        return task

    return declare


def scheduled_tasks(options: Mapping[str, Any]) -> dict[str, Any]:
    """Import the tasks of the schedules in a backend's OPTIONS; return them by schedule.

    Raises:
        ImproperlyConfigured, ImportError: a schedule names no task.
    """
    schedules = options.get("schedules", {})
    tasks = {}
    if not isinstance(schedules, Mapping):
        raise ImproperlyConfigured("schedules must be a dict that maps names to schedules")
    for name, entry in schedules.items():
        if not (isinstance(entry, Mapping) and {"task", "when"} <= entry.keys()):
            raise ImproperlyConfigured(f'schedule {name} must be a dict with "task" and "when"')
        tasks[name] = import_string(str(entry["task"]))
        if not is_task(tasks[name]):
            raise ImproperlyConfigured(f"schedule {name}: {entry['task']} is not a task")
    return tasks


def check_schedules(options: Mapping[str, Any]) -> None:
    """Check the schedules in a backend's OPTIONS; errors as for `scheduled_tasks`."""
    for name in scheduled_tasks(options):
        _check(name, options["schedules"][name])


def declared_schedules(backend: Any) -> dict[str, tuple[Any, Mapping[str, Any]]]:
    """Return the task and the entry of each schedule that a backend has discovered, by name.

    Raises:
        ImproperlyConfigured: two have the same name.
    """
    schedules = {
        name: (task, backend.options["schedules"][name])
        for name, task in scheduled_tasks(backend.options).items()
    }
    for path, task in backend.tasks.items():
        own = getattr(task.func, "schedules", ()) if task.backend == backend.alias else ()
        for name, entry in own:
            if (name := name or path) in schedules:
                raise ImproperlyConfigured(f"two schedules are named {name}; give each a name")
            schedules[name] = task, entry
    return schedules


def periodic_of(entry: Mapping[str, Any], call: Call[Any]) -> Periodic:
    """Return the declaration of a schedule from its entry."""
    return Periodic(entry["when"], call, _zone(entry), _others(entry))


def _check(name: str, entry: Mapping[str, Any]) -> None:
    try:
        check_rule(rule_of(entry["when"], _zone(entry)))
        checked_settings(_others(entry))
    except Misuse as error:
        raise ImproperlyConfigured(f"schedule {name}: {error}") from None


def _zone(entry: Mapping[str, Any]) -> str:
    return str(entry.get("zone") or settings.TIME_ZONE or "UTC")


def _others(entry: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in entry.items() if name not in _OWN}
