"""Stores schedules that only an earlier release accepts, because they must keep running."""

from contextlib import AbstractContextManager
from unittest import mock


def as_stored_earlier() -> AbstractContextManager[object]:
    """Within a block, accept gates that count jobs without partitions."""
    check = "coord.workers.schedules.edits.input_checks._find_problem"
    return mock.patch(check, mock.AsyncMock(return_value=""))
