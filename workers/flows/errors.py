"""The exceptions of durable functions.

`StepFailed` has the same message in every replay. It also has those attributes of the last
exception that have a plain form, up to 64 KiB in total. For errors from httpx and Requests,
`response` contains the status, the headers except cookies, and 32 KiB of the body. `request`
contains the method and the URL.
"""

from typing import Any

from coord.errors import Misuse, Refused
from coord.workers.errors import Cancelled as Cancelled
from coord.workers.functions.context import NoRetry


class StepFailed(Exception):
    """A step has failed on its last attempt. The message is the same in every replay.

    This exception also has the class and attributes of the step's last exception, so `except
    CardDeclined` catches it. Attributes that cannot be serialized, or exceed 64 KiB in total, are
    omitted. If the step raised an exception group, this is one too, with a `StepFailed` for each
    error in it, so that `except* CardDeclined` catches that.

    Attributes:
        details: that exception's attributes by name, including any that the ones below hide.
        step: the name of the step with its count, such as "charge#1".
        kind: the name of the class of its last exception; "" if it raised none.
        attempts: how often it was tried.
    """

    _is_mistake = False
    _is_unintended = False
    _was_answered = False

    def __init__(self, message: str, step: str = "", kind: str = "", attempts: int = 0) -> None:
        super().__init__(message)
        self.step = step
        self.kind = kind
        self.attempts = attempts
        self.details: dict[str, Any] = {}
        self._failure_text = message

    def __str__(self) -> str:
        return self._failure_text

    def __repr__(self) -> str:
        return f"StepFailed({self._failure_text!r})"


class StepFailedGroup(StepFailed, ExceptionGroup[StepFailed]):
    """The failure of a step that has raised an exception group."""


class Suspended(BaseException):
    """Exits a durable function that will continue later. Its further calls are ignored."""


class UnintendedFailure(NoRetry):
    """Ends a function permanently, but not deliberately, so that its parent undoes nothing."""


class StepKeyExpired(BaseException):
    """Stops an attempt of a step that must not use its key. `except Exception` lets it pass."""


class Unkeepable(Misuse):
    """A state cannot be stored. Like a mistake in the code, that suspends the function."""


class JournalNotEditable(Refused):
    """The journal of a job cannot be changed as requested; the message says why."""


def wait_timeout(message: str) -> TimeoutError:
    """Return the error for a wait whose time is up. Users see a plain `TimeoutError`."""
    error = TimeoutError(message)
    vars(error)["_is_of_wait"] = True
    return error


def is_wait_timeout(error: BaseException) -> bool:
    """Tell an error of `wait_timeout` from a `TimeoutError` of the network."""
    return "_is_of_wait" in vars(error)
