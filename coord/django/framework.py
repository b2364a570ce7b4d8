"""Django's framework for tasks and its backport, under one set of names.

A project can have both, as with Wagtail, each with tasks, signals and exceptions of its own.
"""

import sys
from functools import cache
from importlib import import_module
from typing import Any

_BACKPORT = "django_tasks"


class Framework:
    """The modules of one of the two."""

    def __init__(self, name: str) -> None:
        self.root: Any = import_module(name)
        self.base: Any = import_module(f"{name}.base")
        self.signals: Any = import_module(f"{name}.signals")
        self.exceptions: Any = import_module(f"{name}.exceptions")
        self.BaseTaskBackend: Any = import_module(f"{name}.backends.base").BaseTaskBackend
        self.InvalidTask: Any = (
            getattr(self.exceptions, "InvalidTask", None) or self.exceptions.InvalidTaskError
        )


_framework = cache(Framework)
MAIN = _framework("django.tasks")


def frameworks() -> tuple[Framework, ...]:
    """Return those in use."""
    return (MAIN, _framework(_BACKPORT)) if _BACKPORT in sys.modules else (MAIN,)


def is_task(candidate: object) -> bool:
    """Tell whether this is a task, without evaluating a lazy object as `isinstance` would."""
    return any(issubclass(type(candidate), framework.base.Task) for framework in frameworks())


def framework_of(task: object) -> Framework:
    """Return the framework of a task."""
    return next(
        (framework for framework in frameworks() if isinstance(task, framework.base.Task)), MAIN
    )
