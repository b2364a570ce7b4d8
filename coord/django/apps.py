"""The entry of coord in INSTALLED_APPS, which brings its commands and its page in the admin."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from django.apps import AppConfig
from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db.models.signals import pre_migrate

from coord.django.databases import (
    create_missing_table,
    explain_missing_tables,
    is_migrating,
    prepare_sqlite,
)
from coord.errors import Misuse


class CoordConfig(AppConfig):  # type: ignore[misc]
    """Its one table is the outbox."""

    name = "coord.django"
    label = "coord"
    verbose_name = "Jobs"

    def ready(self) -> None:
        """Prepare the databases, and add the checks of the backends to `manage.py check`."""
        tasks = getattr(settings, "TASKS", {}).values()
        backends = [each for each in tasks if each.get("BACKEND", "").startswith(self.name)]
        for backend in backends or [{}]:  # without a backend, a plain `App` uses the outbox
            with suppress(ImproperlyConfigured):  # the backend's check reports it
                prepare_sqlite(backend.get("OPTIONS", {}))
        pre_migrate.connect(create_missing_table, sender=self)
        if find_spec("django.tasks"):
            import_module("django.tasks")  # Django registers those checks only during this import
        checks.register(check_deployment, deploy=True)
        checks.register(check_tables, checks.Tags.database)


def check_tables(databases: Sequence[str] | None = None, **_: Any) -> Iterator[Any]:
    """Yield an error for each of these databases that lacks the table for a backend's outbox."""
    from coord.django.backend import coord_backends

    if not databases or is_migrating():
        return
    needed: set[str] = set()
    for backend in coord_backends():
        with suppress(Misuse, ImproperlyConfigured, ImportError):  # the backend's check reports it
            needed.update(backend.outbox_databases)
    for problem in explain_missing_tables(sorted(needed.intersection(databases))):
        yield checks.Error(problem, id="coord.E005")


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
