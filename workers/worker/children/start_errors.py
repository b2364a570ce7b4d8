"""Reads why a new child has not started while the old one was running. No I/O.

The only test of whether the old child is the obstacle is to end it, which cannot be undone during
an outage. So the error decides how soon the worker tries that.
"""

import re
from enum import Enum, auto

_RESOURCE_TAKEN = re.compile(
    r"BlockingIOError|FileExistsError|already in use|resource busy|\block(ed)?\b|out of memory"
    r"|memory was short",
    re.IGNORECASE,
)
_OUTAGE = re.compile(
    r"connect|timeout|timed out|OperationalError|gaierror|no route to host", re.IGNORECASE
)


class StartObstacle(Enum):
    """Why a new child has not started while the old one was running."""

    RESOURCE_TAKEN = auto()  #: it can probably start once the old child has exited
    OUTAGE = auto()  #: the exit of the old child would not help
    BROKEN_RELEASE = auto()  #: any other exception during the import
    UNKNOWN = auto()


def read_obstacle(cause: str, *, is_import_error: bool = False) -> StartObstacle:
    """Return what the error of a child that could not start suggests."""
    if _RESOURCE_TAKEN.search(cause):
        return StartObstacle.RESOURCE_TAKEN
    if _OUTAGE.search(cause):
        return StartObstacle.OUTAGE
    return StartObstacle.BROKEN_RELEASE if is_import_error else StartObstacle.UNKNOWN
