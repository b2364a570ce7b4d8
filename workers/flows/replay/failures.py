"""Classifies the exceptions that leave a durable function or a step."""

import dis
import traceback
from collections.abc import Iterable, Iterator
from types import CodeType

from coord.errors import CoordError
from coord.workers.app.context import Declaration, NoRetry, Retry, Skip, Snooze
from coord.workers.flows.errors import StepFailed, Unkeepable
from coord.workers.flows.source import is_library, line_text
from coord.workers.flows.steps import message_of, trace_of

BUGS = (
    NameError, AttributeError, TypeError, ImportError, SyntaxError, AssertionError,
    NotImplementedError, RecursionError,
)  # fmt: skip
BUGS_UNLESS_RAISED = (KeyError, IndexError, ZeroDivisionError)
"""These are decisions if a `raise` of the application is their origin."""


def bug_in(error: BaseException, declared: Declaration) -> BaseException | None:
    """Return an exception, or the first of a group, if it means a mistake in the code."""
    for each in leaves(error):
        if not isinstance(each, Exception):
            continue
        if isinstance(each, StepFailed) and each._is_mistake:
            return each
        if isinstance(each, (StepFailed, NoRetry, Retry, Snooze, *declared.no_retry_for)):
            continue
        if isinstance(each, (Unkeepable, *declared.suspend_for)):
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


def suspending_in(error: BaseException, declared: Declaration) -> BaseException | None:
    """Return an exception, or the first of a group, that must undo nothing.

    That is a mistake in the code, and for a function with `undo_for` any that it does not name.
    """
    if (bug := bug_in(error, declared)) is not None or declared.undo_for is None:
        return bug
    harmless = (Skip, Snooze, *declared.undo_for)
    found = (e for e in leaves(error) if isinstance(e, Exception) and not isinstance(e, harmless))
    return next(found, None)


def _is_raised(error: BaseException, declared: Declaration | None) -> bool:
    """Tell whether a `raise` is its origin: one of that application, or any with None."""
    origin = error.__traceback__
    while origin is not None and origin.tb_next is not None:
        origin = origin.tb_next
    if origin is None or (declared and is_library(origin.tb_frame, declared.module)):
        return False
    return dis.opname[origin.tb_frame.f_code.co_code[origin.tb_lasti]] == "RAISE_VARARGS"


def is_expected(error: BaseException, codes: Iterable[CodeType], *others: type) -> bool:
    """Tell whether some functions name the class of an exception, as `except KeyError` does.

    With `others`, naming one of these counts too.
    """
    classes = (*type(error).__mro__, *others)
    names = {cls.__name__ for cls in classes if not issubclass(Exception, cls)}
    return any(not names.isdisjoint(code.co_names) for code in codes)


def origin_of(error: BaseException, declared: Declaration, default: str = "an unknown line") -> str:
    """Return the innermost line of the application in a traceback, as FILE:LINE."""
    for frame, number in reversed(list(traceback.walk_tb(error.__traceback__))):
        if not is_library(frame, declared.module):
            return line_text(frame.f_code.co_filename, number)
    return default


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


def kind_of(error: BaseException) -> str:
    """Return the name of the class of an exception; for a failed step, of its last one."""
    return (error.kind if isinstance(error, StepFailed) else "") or type(error).__name__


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
