"""Decides which functions can be jobs, where they run, and which replace an earlier declaration."""

import inspect
from collections.abc import Callable, Coroutine
from types import CodeType
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Literal,
    ParamSpec,
    Protocol,
    TypeVar,
    get_args,
    overload,
)

from attrs import frozen

from coord.errors import ErrorCode, Misuse
from coord.workers.app.context import Context
from coord.workers.app.signature import signature_of
from coord.workers.model.names import check_name

if TYPE_CHECKING:
    from coord.workers.app.job_type import Declared

_NAMELESS = "<lambda>"
_BOUND = ("self", "cls")
P = ParamSpec("P")
R = TypeVar("R")
RunIn = Literal["child", "thread", "loop"]


def name_of(function: object, given: str | None) -> str:
    """Return the name of a job function.

    Raises:
        Misuse: the function has no name and none was given, or the name is invalid.
    """
    name = given or getattr(function, "__name__", _NAMELESS)
    if name == _NAMELESS:
        detail = f"{function!r:.200} has no name; give it one: app.job(name=...)"
        raise Misuse(detail, ErrorCode.INVALID_OPTION)
    return check_name("job", name)


def check_function(name: str, function: Callable[..., Any]) -> None:
    """Refuse a function that cannot run as a job.

    Raises:
        Misuse: the message says why, and what to do.
    """
    detail = _fault(function)
    if detail:
        raise Misuse(f"job {name}: {detail}", ErrorCode.INVALID_OPTION)


def place_of(name: str, function: Callable[..., Any], run_in: RunIn | None) -> RunIn:
    """Return where a function runs.

    Raises:
        Misuse: it cannot run in the given place.
    """
    is_async = inspect.iscoroutinefunction(function)
    if run_in is None:
        if is_async:
            return "loop"
        # An async function behind a decorator that is not async: the decorator may do anything, so
        # it is called in a thread. The returned coroutine then runs in the event loop of that
        # child.
        return "thread" if inspect.iscoroutinefunction(inspect.unwrap(function)) else "child"
    if run_in not in get_args(RunIn):
        raise Misuse(f"run_in {run_in!r}; child, thread or loop", ErrorCode.INVALID_OPTION)
    if is_async is not (run_in == "loop"):
        what = "an async function runs in the loop" if is_async else "it would block the loop"
        raise Misuse(f"job {name}: run_in {run_in!r}; {what}", ErrorCode.INVALID_OPTION)
    return run_in


@frozen(eq=False)
class Origin:
    """The place of a function in its source, to recognise it in a notebook or a reloaded module.

    Recorded when the function is declared, because a reload changes the attributes of its module.
    """

    _name: tuple[str, str]
    _code: CodeType | None
    _spec: object

    @classmethod
    def of(cls, function: Callable[..., Any]) -> "Origin":
        """Return the origin of a function."""
        found = inspect.unwrap(function)
        name = (getattr(found, "__module__", ""), getattr(found, "__qualname__", ""))
        names = getattr(found, "__globals__", {})
        return cls(name, getattr(found, "__code__", None), names.get("__spec__"))

    def replaces(self, former: "Origin") -> bool:
        """Tell whether this is the same code run again; other code of that name is a mistake."""
        new, old = self._code, former._code
        if new is None or old is None or new is old or self._name != former._name:
            return False
        return (
            self._spec is not former._spec  # reloading creates a new one
            or new.co_filename != old.co_filename
            or new.co_firstlineno == old.co_firstlineno
        )


def _fault(function: object) -> str:
    """Return why something cannot run as a job, and what to do; "" if it can."""
    if isinstance(function, type):
        return "a class; declare a function that creates an instance"
    if not callable(function):
        return f"{type(function).__name__} cannot be called; declare a function"
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        return "a generator; return a list instead"
    try:
        parameters = list(signature_of(function).parameters)
    except (TypeError, ValueError):
        return "its arguments are unknown; declare a function that calls it"
    outside, _, _ = getattr(function, "__qualname__", "").rpartition(".")
    in_class = outside and not outside.endswith("<locals>")
    if in_class and parameters[:1] and parameters[0] in _BOUND:
        return (
            f"a method, and workers do not have its {parameters[0]!r}; declare a function outside "
            "the class, or a static method"
        )
    return ""


# The types of `@app.job`, for functions with or without a context as first parameter.
#
# They are only used by type checkers; `App.job` is the implementation.
class Declaring(Protocol):
    """`@app.job(...)`: takes a function, sync or async, and returns the job."""

    @overload
    def __call__(
        self, function: Callable[Concatenate[Context, P], Coroutine[Any, Any, R]]
    ) -> "Declared[P, R, Concatenate[Context, P], Coroutine[Any, Any, R]]": ...
    @overload
    def __call__(
        self, function: Callable[Concatenate[Context, P], R]
    ) -> "Declared[P, R, Concatenate[Context, P], R]": ...
    @overload
    def __call__(
        self, function: Callable[P, Coroutine[Any, Any, R]]
    ) -> "Declared[P, R, P, Coroutine[Any, Any, R]]": ...
    @overload
    def __call__(self, function: Callable[P, R]) -> "Declared[P, R, P, R]": ...
