"""The entry of coord in INSTALLED_APPS, which brings its commands and its page in the admin."""

from collections.abc import Iterator
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from django.apps import AppConfig
from django.core import checks


class CoordConfig(AppConfig):  # type: ignore[misc]
    """Its one table is the outbox."""

    name = "coord.django"
    label = "coord"
    verbose_name = "Jobs"

    def ready(self) -> None:
        """Add the checks of the backends to `manage.py check`."""
        if find_spec("django.tasks"):
            import_module("django.tasks")  # Django registers those checks only during this import
        checks.register(check_deployment, deploy=True)


def check_deployment(**_: Any) -> Iterator[Any]:
    """Yield the settings with which a crash loses tasks."""
    from coord.django.backend import coord_backends

    for backend in coord_backends():
        if backend.options.get("enqueue") == "on_commit":
            yield checks.Warning(
                f"a task of TASKS[{backend.alias!r}] is lost if the process dies, or the cluster "
                "is down, right after its transaction has committed",
                hint='Set "enqueue" in its OPTIONS to "outbox".',
                id="coord.W003",
            )
