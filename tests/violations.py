"""Marks the checks for lost, repeated or wrong work, whose failure is never treated as flaky."""

from contextlib import contextmanager

from coord.simulation.cluster.violation import Violation

__all__ = ["Violation", "guaranteed"]


@contextmanager
def guaranteed():
    """Raise `Violation` if an assertion in the block fails."""
    __tracebackhide__ = True
    try:
        yield
    except AssertionError as error:
        raise Violation(str(error)) from error
