"""Classifies the exceptions that leave a durable function."""

from collections.abc import Iterator

from coord.workers.flows.errors import StepFailed
from coord.workers.flows.steps import (
    message_of,
    trace_of,
)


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


def chain(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception and those that were raised into it with `from`."""
    seen: set[int] = set()
    for first in leaves(error):
        found: BaseException | None = first
        while found is not None and id(found) not in seen:
            seen.add(id(found))
            yield found
            found = found.__cause__
