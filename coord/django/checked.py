"""`-A coord.django.checked:ALIAS`: like `backends`, but runs Django's system checks first."""

import sys
from functools import cache

from django.conf import settings
from django.core.management.base import BaseCommand, SystemCheckError
from django.db import connections

from coord.django import backends
from coord.workers.app.app import App
from coord.workers.app.importing import make_not_found_error
from coord.workers.errors import CHECKS_FAILED


def __getattr__(alias: str) -> App:
    if alias.startswith("__") or alias not in getattr(settings, "TASKS", {}):
        raise AttributeError(alias)
    _run_checks()
    app: App = getattr(backends, alias)
    return app


@cache  # forks of a preloaded application do not repeat them
def _run_checks() -> None:
    """Print their messages as `manage.py` does; raise AppNotFound if there is an error."""
    try:
        BaseCommand(no_color=True).check()
    except SystemCheckError as error:
        sys.stderr.write(f"{error}\n")
        raise make_not_found_error(f"{CHECKS_FAILED}; run `manage.py check`") from None
    finally:
        connections.close_all()  # forks could not share a connection that a check has opened
