"""Classifies the exceptions that leave a durable function."""

import dis
import traceback
from collections.abc import Iterable, Iterator
from types import FrameType

from coord.errors import CoordError
from coord.workers.app.context import Declaration, NoRetry, Retry, Snooze
from coord.workers.flows.errors import StepFailed
from coord.workers.flows.source import is_library, line_text
from coord.workers.flows.steps import message_of, trace_of

BUGS = (
    NameError, AttributeError, TypeError, ImportError, SyntaxError, AssertionError,
    NotImplementedError, RecursionError,
)  # fmt: skip
BUGS_UNLESS_RAISED = (KeyError, IndexError, ZeroDivisionError)
"""These are decisions if a `raise` of the application is their origin."""


def bug_in(error: BaseException, declared: Declaration) -> BaseException | None:
    """Return an exception, or the first of a group, if it means a mistake in the body."""
    for each in leaves(error):
        if not isinstance(each, Exception):
            continue
        if isinstance(each, (StepFailed, NoRetry, Retry, Snooze, *declared.no_retry_for)):
            continue
        if isinstance(each, declared.suspend_for):
            return each
        if type(each) in (ValueError, StopIteration) and not _is_raised(each, None):
            return each  # from Python itself, as for `a, b = three`
        is_own_class = type(each).__module__ != "builtins"
        may_be_decision = is_own_class or isinstance(each, BUGS_UNLESS_RAISED)
        if isinstance(each, BUGS + BUGS_UNLESS_RAISED) and not (
            isinstance(each, CoordError) or (may_be_decision and _is_raised(each, declared))
        ):
            return each
    return None


def _is_raised(error: BaseException, declared: Declaration | None) -> bool:
    """Tell whether a `raise` is its origin: one of that application, or any with None."""
    origin = error.__traceback__
    while origin is not None and origin.tb_next is not None:
        origin = origin.tb_next
    if origin is None or (declared and is_library(origin.tb_frame, declared.module)):
        return False
    return dis.opname[origin.tb_frame.f_code.co_code[origin.tb_lasti]] == "RAISE_VARARGS"


def is_expected(error: BaseException, frames: Iterable[FrameType]) -> bool:
    """Tell whether some functions name the class of an exception, as `except KeyError` does."""
    names = {cls.__name__ for cls in type(error).__mro__ if not issubclass(Exception, cls)}
    return any(not names.isdisjoint(frame.f_code.co_names) for frame in frames)


def origin_of(error: BaseException, declared: Declaration) -> str:
    """Return the innermost line of the application in a traceback, as FILE:LINE."""
    for frame, number in reversed(list(traceback.walk_tb(error.__traceback__))):
        if not is_library(frame, declared.module):
            return line_text(frame.f_code.co_filename, number)
    return "an unknown line"


def cause_of(error: BaseException) -> str:
    """Return why a function has failed: one line, then the traceback of the first error."""
    first = next(leaves(error))
    if isinstance(first, StepFailed):
        return "\n".join((message_of(first), *getattr(first, "__notes__", ())[:1]))
    return trace_of(first)


def leaves(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception, or those of a group."""
    errors = [error]
    while errors:
        found = errors.pop()
        if isinstance(found, BaseExceptionGroup):
            errors += reversed(found.exceptions)
        else:
            yield found


def has_any(error: BaseException, kinds: tuple[type[BaseException], ...]) -> bool:
    """Tell whether an exception, or one of a group, has one of these types."""
    return any(isinstance(each, kinds) for each in leaves(error))


def chain(error: BaseException, link: str = "__cause__") -> Iterator[BaseException]:
    """Yield an exception, those of its group, and those that `link` leads to from them."""
    seen: set[int] = set()
    for first in (error, *leaves(error)):
        found: BaseException | None = first
        while found is not None and id(found) not in seen:
            seen.add(id(found))
            yield found
            found = getattr(found, link)
