"""What a worker checks and prepares before it runs the tasks of a release."""

import logging
import sys
from collections.abc import Sequence
from functools import cache

from django.core.management.base import BaseCommand, SystemCheckError
from django.db import connections

from coord.django.databases import explain_missing_tables
from coord.workers.app.importing import make_not_found_error
from coord.workers.errors import CHECKS_FAILED

CHECKED = "COORD_DJANGO_CHECKED"
"""Set by a management command, which has run the system checks or was told to skip them."""


@cache
def run_system_checks() -> None:
    """Print their messages as `manage.py` does; raise AppNotFound if there is an error."""
    try:
        BaseCommand(no_color=True).check()
    except SystemCheckError as error:
        sys.stderr.write(f"{error}\n")
        raise make_not_found_error(f"{CHECKS_FAILED}; run `manage.py check`") from None
    finally:
        connections.close_all()  # forks could not share a connection that a check has opened


def check_outbox_tables(aliases: Sequence[str]) -> None:
    """Raise AppNotFound if one of these databases has no outbox table."""
    try:
        problems = explain_missing_tables(aliases)
    finally:
        for connection in connections.all(initialized_only=True):
            connection.close()
            if connection.settings_dict["OPTIONS"].get("pool"):
                connection.close_pool()  # its threads would not survive a fork
    if problems:
        raise make_not_found_error(f"{CHECKS_FAILED}: {problems[0]}")


def log_each_failure_once() -> None:
    """Keep Django's console handler, active under DEBUG, from repeating the worker's log."""
    for handler in logging.getLogger("django").handlers:
        if handler.name == "console":
            handler.addFilter(lambda record: record.name != "django.tasks")
