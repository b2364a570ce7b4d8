"""Marks the checks for lost, repeated or wrong work, whose failure is never treated as flaky."""

from contextlib import contextmanager

import pytest

from simulation.cluster.violation import Violation

__all__ = ["Violation", "guaranteed"]


@contextmanager
def guaranteed():
    """Raise `Violation` if an assertion or a `pytest.raises` in the block fails."""
    __tracebackhide__ = True
    try:
        yield
    except AssertionError as error:
        raise Violation(str(error)) from error
    except pytest.fail.Exception as error:
        if str(error).startswith("Timeout"):  # pytest-timeout has no exception of its own
            raise
        raise Violation(str(error)) from error
