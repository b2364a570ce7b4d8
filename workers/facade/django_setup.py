"""Gives jobs what Django gives a request: its set-up, and database connections that work."""

import importlib.util
import json
import os
import runpy
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
    nullcontext,
)

from coord.workers.app.context import Context
from coord.workers.app.hooks import Hooks
from coord.workers.facade.base import AppBase

LAUNCH = "COORD_DJANGO_LAUNCH"
"""The variable in which a management command passes on its `sys.path`, and how to run manage.py."""


def set_up_django() -> bool:
    """Set Django up, if the environment names its settings; return whether it does."""
    if launch := os.environ.pop(LAUNCH, ""):  # it is not for the programs that jobs start
        _repeat_launch(**json.loads(launch))
    elif not os.environ.get("DJANGO_SETTINGS_MODULE") or not importlib.util.find_spec("django"):
        return False
    import django
    from django.apps import apps

    if not apps.loading:  # a second call would configure the logging again
        if os.environ.get("DJANGO_CONFIGURATION") and importlib.util.find_spec("configurations"):
            importlib.import_module("configurations.importer").install()
        django.setup()
    return True


def lacks_settings(error: Exception) -> bool:
    """Tell whether Django has raised this because nobody has named its settings."""
    conf = sys.modules.get("django.conf")
    if conf is None or conf.settings.configured or os.environ.get("DJANGO_SETTINGS_MODULE"):
        return False
    return isinstance(error, sys.modules["django.core.exceptions"].ImproperlyConfigured)


def _repeat_launch(path: list[str], argv: list[str]) -> None:
    """Run manage.py with a command that does nothing, for whatever else it prepares."""
    sys.path[:] = dict.fromkeys((*path, *sys.path))
    if not argv:
        return
    own, sys.argv = sys.argv, argv
    try:
        runpy.run_path(argv[0], run_name="__main__")
    except SystemExit as end:
        if end.code:
            raise ImportError(f"{argv[0]} has ended with {end.code!r}") from end
    finally:
        sys.argv = own


class DjangoConnections(Hooks):
    """Closes broken and old connections around each job, and forgets earlier queries."""

    def __init__(self, app: AppBase | None = None) -> None:
        self._app = app

    def around_run(
        self, context: Context
    ) -> AbstractContextManager[object] | AbstractAsyncContextManager[object]:
        """See Hooks."""
        if self._app is not None and self._app.is_borrowed and not context.is_coroutine:
            return nullcontext()  # the connections are those of the test
        return _around_coroutine() if context.is_coroutine else _around_function()


@contextmanager
def _around_function() -> Iterator[None]:
    _begin()
    try:
        yield
    finally:
        _close_old()


@asynccontextmanager
async def _around_coroutine() -> AsyncIterator[None]:
    from asgiref.sync import ThreadSensitiveContext, sync_to_async
    from django.db import connections

    # As for a request under ASGI: the job's queries get their own thread and connection.
    async with ThreadSensitiveContext():
        if _pooled():
            await sync_to_async(_check_pools)()
        try:
            yield
        finally:
            await sync_to_async(connections.close_all)()


def _begin() -> None:
    from django.db import connections, reset_queries

    reset_queries()
    _close_old()
    for each in connections.all(initialized_only=True):
        # A worker may be idle for hours, in which the server has ended the connection.
        if each.connection is not None and not each.in_atomic_block and not each.is_usable():
            each.close()
    _check_pools()


def _check_pools() -> None:
    """Replace dead connections in Django's pools, which all threads share."""
    from django.db import connections

    for alias in _pooled():
        each = connections[alias]
        if each.vendor == "postgresql" and not each.pool.closed:  # it opens at its first use
            each.pool.check()


def _pooled() -> list[str]:
    from django.db import connections

    return [alias for alias, each in connections.settings.items() if each["OPTIONS"].get("pool")]


def _close_old() -> None:
    from django.db import connections

    for each in connections.all(initialized_only=True):
        if not each.in_atomic_block:  # that of a test, around jobs that the kit runs
            each.close_if_unusable_or_obsolete()
