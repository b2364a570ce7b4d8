"""Django's framework for tasks under one set of names: that of Django 6, or its backport."""

from importlib import import_module
from importlib.util import find_spec
from typing import Any

# With Django 6, the backport is another framework, whose tasks Django does not know.
IS_BACKPORT = find_spec("django.tasks") is None
_NAME = "django_tasks" if IS_BACKPORT else "django.tasks"

root: Any = import_module(_NAME)
base: Any = import_module(f"{_NAME}.base")
signals: Any = import_module(f"{_NAME}.signals")
exceptions: Any = import_module(f"{_NAME}.exceptions")
BaseTaskBackend: Any = import_module(f"{_NAME}.backends.base").BaseTaskBackend
Task: Any = base.Task
InvalidTask: Any = getattr(exceptions, "InvalidTaskError" if IS_BACKPORT else "InvalidTask")
normalize_json: Any = import_module(
    "django_tasks.utils" if IS_BACKPORT else "django.utils.json"
).normalize_json
