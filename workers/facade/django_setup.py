"""Gives jobs what Django gives a request: its set-up, and database connections that work."""

import importlib.util
import os
from collections.abc import AsyncIterator, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
)

from coord.workers.app.context import Context
from coord.workers.app.hooks import Hooks


def set_up_django() -> bool:
    """Set Django up, if the environment names its settings; return whether it does."""
    if not os.environ.get("DJANGO_SETTINGS_MODULE") or not importlib.util.find_spec("django"):
        return False
    import django
    from django.apps import apps

    if not apps.loading:  # a second call would configure the logging again
        django.setup()
    return True


class DjangoConnections(Hooks):
    """Closes broken and old connections around each job, and forgets earlier queries."""

    def around_run(
        self, context: Context
    ) -> AbstractContextManager[object] | AbstractAsyncContextManager[object]:
        """See Hooks."""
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


def _close_old() -> None:
    from django.db import connections

    for each in connections.all(initialized_only=True):
        if not each.in_atomic_block:  # that of a test, around jobs that the kit runs
            each.close_if_unusable_or_obsolete()
